//! The status of a keyspace's shards. A node asks its peers about the shards of which it has no replica.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use futures_util::{StreamExt, future::BoxFuture, stream::FuturesUnordered};
use host::replica::ReplicaView;
use keyspace::no_copy_here;
use node::NodeStatus;
use tokio::time::Instant;
use types::{Contract, NodeId, Problem, Role};

use crate::{
    handle::{NodeHandle, RunningNode},
    peers::Question,
    state::Gateway,
};

/// Time for which a node waits for the peers with replicas.
const ASK_TIMEOUT: Duration = Duration::from_secs(1);

/// One replica of each shard, in order. A shard has an error if no node with a replica has responded.
type ShardReplicas = Vec<Result<ReplicaView, Problem>>;

/// The replicas that a caller needs.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Wanted {
    /// Any replica of each shard.
    Any,
    /// Any replica of shard 0.
    FirstShard,
    /// Each shard's leader, or else any replica.
    Leaders,
}

impl NodeHandle {
    /// Completes this node's status, whose permission the caller has, with other nodes' replicas of a keyspace. The
    /// list is empty if there is no such keyspace.
    pub fn replicas<'a>(&'a self, status: &'a NodeStatus, keyspace: &'a str) -> BoxFuture<'a, ShardReplicas> {
        Box::pin(find(self.running(), status, keyspace, Wanted::Any))
    }

    /// Like [`NodeHandle::replicas`], with all acknowledged writes of each shard whose leader responds.
    pub fn leading_replicas<'a>(
        &'a self,
        status: &'a NodeStatus,
        keyspace: &'a str,
    ) -> BoxFuture<'a, ShardReplicas> {
        Box::pin(find(self.running(), status, keyspace, Wanted::Leaders))
    }
}

impl Gateway {
    /// Like [`NodeHandle::replicas`], for a status of any origin.
    pub fn replicas<'a>(&'a self, status: &'a NodeStatus, keyspace: &'a str) -> BoxFuture<'a, ShardReplicas> {
        Box::pin(async move {
            let Ok(node) = self.running() else { return Vec::new() };
            find(node, status, keyspace, Wanted::Any).await
        })
    }

    /// The first of [`Gateway::replicas`]. It waits for no other shard.
    pub fn first_replica<'a>(
        &'a self,
        status: &'a NodeStatus,
        keyspace: &'a str,
    ) -> BoxFuture<'a, Option<Result<ReplicaView, Problem>>> {
        Box::pin(async move {
            let node = self.running().ok()?;
            find(node, status, keyspace, Wanted::FirstShard).await.pop()
        })
    }
}

async fn find(node: &RunningNode, status: &NodeStatus, keyspace: &str, wanted: Wanted) -> ShardReplicas {
    let (view, leadership) = (node.link.view(), node.link.view().leadership());
    let Some(Contract { shards, replication, .. }) = view.contract(keyspace) else { return Vec::new() };
    let shards = if wanted == Wanted::FirstShard { 1 } else { shards };
    let mut found = view.own_replicas(status, keyspace);
    // The leader has the newest state. Without a leader, the first replica that responds stands for its shard.
    let sources = |shard: u32| match leadership.leader(keyspace, shard) {
        Some(leader) => vec![leader],
        None => leadership.replicas(keyspace, shard),
    };
    let follows = |shard: u32| leadership.leader(keyspace, shard).is_some_and(|leader| leader != status.node);
    let missing = (0..shards)
        .filter(|shard| !found.contains_key(shard) || wanted == Wanted::Leaders && follows(*shard));
    let mut missing: BTreeMap<u32, Vec<NodeId>> = missing.map(|shard| (shard, sources(shard))).collect();
    let mut peers: BTreeSet<NodeId> = missing.values().flatten().copied().collect();
    peers.remove(&status.node);
    let deadline = Instant::now() + ASK_TIMEOUT;
    let ask = |peer: NodeId| async move {
        let question = Question::Replicas { keyspace: keyspace.to_owned() };
        let answer = node.access.peers.ask(&[peer], question, deadline).await.remove(&peer);
        (peer, answer.and_then(|answer| serde_json::from_value::<BTreeMap<u32, ReplicaView>>(answer).ok()))
    };
    let mut answers: FuturesUnordered<_> = peers.into_iter().map(ask).collect();
    while !missing.is_empty()
        && let Some((peer, replicas)) = answers.next().await
    {
        for (shard, replica) in replicas.unwrap_or_default() {
            if !replica.differs && missing.get(&shard).is_some_and(|sources| sources.contains(&peer)) {
                missing.remove(&shard);
                found.insert(
                    shard,
                    ReplicaView { replication, is_remote: true, role: Role::Follower, ..replica },
                );
            }
        }
    }
    let unknown = |shard| no_copy_here(shard, &leadership.replicas(keyspace, shard));
    (0..shards).map(|shard| found.remove(&shard).ok_or_else(|| unknown(shard))).collect()
}
