//! The facts of the meta group that backups use, which clients cannot reach directly: the time of the last backup, and
//! the users of etcd's own scheme.

use std::{collections::BTreeMap, time::Duration};

use access::{Action, Need, Record};
use etcd::auth::Store;
use host::run::NodeView;
use node::{Fact, FactOp};
use types::{ErrorCode, Problem, phrases::LAST_BACKUP};

use crate::{
    access::{RECORD_FACT, entropy, etcd_fact},
    caller::Caller,
    handle::NodeHandle,
    state::Gateway,
    typed_calls::Scope,
    user_changes,
};

/// The fact with the end of the last complete backup: milliseconds since the Unix epoch, 8 bytes, little-endian. A
/// further byte follows unless the backup is known to have the cuts that it needs.
const LAST_BACKUP_FACT: &str = "backup/last";

/// The end of the last complete backup in this node's replica, in milliseconds since the Unix epoch.
pub(crate) fn last_backup_ms(view: &NodeView) -> Option<u64> {
    view.facts().borrow().get(LAST_BACKUP_FACT)?.value.first_chunk().copied().map(u64::from_le_bytes)
}

/// Like [`NodeHandle::etcd_users_for_backup`], for the facts of a stopped node. Once access control is enforced, etcd's
/// own users are no longer in use.
///
/// # Errors
/// If this release cannot read the users.
pub fn stopped_etcd_users(
    facts: &BTreeMap<String, Fact>,
    keyspace: &str,
) -> Result<Option<Vec<u8>>, Problem> {
    let value = |name: &str| facts.get(name).map(|fact| &fact.value[..]).filter(|value| !value.is_empty());
    let Some(users) = value(&etcd_fact(keyspace)) else { return Ok(None) };
    if value(RECORD_FACT).map(Record::decode).transpose()?.is_some_and(|record| record.is_enforced) {
        return Ok(None);
    }
    with_new_secret(decode(users)?).map(Some)
}

impl Gateway {
    /// The warning for a last backup without cuts, at a node that has had a transaction across shards.
    pub fn cut_warning(&self) -> Option<String> {
        let lacks_cuts =
            self.view().ok()?.facts().borrow().get(LAST_BACKUP_FACT)?.value.len() > size_of::<u64>();
        lacks_cuts.then(|| {
            format!("{LAST_BACKUP} has no cut, so it may have half a transaction across shards; take another with \
             `quorate backup` of this release")
        })
    }
}

impl NodeHandle {
    /// Checks the permissions for a backup of this node's own copy. A node that is cut off decides by its own copy of
    /// the users for `stale_s`, and appends the audit record once it has a majority again.
    pub async fn check_local_copy(&self, needs: &[Need<'_>], what: &str) -> Result<(), Problem> {
        self.pass().check_local_copy(what, needs).await
    }

    /// The end of the last complete backup that this node knows of, in milliseconds since the Unix epoch.
    pub async fn last_backup_ms(&self) -> Result<Option<u64>, Problem> {
        if !self.may(&Need::Cluster(Action::Backup)) {
            self.check(&[Need::Cluster(Action::Monitor)]).await?;
        }
        Ok(last_backup_ms(self))
    }

    /// Records that a complete backup has ended now, and returns that time.
    pub async fn report_backup(&self, has_cuts: bool, time_limit: Duration) -> Result<u64, Problem> {
        self.check_admin(&[Need::Cluster(Action::Backup)], "report a backup").await?;
        let known = self.ask_as_server(LAST_BACKUP_FACT, FactOp::Revision, time_limit).await?;
        let now_ms = self.wall_ms();
        let value = now_ms.to_le_bytes().into_iter().chain((!has_cuts).then_some(1)).collect();
        let put = FactOp::Put { value, revision: known.revision };
        match self.ask_as_server(LAST_BACKUP_FACT, put, time_limit).await {
            // After a conflict, the fact has the time of a concurrent report.
            Err(problem) if problem.code != ErrorCode::Conflict => Err(problem),
            _ => Ok(now_ms),
        }
    }

    /// The users of etcd's own scheme for a backup of this keyspace, if there are any and the caller may back up users.
    /// A random secret replaces the secret that signs their tokens.
    pub fn etcd_users_for_backup(&self, keyspace: &str) -> Result<Option<Vec<u8>>, Problem> {
        let may_have_users = self.may(&Need::Cluster(Action::Backup)) || access::has_bug!(BackupHasUsers);
        let value = self.facts().borrow().get(&etcd_fact(keyspace)).map(|fact| fact.value.clone());
        let Some(value) = value.filter(|value| may_have_users && !value.is_empty()) else { return Ok(None) };
        with_new_secret(decode(&value)?).map(Some)
    }

    /// Restores the users of etcd's own scheme under a new secret. Other users are overwritten only with `replace`.
    /// Returns a sentence about each change.
    pub async fn restore_etcd_users(
        &self,
        keyspace: &str,
        value: &[u8],
        replace: bool,
        time_limit: Duration,
    ) -> Result<Vec<String>, Problem> {
        self.check_admin(&[Need::Root], &format!("restore the etcd users of keyspace {keyspace}")).await?;
        let (name, restored) = (etcd_fact(keyspace), decode(value)?);
        let known = self.ask_as_server(&name, FactOp::Get, time_limit).await?;
        let is_restored = |known: Store| restored.clone().with_secret(known.secret().to_vec()) == known;
        if decode(&known.value).is_ok_and(is_restored) {
            return Ok(Vec::new());
        }
        if known.revision > 0 && !replace {
            return Err(Problem::not_applied(
                ErrorCode::Conflict,
                format!("the etcd API of keyspace {keyspace:?} has users already"),
                "to replace them by the users of the backup, restore with --replace-users",
            ));
        }
        let changes = user_changes::of_etcd(&decode(&known.value).unwrap_or_default(), &restored);
        let value = with_new_secret(restored)?;
        let put = FactOp::Put { value, revision: known.revision };
        let stored = self.ask_as_server(&name, put, time_limit).await?;
        self.running().access.confirm(&name, stored.revision, true).await;
        Ok(changes)
    }

    async fn ask_as_server(&self, name: &str, op: FactOp, time_limit: Duration) -> Result<Fact, Problem> {
        let server = self.on_behalf_of(Caller::server("restore"));
        Ok(server.fact(Scope::new(name, time_limit), op).await?.0)
    }
}

fn with_new_secret(store: Store) -> Result<Vec<u8>, Problem> {
    store.with_secret(entropy()?.to_vec()).encode().map_err(|_| {
        Problem::not_applied(
            ErrorCode::InvalidArgument,
            "the users and roles of the etcd API exceed their size limit",
            "delete some users or roles, then take another backup",
        )
    })
}

fn decode(value: &[u8]) -> Result<Store, Problem> {
    Store::decode(value).map_err(|_| {
        Problem::not_applied(
            ErrorCode::InvalidArgument,
            "this release cannot read the users of the etcd API",
            "use the release that has written them",
        )
    })
}
