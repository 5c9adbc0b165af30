//! Status of a node, for `status`, metrics and the simulator's checks.

use std::collections::BTreeMap;

use serde::Serialize;
use types::{
    GroupId, Hlc, NodeId, Role, Timing,
    shard::split_successor,
    topology::{Conditions, ShardReplicas},
};

use crate::{
    api::placer::PlacerStatus,
    api::provisional::ProvisionalStatus,
    api::scrub::ScrubStatus,
    catalog::cluster_version::UpgradeStatus,
    disk::space::DiskStatus,
    members::{
        roster::{GroupReport, Report, Roster},
        suspicion::PeerStatus,
        wall_clocks::ClockStatus,
    },
    raft::{compare::ComparisonResult, slow_log::LogStatus},
    steering::waits::ChangeWait,
};
pub use crate::{api::redis::RedisStatus, disk::quota::DiskQuota};

/// A node's view of the cluster.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct NodeStatus {
    /// The node.
    pub node: NodeId,
    /// All members.
    pub members: Vec<NodeId>,
    /// Timing parameters of the node.
    pub timing: Timing,
    /// Every Raft group it hosts, meta first.
    pub groups: Vec<GroupStatus>,
    /// The meta group, and then all shards of the clients' keyspaces; empty while the node joins.
    #[serde(skip)]
    pub shards: Vec<ShardReplicas>,
    /// The conditions of these shards. The node knows no users, so its server adds them.
    #[serde(skip)]
    pub conditions: Conditions,
    /// The Raft shards for which no replica serves on this node, sorted by keyspace and shard.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub remote_shards: Vec<RemoteShard>,
    /// The reshards and restores that have new shards.
    #[serde(skip)]
    pub reshards: Vec<crate::catalog::RunningReshard>,
    /// Replicas of keyspaces with `replication = leaderless`.
    pub leaderless: Vec<LeaderlessStatus>,
    /// Replicas of keyspaces with `replication = paxos`.
    pub paxos: Vec<PaxosStatus>,
    /// The idempotency keys of each Raft and Paxos keyspace.
    pub idempotency: Vec<IdempotencyStatus>,
    /// Client requests waiting.
    pub pending_requests: u64,
    /// Whether client writes are accepted as far as disk space goes.
    pub disk_has_space: bool,
    /// Free space of its disk.
    pub disk: DiskStatus,
    /// Writes on the list of lost writes, as far as this node knows.
    pub lost_writes: u64,
    /// Items of that list, including those that name no single write.
    #[serde(skip)]
    pub lost_items: u64,
    /// Hybrid logical clock of the node.
    pub hlc: Hlc,
    /// Timestamps that peers and sessions brought and that were too far ahead of its wall clock to be followed.
    pub hlc_refused: u64,
    /// Its wall clock, compared with the clocks of its peers.
    pub clock: ClockStatus,
    /// The other members, and whether they seem to have failed.
    pub peers: Vec<PeerStatus>,
    /// Speed of its log.
    pub log: LogStatus,
    /// Progress of its scrub, and its damaged files.
    pub scrub: ScrubStatus,
    /// The cluster's version, and the members' releases.
    pub upgrade: UpgradeStatus,
    /// The conditions that changes of the nodes wait for.
    pub change_waits: Vec<ChangeWait>,
    /// The placement of the balanced keyspaces. Its leaders, sizes and obstacles can be a second old.
    pub placer: PlacerStatus,
    /// The standby side, if the cluster has one.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub standby: Option<StandbyStatus>,
}

/// One node's view of the standby side.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct StandbyStatus {
    /// The standby nodes in any state, with the voters that a switch demotes.
    pub nodes: Vec<NodeId>,
    /// Whether a switch is under way.
    pub is_switching: bool,
    /// The standby side has every write to a Raft keyspace from before this time, in milliseconds since the Unix epoch.
    pub time_ms: Option<u64>,
    /// The age of that time.
    pub lag_ms: Option<u64>,
    /// The time holds for a promotion of any set with so many of the standby nodes.
    pub nodes_needed: usize,
    /// The standby nodes that still make their first copy. No time is stated meanwhile.
    pub joining: Vec<NodeId>,
    /// The keyspace with the oldest cut, or without any.
    pub slowest: Option<String>,
    /// The keyspaces with several shards that have no cut, or of which this node has stored entries beyond the cut.
    /// During a switch, no recovery uses the cuts.
    pub partial: Vec<String>,
    /// The Paxos and leaderless keyspaces, which standby nodes do not copy.
    pub uncopied: Vec<String>,
}

impl NodeStatus {
    /// A shard, if this node forwards its requests.
    pub fn remote_shard(&self, keyspace: &str, shard: u32) -> Option<&RemoteShard> {
        let place = self
            .remote_shards
            .binary_search_by(|it| (it.keyspace.as_str(), it.shard).cmp(&(keyspace, shard)));
        self.remote_shards.get(place.ok()?)
    }

    /// The Raft replicas, except those that a move adds or removes.
    pub fn settled_groups(&self) -> impl Iterator<Item = &GroupStatus> {
        self.groups.iter().filter(|group| self.remote_shard(&group.keyspace, group.shard).is_none())
    }

    /// The settled replicas, except the hidden shards of a reshard, which serve no client yet.
    pub fn serving_groups(&self) -> impl Iterator<Item = &GroupStatus> {
        self.settled_groups().filter(|group| split_successor(&group.keyspace).is_none())
    }
}

/// A Raft shard whose requests this node forwards.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct RemoteShard {
    /// Name of the keyspace.
    pub keyspace: String,
    /// Shard of the keyspace, from 0.
    pub shard: u32,
    /// The leader that this node knows.
    pub leader: Option<NodeId>,
    /// That leader's term.
    pub term: Option<u64>,
}

/// The time for which a keyspace remembers idempotency keys, over this node's replicas of its shards.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct IdempotencyStatus {
    /// Name of the keyspace.
    pub keyspace: String,
    /// Number of remembered keys; `None` for a Paxos keyspace, which does not count them.
    pub keys: Option<u64>,
    /// The contract's time, in seconds.
    pub ttl_s: u64,
    /// The age up to which no key was forgotten early, in seconds; at most `ttl_s`.
    pub window_s: u64,
    /// The limit that can shorten the window. A window can also be short from a limit that no longer applies.
    pub limit: Option<IdempotencyLimit>,
}

/// A reason to forget idempotency keys early.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "snake_case")]
pub enum IdempotencyLimit {
    /// The node's configuration sets `idempotency_keys_max`.
    Configured,
    /// The cluster's version has a limit by count.
    ClusterVersion,
}

/// A group's replica on one node.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct GroupStatus {
    /// The group.
    pub group: GroupId,
    /// Name of the keyspace; `meta` for the meta group.
    pub keyspace: String,
    /// Shard of the keyspace, from 0.
    pub shard: u32,
    /// This node's role.
    pub role: Role,
    /// This node's term.
    pub term: u64,
    /// The leader it knows.
    pub leader: Option<NodeId>,
    /// Time for which it has known no leader, in milliseconds.
    pub no_leader_ms: Option<u64>,
    /// Highest index known committed.
    pub commit_index: u64,
    /// Highest index applied here.
    pub applied_index: u64,
    /// Last index of the log here.
    pub last_index: u64,
    /// First index still in memory here.
    pub first_index: u64,
    /// The keyspace's revision here.
    pub revision: u64,
    /// Hash of the whole state at `applied_index`, 32 hexadecimal digits. Equal on all replicas at equal index.
    pub state_hash: String,
    /// Live keys.
    pub keys: u64,
    /// Bytes of live keys and values.
    pub bytes: u64,
    /// Bytes of the records of streams.
    #[serde(skip)]
    pub stream_bytes: u64,
    /// Most bytes that the keyspace's contract allows, according to this node's version of the contract.
    pub quota_bytes: Option<u64>,
    /// The use of the disk quota, if the contract has one.
    #[serde(skip)]
    pub disk_quota: Option<DiskQuota>,
    /// Upper bound of the age of this node's replica, in milliseconds: the replica has every entry that was committed
    /// earlier. `None` while there is no proof. Proofs are requested when reads that need not be strong are answered.
    pub staleness_ms: Option<u64>,
    /// The last comparison of the replicas' state hashes; `None` before the first.
    pub compared: Option<ComparisonResult>,
    /// The index at which this node's replica was found to differ from the majority. While it is set, nothing is read
    /// from the replica.
    pub differs_at_index: Option<u64>,
    /// Whether a snapshot is to replace the state of this node's replica.
    pub rebuilding: bool,
    /// Whether this node's replica is still joining the group. It then serves nothing from its own state.
    pub is_new: bool,
    /// Degradation and provisional writes; `None` for a shard that has no use for them.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub provisional: Option<ProvisionalStatus>,
    /// The voters, as this replica has applied them. During a joint change, these are the voters after the change.
    pub voters: Vec<NodeId>,
    /// During a joint change, all voters from before the change; otherwise empty.
    pub outgoing_voters: Vec<NodeId>,
    /// Members that get the log, but count for no quorum.
    pub learners: Vec<NodeId>,
    /// Progress of each replica; empty unless this node leads.
    pub replicas: Vec<ReplicaStatus>,
    /// Data and work of the Redis API.
    pub redis: RedisStatus,
    /// Transactions across shards that have not ended; none unless this node leads.
    pub open_transactions: OpenTransactions,
    /// Whether the shard has applied its share of a transaction across shards.
    pub crossed: bool,
    /// Whether a restore or a reshard has begun to fill the shard, and has not ended.
    #[serde(skip)]
    pub is_restoring: bool,
}

/// A shard's transactions across shards, as its leader saw them within the last 100 ms.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize)]
pub struct OpenTransactions {
    /// Transactions of other homes that hold keys here.
    pub parts: u32,
    /// Transactions that this shard has decided, and not yet forgotten.
    pub decisions: u32,
    /// Requests that wait for held keys.
    pub queued: u32,
    /// Age of the oldest transaction that waits for another shard, counted from this leader's election at most.
    pub oldest_ms: u64,
    /// The shards for which a transaction has waited a second.
    pub waits_for: Vec<u32>,
}

/// A replica as its leader sees it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct ReplicaStatus {
    /// Node that holds the replica.
    pub node: NodeId,
    /// Index up to which its log is known to match durably.
    pub matched_index: u64,
    /// Entries it still lacks. A lower bound until it has responded to this leader.
    pub lag_entries: u64,
    /// Milliseconds for which it has lacked the first of them; 0 when it lacks none. A lower bound if the leader was
    /// elected in the meantime.
    pub lag_ms: u64,
    /// `probe`, `replicate` or `snapshot`.
    pub state: String,
    /// Whether it answered within the last election timeout.
    pub recent_active: bool,
    /// Whether it counts for no quorum.
    pub is_learner: bool,
}

/// A node's replica of a leaderless keyspace.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct LeaderlessStatus {
    /// The group.
    pub group: GroupId,
    /// Name of the keyspace.
    pub keyspace: String,
    /// Shard of the keyspace, from 0.
    pub shard: u32,
    /// Digest over all keys and values, 32 hexadecimal digits: equal on replicas that have seen the same.
    pub state_hash: String,
    /// Keys that have a value here.
    pub keys: u64,
    /// Number of sibling values beyond the first of each key, with `values = siblings`.
    pub siblings: u64,
    /// Number of listed superseded writes.
    #[serde(skip)]
    pub superseded: u64,
    /// Number of values that merging has made longer than a client may write them.
    pub long_values: u64,
    /// Key and length in bytes of the longest such value.
    pub longest_value: Option<(Vec<u8>, u64)>,
    /// Bytes of its rows, including the metadata for merging.
    pub bytes: u64,
    /// Number of changes that this replica has seen, whichever replica made them.
    pub changes: u64,
    /// Number of changes that it has seen of each replica, by the number under which that replica counts.
    pub seen: BTreeMap<u64, u64>,
    /// Changes that another replica reported as seen, and this replica has not seen.
    pub behind_changes: u64,
    /// Time for which replicas that could not reach each other have been converging; `None`: they are not.
    pub converging_ms: Option<u64>,
    /// Time that the last convergence took: from when a silent replica was heard again until all replicas had the
    /// changes that any of them had then.
    pub converged_in_ms: Option<u64>,
    /// The other replicas, as this one knows them.
    pub peers: Vec<PeerReplica>,
}

/// Another replica of a leaderless keyspace, according to its last report. Replicas report every half second.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct PeerReplica {
    /// Node that holds the replica.
    pub node: NodeId,
    /// Milliseconds since its last message; `None`: there was none since this node started.
    pub silent_ms: Option<u64>,
    /// Changes that are here, and not there.
    pub lacks_changes: u64,
    /// Changes that are there, and not here.
    pub ahead_changes: u64,
}

/// A node's replica of a Paxos keyspace.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct PaxosStatus {
    /// The group.
    pub group: GroupId,
    /// Name of the keyspace.
    pub keyspace: String,
    /// Shard of the keyspace, from 0.
    pub shard: u32,
    /// Digest of this node's state of all keys, 32 hexadecimal digits: equal on nodes that hold the same state. A node
    /// that missed a change of a key holds an older register until the key is changed again.
    pub state_hash: String,
    /// Keys for which this node has state, deleted keys included.
    pub keys: u64,
    /// Length of the registers in bytes, with their ballots.
    pub bytes: u64,
    /// The last entry of this node's own log of promises and acceptances. It is unrelated to other nodes' indexes.
    pub last_index: u64,
    /// Whether a majority can be asked, as far as this node knows: without one every request is refused.
    pub majority: bool,
}

impl Report {
    /// Report of the node with this status and roster about another member.
    pub fn of(status: &NodeStatus, roster: &Roster, now_ms: u64, about: NodeId) -> Report {
        // The member that asks may not reach the leaders of its shards, and learns here that they exist.
        let remote =
            status.shards.iter().filter(|shard| shard.all().all(|node| node != status.node)).filter_map(
                |shard| {
                    let RemoteShard { leader, term, .. } =
                        *status.remote_shard(&shard.keyspace, shard.number())?;
                    Some(GroupReport {
                        group: shard.group,
                        term: term?,
                        leader,
                        commit_index: 0,
                        acknowledged: 0,
                    })
                },
            );
        Report {
            peer: roster.seen(now_ms, about),
            groups: status.groups.iter().map(|group| GroupReport::of(group, about)).chain(remote).collect(),
            decided_anew: 0,
        }
    }
}

impl GroupReport {
    fn of(status: &GroupStatus, about: NodeId) -> GroupReport {
        let replica = status.replicas.iter().find(|replica| replica.node == about);
        GroupReport {
            group: status.group,
            term: status.term,
            leader: status.leader,
            commit_index: status.commit_index,
            acknowledged: replica.map_or(0, |replica| replica.matched_index),
        }
    }
}
