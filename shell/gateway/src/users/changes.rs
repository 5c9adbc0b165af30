//! Changes of the record: compare-and-set after an audit record, and then the confirmation by the other nodes.

use std::time::Duration;

use access::{Change, Need, Record, Secret, UserEdit};
use futures_util::future::BoxFuture;
use kafka::sasl::renewed_verifiers;
use node::FactOp;
use types::{ClusterVersion, ErrorCode, Feature, NodeId, Problem};

use super::withdrawals::is_withdrawal;
use crate::{
    access::{
        Changed, Policies, RECORD_FACT,
        audit::{Event, Outcome},
        entropy,
    },
    handle::NodeHandle,
};

/// Attempts at a change while other nodes change the users concurrently.
pub(super) const ATTEMPTS_MAX: usize = 16;
/// Time limit of a proof before a read or a change.
pub(super) const PROOF_TIME_LIMIT: Duration = Duration::from_secs(10);
/// The action of a change in the audit log.
pub(super) const CHANGE_ACTION: &str = "change access";

/// Derives changes from a version of the record.
type ChangesOf<'a> = &'a (dyn Fn(&Record) -> Result<Vec<Change>, Problem> + Sync);
/// Derives the next record from the policies, with a description for the audit log.
type RecordEdit<'a> = &'a (dyn Fn(&Policies) -> Result<(Record, String), Problem> + Sync);

/// A stored version of the record.
pub(super) struct Committed {
    pub(super) record: Record,
    pub(super) revision: u64,
    pub(super) unconfirmed: Vec<NodeId>,
}

impl NodeHandle {
    /// The part of the current record that the caller may see.
    pub async fn users(&self) -> Result<Record, Problem> {
        self.pass().check("read users", &[Need::Known]).await?;
        let access = &self.running().access;
        access.prove(PROOF_TIME_LIMIT).await?;
        self.visible(access.policies().record())
    }

    fn visible(&self, record: &Record) -> Result<Record, Problem> {
        let policies = self.running().access.policies();
        let rights = policies.rights(self.caller(), self.running().access.now_ms())?;
        Ok(record.visible_to(&policies.actor(self.caller(), &rights)))
    }

    /// The roles that bindings give to the caller.
    pub fn bound_roles(&self) -> Vec<String> {
        let policies = self.running().access.policies();
        let rights = policies.rights(self.caller(), self.running().access.now_ms());
        rights.map(|rights| rights.bound_roles().cloned().collect()).unwrap_or_default()
    }

    /// The revision of this node's copy of the record; 0 if there is none.
    pub fn access_revision(&self) -> u64 {
        self.running().access.policies().revision()
    }

    /// Makes changes of the record atomically, if the caller may. `changes` gets the whole record, and may run on
    /// several versions. A revocation returns once no node admits strict requests with the revoked right.
    pub async fn change_users(
        &self,
        changes: impl Fn(&Record) -> Result<Vec<Change>, Problem> + Sync,
    ) -> Result<Changed, Problem> {
        self.apply_changes(None, &changes).await
    }

    /// Like [`NodeHandle::change_users`], for changes that may set the hash of this password. A user with SCRAM gets
    /// verifiers of the password too.
    pub async fn change_users_with_password(
        &self,
        password: Option<&str>,
        changes: impl Fn(&Record) -> Result<Vec<Change>, Problem> + Sync,
    ) -> Result<Changed, Problem> {
        self.apply_changes(password, &changes).await
    }

    /// Removes the grants on a deleted keyspace, and the users and roles that it owns.
    pub async fn end_access_to(&self, keyspace: &str) -> Result<(), Problem> {
        if self.running().access.policies().has_record() {
            self.apply_changes(None, &|_| Ok(vec![Change::EndKeyspace(keyspace.to_owned())])).await?;
        }
        Ok(())
    }

    fn apply_changes<'a>(
        &'a self,
        password: Option<&'a str>,
        changes: ChangesOf<'a>,
    ) -> BoxFuture<'a, Result<Changed, Problem>> {
        Box::pin(async move {
            self.pass().check(CHANGE_ACTION, &[Need::Known]).await?;
            let access = &self.running().access;
            let edit = |policies: &Policies| {
                let rights = policies.rights(self.caller(), access.now_ms())?;
                let actor = policies.actor(self.caller(), &rights);
                let (changes, mut record) = (changes(policies.record())?, policies.record().clone());
                let text = changes.iter().map(Change::to_string).collect::<Vec<_>>().join("; ");
                record.apply(&changes, &actor).inspect_err(|problem| self.note_if_denied(problem, &text))?;
                for change in &changes {
                    if let Some(renewal) = scram_renewal(change, policies.record(), &record, password)? {
                        record.apply(&[renewal], &actor)?;
                    }
                }
                if self.cluster_version().has(Feature::TokenOrigins) {
                    record.follow_origins(policies.record(), &actor, self.caller().credential())?;
                }
                Ok((record, text))
            };
            let Committed { record, revision, unconfirmed } = self.commit(CHANGE_ACTION, &edit).await?;
            // The change may have removed the caller's own credential.
            let record = self.visible(&record).unwrap_or_default();
            Ok(Changed { record, revision, unconfirmed })
        })
    }

    fn note_if_denied(&self, problem: &Problem, resource: &str) {
        if matches!(problem.code, ErrorCode::PermissionDenied | ErrorCode::Unauthenticated) {
            self.note_denial(CHANGE_ACTION, resource.to_owned());
        }
    }

    /// Stores the record that `edit` makes of the current policies.
    pub(super) fn commit<'a>(
        &'a self,
        action: &'a str,
        edit: RecordEdit<'a>,
    ) -> BoxFuture<'a, Result<Committed, Problem>> {
        Box::pin(async move {
            let mut audited = None;
            let stored = self.store_record(action, edit, &mut audited).await;
            let (record, revision, is_revocation) = stored.inspect_err(|problem| {
                if let Some(event) = audited {
                    self.running().audit.note(event.with_outcome(Outcome::of(problem)));
                }
            })?;
            let unconfirmed = self.running().access.confirm(RECORD_FACT, revision, is_revocation).await;
            Ok(Committed { record, revision, unconfirmed })
        })
    }

    /// Returns the record, its revision, and whether the other nodes have to confirm it.
    async fn store_record(
        &self,
        action: &str,
        edit: RecordEdit<'_>,
        audited: &mut Option<Event>,
    ) -> Result<(Record, u64, bool), Problem> {
        let (access, audit) = (&self.running().access, &self.running().audit);
        let _changing = access.changing.lock().await;
        let mut attempts = 1;
        loop {
            access.prove(PROOF_TIME_LIMIT).await?;
            let policies = access.policies();
            let (mut record, text) = edit(&policies)?;
            if record == *policies.record() {
                return Ok((record, policies.revision(), false));
            }
            if record.secret.0.is_empty() {
                record.secret = Secret(entropy()?.to_vec());
            }
            let value = record.encode_for(self.cluster_version())?;
            let put = FactOp::Put { value, revision: policies.revision() };
            let event = Event::new(self.caller(), action, text, Outcome::Allowed).creating_the_log();
            let event = if is_withdrawal(policies.record(), &record) { event.freeing_space() } else { event };
            if access::has_bug!(AuditRowAfterChange) {
                let revision = access.ask(RECORD_FACT, put).await?.revision;
                audit.note(event);
                return Ok((record, revision, true));
            }
            if audited.as_ref() != Some(&event) {
                audited
                    .take()
                    .into_iter()
                    .for_each(|earlier| audit.note(earlier.with_outcome(Outcome::Failed)));
                audit.record(event.clone()).await?;
                *audited = Some(event);
            }
            match access.ask(RECORD_FACT, put).await {
                Err(problem) if problem.code == ErrorCode::Conflict && attempts < ATTEMPTS_MAX => {
                    attempts += 1
                }
                stored => {
                    // A node without the record requires no proofs, so it has to learn of the first version.
                    let is_revocation =
                        !policies.has_record() || Record::takes_away(policies.record(), &record);
                    return Ok((record, stored?.revision, is_revocation));
                }
            }
        }
    }
}

/// The change that gives SCRAM back to a user whose new password has ended the earlier verifiers.
fn scram_renewal(
    change: &Change,
    before: &Record,
    after: &Record,
    password: Option<&str>,
) -> Result<Option<Change>, Problem> {
    let Change::EditUser { user, edit: UserEdit::Password(Some(_)) } = change else { return Ok(None) };
    let both = before.users.get(user).zip(after.users.get(user));
    let Some((old, _)) = both.filter(|(old, new)| old.scram.is_some() && new.scram.is_none()) else {
        return Ok(None);
    };
    let password = password.ok_or_else(|| {
        Problem::not_applied(
            ErrorCode::InvalidArgument,
            format!("the user {user:?} also logs in with SCRAM, which needs the new password as text"),
            "send the password itself in UTF-8, and not its hash",
        )
    })?;
    let edit = UserEdit::Scram(Some(renewed_verifiers(old, password, entropy()?)));
    Ok(Some(Change::EditUser { user: user.clone(), edit }))
}
