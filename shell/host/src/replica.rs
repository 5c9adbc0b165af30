//! Status of a node's replica of one shard, for every kind of replication.

use node::{GroupStatus, LeaderlessStatus, NodeStatus, PaxosStatus};
use serde::{Deserialize, Serialize};
use types::{NodeId, Role, contract::Replication};

/// Status of a replica.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct ReplicaView {
    /// Kind of replication. Nodes do not send it to each other, since each has the contract.
    #[serde(skip, default = "raft")]
    pub replication: Replication,
    /// Role in a Raft group. Without a leader every replica is a follower in term 0.
    pub role: Role,
    /// Raft term.
    pub term: u64,
    /// The leader that the replica knows.
    pub leader: Option<NodeId>,
    /// Index of the last entry that is known to be committed.
    pub commit_index: u64,
    /// Index of the last applied entry. With `replication = leaderless` it is the number of changes seen, with
    /// `paxos` the last entry of the node's own log.
    pub applied_index: u64,
    /// Revision; 0 if the changes have no common order.
    pub revision: u64,
    /// Number of keys.
    pub keys: u64,
    /// Bytes of keys and values.
    pub bytes: u64,
    /// Limit of `bytes`, if the contract has one.
    pub quota_bytes: Option<u64>,
    /// The unused part of the disk quota, if the contract has one.
    pub disk_quota_left_bytes: Option<u64>,
    /// Hash that is equal on replicas with equal data: with Raft at the same index, otherwise at any time.
    pub state_hash: String,
    /// Whether this node knows of no reason why requests that the contract guarantees could fail.
    pub serves: bool,
    /// Whether its state differs from the majority's.
    pub differs: bool,
    /// Number of Redis' keys with a deadline.
    pub deadlines: u64,
    /// Number of Redis' keys with pages.
    pub collections: u64,
    /// Whether the replica is on another node.
    pub is_remote: bool,
}

fn raft() -> Replication {
    Replication::Raft
}

impl ReplicaView {
    /// Status of this node's replica; `None` if it has none.
    pub fn of(status: &NodeStatus, keyspace: &str, shard: u32) -> Option<ReplicaView> {
        let raft = status.groups.iter().find(|own| own.keyspace == keyspace && own.shard == shard);
        let leaderless = status.leaderless.iter().find(|own| own.keyspace == keyspace && own.shard == shard);
        let paxos = status.paxos.iter().find(|own| own.keyspace == keyspace && own.shard == shard);
        let raft = raft.map(ReplicaView::raft);
        raft.or_else(|| leaderless.map(ReplicaView::leaderless)).or_else(|| paxos.map(ReplicaView::paxos))
    }

    /// The bytes by which the shard can grow until it reaches a quota; `None` without quotas.
    pub fn quota_left_bytes(&self) -> Option<u64> {
        let of_keys = self.quota_bytes.map(|quota| quota.saturating_sub(self.bytes));
        of_keys.into_iter().chain(self.disk_quota_left_bytes).min()
    }

    fn raft(own: &GroupStatus) -> ReplicaView {
        ReplicaView {
            replication: Replication::Raft,
            role: own.role,
            term: own.term,
            leader: own.leader,
            commit_index: own.commit_index,
            applied_index: own.applied_index,
            revision: own.revision,
            keys: own.keys,
            bytes: own.bytes,
            quota_bytes: own.quota_bytes,
            disk_quota_left_bytes: own
                .disk_quota
                .map(|quota| quota.limit_bytes.saturating_sub(quota.used_bytes)),
            state_hash: own.state_hash.clone(),
            serves: own.leader.is_some() && own.differs_at_index.is_none(),
            differs: own.differs_at_index.is_some(),
            deadlines: own.redis.deadlines,
            collections: own.redis.collections,
            is_remote: false,
        }
    }

    fn led_by_nobody(replication: Replication, index: u64, state_hash: &str) -> ReplicaView {
        ReplicaView {
            replication,
            role: Role::Follower,
            term: 0,
            leader: None,
            commit_index: index,
            applied_index: index,
            revision: 0,
            keys: 0,
            bytes: 0,
            quota_bytes: None,
            disk_quota_left_bytes: None,
            state_hash: state_hash.to_owned(),
            serves: true,
            differs: false,
            deadlines: 0,
            collections: 0,
            is_remote: false,
        }
    }

    fn leaderless(own: &LeaderlessStatus) -> ReplicaView {
        let view = ReplicaView::led_by_nobody(Replication::Leaderless, own.changes, &own.state_hash);
        ReplicaView { keys: own.keys, bytes: own.bytes, ..view }
    }

    fn paxos(own: &PaxosStatus) -> ReplicaView {
        let view = ReplicaView::led_by_nobody(Replication::Paxos, own.last_index, &own.state_hash);
        ReplicaView { keys: own.keys, bytes: own.bytes, serves: own.majority, ..view }
    }
}
