//! The calls of exports and restores, through the gateway.

use std::time::Duration;

use access::Need;
use backups::{Call, NodeCalls, Target};
use futures_util::future::BoxFuture;
use gateway::NodeHandle;
use node::{Reply, Request};
use tokio::time::{Instant, sleep};
use types::shard::client_name;

/// A server's node, with the caller's permissions.
#[derive(Debug)]
pub struct ServerCalls {
    node: NodeHandle,
    started: Instant,
}

/// The permission for a restore.
pub(crate) fn need_of(keyspace: &str) -> Need<'static> {
    Need::Admin(client_name(keyspace).to_owned().into())
}

impl ServerCalls {
    /// Wraps a caller's handle. A keyspace with runs is not empty, so the calls see their keys too.
    pub fn new(node: NodeHandle) -> ServerCalls {
        ServerCalls { node: node.with_run_keys(), started: Instant::now() }
    }

    /// See [`Target::new`].
    pub fn target(&self, keyspace: String, backup: String, deadline: Instant) -> Target<'_> {
        Target::new(self, keyspace, backup, deadline.saturating_duration_since(Instant::now()))
    }
}

impl NodeCalls for ServerCalls {
    fn request(&self, request: Request, time_limit: Duration, admin_of: Option<&str>) -> Call<'_, Reply> {
        let admin = admin_of.map(|keyspace| self.node.under(vec![need_of(keyspace)]));
        Box::pin(async move { admin.as_ref().unwrap_or(&self.node).request(request, time_limit).await })
    }

    fn now(&self) -> Duration {
        self.started.elapsed()
    }

    fn sleep(&self, time: Duration) -> BoxFuture<'_, ()> {
        Box::pin(sleep(time))
    }

    fn wall_ms(&self) -> u64 {
        self.node.wall_ms()
    }

    fn reached_wall_ms(&self) -> u64 {
        self.node.reached_wall_ms()
    }

    fn unique_wall_us(&self) -> u64 {
        self.node.unique_wall_us()
    }

    fn cluster_version(&self) -> u32 {
        self.node.cluster_version()
    }

    fn knows_fact(&self, name: &str, value: &[u8]) -> bool {
        self.node.facts().borrow().get(name).is_some_and(|fact| fact.value == value)
    }

    fn admit_restore<'a>(&'a self, target: &'a Target<'a>, is_raft: bool) -> Call<'a, ()> {
        Box::pin(async move {
            if target.replace {
                self.node.check_unprotected(&target.keyspace, None).await?;
            }
            // The gate audits only the restore of a Raft shard by itself.
            if !is_raft {
                let what = format!("restore shard {} of keyspace {}", target.shard, target.keyspace);
                self.node.check_admin(&[need_of(&target.keyspace)], &what).await?;
            }
            Ok(())
        })
    }

    fn counts_keys<'a>(&'a self, target: &'a Target<'a>) -> Call<'a, bool> {
        Box::pin(async move {
            let status = self.node.under(vec![need_of(&target.keyspace)]).status().await?;
            let replicas: Result<Vec<_>, _> =
                self.node.replicas(&status, &target.keyspace).await.into_iter().collect();
            Ok(replicas?.iter().any(|replica| replica.keys > 0))
        })
    }

    fn restore_etcd_users<'a>(&'a self, target: &'a Target<'a>, users: &'a [u8]) -> Call<'a, Vec<String>> {
        Box::pin(self.node.restore_etcd_users(
            client_name(&target.keyspace),
            users,
            target.replace,
            target.time_left(),
        ))
    }
}
