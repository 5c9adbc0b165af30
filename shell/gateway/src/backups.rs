//! The users of etcd's own scheme in backups. They are a fact of the meta group, which clients cannot reach directly.

use std::time::Duration;

use access::{Action, Need};
use etcd::auth::Store;
use node::{CatalogAnswer, CatalogOp, Fact, FactOp, Op, ReplyBody, Request};
use types::{ErrorCode, Problem};

use crate::{
    access::{entropy, etcd_fact},
    caller::Caller,
    handle::{NodeHandle, unexpected},
};

impl NodeHandle {
    /// The users of etcd's own scheme for a backup of this keyspace, if there are any and the caller may back up users.
    /// A random secret replaces the secret that signs their tokens.
    pub fn etcd_users_for_backup(&self, keyspace: &str) -> Result<Option<Vec<u8>>, Problem> {
        let may_have_users = self.may(&Need::Cluster(Action::Backup)) || access::has_bug!(BackupHasUsers);
        let value = self.facts().borrow().get(&etcd_fact(keyspace)).map(|fact| fact.value.clone());
        let Some(value) = value.filter(|value| may_have_users && !value.is_empty()) else { return Ok(None) };
        with_new_secret(decode(&value)?).map(Some)
    }

    /// Restores the users of etcd's own scheme under a new secret. Other users are overwritten only with `replace`.
    pub async fn restore_etcd_users(
        &self,
        keyspace: &str,
        value: &[u8],
        replace: bool,
        time_limit: Duration,
    ) -> Result<(), Problem> {
        self.check_admin(&[Need::Root], &format!("restore the etcd users of keyspace {keyspace}")).await?;
        let (name, restored) = (etcd_fact(keyspace), decode(value)?);
        let known = self.ask_as_server(&name, FactOp::Get, time_limit).await?;
        let is_restored = |known: Store| restored.clone().with_secret(known.secret().to_vec()) == known;
        if decode(&known.value).is_ok_and(is_restored) {
            return Ok(());
        }
        if known.revision > 0 && !replace {
            return Err(Problem::not_applied(
                ErrorCode::Conflict,
                format!("the etcd API of keyspace {keyspace:?} has users already"),
                "to replace them by the users of the backup, restore with --replace",
            ));
        }
        let value = with_new_secret(restored)?;
        let put = FactOp::Put { value, revision: known.revision };
        let stored = self.ask_as_server(&name, put, time_limit).await?;
        self.running().keeper.confirm(&name, stored.revision, true).await;
        Ok(())
    }

    async fn ask_as_server(&self, name: &str, op: FactOp, time_limit: Duration) -> Result<Fact, Problem> {
        let server = self.on_behalf_of(Caller::server("restore"));
        match server.request(Request::new(name, Op::Catalog(CatalogOp::Fact(op))), time_limit).await?.body {
            ReplyBody::Catalog(CatalogAnswer::Fact(fact)) => Ok(fact),
            _ => Err(unexpected()),
        }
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
