//! `root_password_file`: the first record of a new cluster has the user `root`, and enforces access control.
//!
//! Guarantee: the password goes only into the first record, so a later start never resets it.

use std::time::Duration;

use access::{Change, ROOT, Record, UserEdit};
use futures_util::future::BoxFuture;
use tokio::time::sleep;
use types::{ErrorCode, Problem};

use super::changes::PROOF_TIME_LIMIT;
use crate::{access::Policies, handle::NodeHandle};

/// Pause between two attempts.
const RETRY_AFTER: Duration = Duration::from_millis(250);
/// Number of failed attempts for each warning. The first attempts usually precede the election.
const ATTEMPTS_PER_WARNING: u64 = 20;

impl NodeHandle {
    /// Gives a new cluster its first user. It completes once access control is enforced, and needs the server's handle.
    pub fn found_users(self, root_password: Vec<u8>) -> BoxFuture<'static, ()> {
        Box::pin(async move {
            let mut failures = 0_u64;
            while let Err(Problem { message, next_step, .. }) = self.try_founding(&root_password).await {
                failures += 1;
                if failures.is_multiple_of(ATTEMPTS_PER_WARNING) {
                    tracing::warn!("this node cannot admit clients: {message}; {next_step}");
                }
                sleep(RETRY_AFTER).await;
            }
        })
    }

    async fn try_founding(&self, password: &[u8]) -> Result<(), Problem> {
        let access = &self.running().access;
        access.prove(PROOF_TIME_LIMIT).await?;
        let policies = access.policies();
        if policies.record().is_enforced {
            return Ok(());
        }
        if policies.has_record() || !access.is_new_founder() {
            return Err(not_new());
        }
        let edits = [
            UserEdit::AddRole(ROOT.to_owned()),
            UserEdit::Password(Some(access.hash_password(password).await?)),
        ];
        let mut changes = vec![Change::AddUser { user: ROOT.to_owned(), owner: None }];
        changes.extend(edits.map(|edit| Change::EditUser { user: ROOT.to_owned(), edit }));
        let first_record = |current: &Policies| {
            // Another founder may have been faster, which the next attempt finds.
            if current.has_record() {
                return Err(not_new());
            }
            let mut record = Record::default();
            let rights = current.rights(self.caller(), access.now_ms())?;
            record.apply(&changes, &current.actor(self.caller(), &rights))?;
            record.is_enforced = true;
            Ok((record, "the new cluster, with the user root".to_owned()))
        };
        self.commit(super::enable::ACTION, &first_record).await.map(drop)
    }
}

fn not_new() -> Problem {
    Problem::not_applied(
        ErrorCode::Conflict,
        "`root_password_file` is set, but the cluster was founded without access control",
        "run `quorate access enable` at a node without the setting",
    )
}
