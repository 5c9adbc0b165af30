//! Status of a node, and of the cluster as the node sees it.

use std::{
    collections::{BTreeMap, BTreeSet},
    fmt,
};

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::{
    health::ClusterHealth,
    receipt::ROLES,
    replicas::{GroupStatus, LeaderlessStatus, PaxosStatus},
};

/// A node's view of itself and the cluster.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
#[cfg_attr(not(feature = "exhaustive"), non_exhaustive)]
pub struct Status {
    /// Number of the node.
    pub node: u64,
    /// Process ID.
    pub pid: u32,
    /// Release that the node runs.
    pub version: String,
    /// ID of the cluster.
    pub cluster: String,
    /// Time since the node started, in milliseconds.
    pub uptime_ms: u64,
    /// Address of the HTTP API.
    pub http: String,
    /// Whether the node serves every keyspace.
    pub ready: bool,
    /// Whether the node is ready, and has disk space for puts.
    pub healthy: bool,
    /// The node's Raft role in the keyspace named `default`.
    #[schemars(extend("enum" = ROLES.map(Some).into_iter().chain([None]).collect::<Vec<_>>()))]
    pub role: Option<String>,
    /// Raft term.
    pub term: Option<u64>,
    /// Number of the leader's node; null if this node knows no leader.
    pub leader: Option<u64>,
    /// Highest log index known to be committed.
    pub commit_index: Option<u64>,
    /// Highest log index applied by this node.
    pub applied_index: Option<u64>,
    /// Number of client requests that are waiting for a response.
    pub pending_requests: u64,
    /// Whether the disk has enough free space to accept puts.
    pub disk_has_space: bool,
    /// Free and required disk space, and the size of the state file.
    #[serde(default)]
    pub disk: DiskStatus,
    /// Problems that do not stop the node from serving requests, such as a nearly full disk.
    #[serde(default)]
    pub warnings: Vec<String>,
    /// Timestamp from the node's hybrid logical clock.
    pub hlc: String,
    /// Number of timestamps that this node ignored because they were too far ahead of its own clock. The count covers
    /// timestamps from peers and from clients' session tokens.
    pub hlc_refused: u64,
    /// Timing settings.
    pub timing: Timing,
    /// All members of the cluster.
    pub members: Vec<Member>,
    /// The other nodes, as this node's failure detector sees them.
    pub peers: Vec<PeerStatus>,
    /// Time that this node takes to sync its log to disk. The field also counts the leadership transfers that the node
    /// started because of slow syncs.
    pub log: LogStatus,
    /// This node's Raft groups, including groups that currently have no leader.
    pub groups: Vec<GroupStatus>,
    /// Replicas of leaderless keyspaces.
    pub leaderless: Vec<LeaderlessStatus>,
    /// Replicas of Paxos keyspaces.
    pub paxos: Vec<PaxosStatus>,
    /// The content of the disk at the last checkpoint; absent until a checkpoint has measured it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub disk_usage: Option<DiskUsage>,
    /// Approximate space of replaced and removed data that the node has not returned yet, in bytes. It is a part of
    /// `free_pages_bytes`, unless a backup or a snapshot keeps it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub waste_bytes: Option<u64>,
    /// The members and invited nodes that are data nodes; absent if there are none. A data node keeps only shards of
    /// balanced keyspaces, and its membership stays `learner`.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub data_nodes: Vec<u64>,
    /// The known leader of each shard, for the keyspaces of which this node need not have every shard; absent if there
    /// are none. The list is empty for a keyspace without leaders.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub shard_leaders: BTreeMap<String, Vec<Option<u64>>>,
    /// The health of all shards; absent while the node joins.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub health: Option<ClusterHealth>,
    /// Number of items in the list of lost writes; absent if there are none.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub lost_items: Option<u64>,
    /// The leaderless keyspaces in which this node lists superseded writes; absent if there are none.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub keyspaces_with_conflicts: BTreeSet<String>,
    /// The standby side; absent without standby nodes.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub standby: Option<StandbyStatus>,
    /// The alarm that removed nodes still accept writes; absent unless this node has found such nodes.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub split: Option<Split>,
    /// The running reshards; absent if there are none.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub reshards: Vec<crate::reshard::ReshardStatus>,
}

/// Two sides with one cluster ID. Neither side ever gets the other side's writes.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[cfg_attr(not(feature = "exhaustive"), non_exhaustive)]
pub struct Split {
    /// The cause: `removed` or `founded_twice`.
    pub cause: String,
    /// The responding nodes of one side. With the cause `removed`, these are the removed nodes.
    pub nodes: Vec<u64>,
    /// The responding nodes of the other side.
    pub other_nodes: Vec<u64>,
    /// The sides, the cause and the next step in words.
    pub message: String,
}

/// The standby nodes, and the writes that a promotion of them would keep.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[cfg_attr(not(feature = "exhaustive"), non_exhaustive)]
pub struct StandbyStatus {
    /// The standby nodes, with the voters that a switch turns into standby nodes.
    pub nodes: Vec<u64>,
    /// Whether a switch is under way.
    pub switching: bool,
    /// The standby side has every write to a Raft keyspace from before this time, in milliseconds since the Unix epoch;
    /// null until it has a complete copy.
    pub time_ms: Option<u64>,
    /// Age of `time_ms`, in milliseconds; null without that time.
    pub lag_ms: Option<u64>,
    /// `time_ms` holds for a promotion of any set with so many of the standby nodes. A smaller set has only the time
    /// of its own plan.
    pub nodes_needed: u64,
    /// The standby nodes that still make their first copy. `time_ms` is null meanwhile.
    #[serde(default)]
    pub joining: Vec<u64>,
    /// The keyspace whose copy is the oldest; null without Raft keyspaces.
    pub slowest: Option<String>,
    /// The keyspaces in which a promotion could keep a part of a transaction. In a node's status, only a standby node
    /// judges its own copy.
    pub partial: Vec<String>,
    /// Whether `partial` includes the judgement of a standby node.
    #[serde(default)]
    pub from_standby: bool,
    /// The Paxos and leaderless keyspaces, which standby nodes do not copy.
    pub uncopied: Vec<String>,
}

/// Free space of a node's disk, and the writes that it suffices for.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[schemars(inline)]
pub struct DiskStatus {
    /// Free space of the data directory's file system, in bytes; null until it is first measured.
    pub free_bytes: Option<u64>,
    /// Free space below which puts are rejected, in bytes.
    pub required_bytes: u64,
    /// The writes that the free space suffices for.
    pub room: SpaceLevel,
    /// Length of the state file, in bytes.
    pub state_file_bytes: u64,
    /// Free space that is needed to shorten the state file, in bytes; null unless the last attempt lacked it.
    pub shrink_lacks_bytes: Option<u64>,
}

/// The content of a node's state file and of its streams' files. Recent writes are only in the log.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[schemars(inline)]
#[cfg_attr(not(feature = "exhaustive"), non_exhaustive)]
pub struct DiskUsage {
    /// Keys with their values, in bytes.
    pub data_bytes: u64,
    /// Events and old versions of keys, in bytes.
    pub history_bytes: u64,
    /// Streams, in bytes.
    pub streams_bytes: u64,
    /// Remembered idempotency keys, in bytes.
    pub idempotency_bytes: u64,
    /// The rest of these files, in bytes: indexes, free pages, and removed data that merges have not dropped yet.
    pub free_pages_bytes: u64,
}

/// The writes that a disk's free space suffices for. Each level includes the levels before it.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
#[schemars(inline)]
pub enum SpaceLevel {
    /// No writes: the disk is about to be full.
    Nothing,
    /// Writes that free space.
    Freeing,
    /// All log entries that a leader sends. Clients' puts are rejected.
    Following,
    /// All writes.
    #[default]
    Everything,
    /// A level that this release does not know.
    #[serde(other)]
    #[schemars(skip)]
    Other,
}

impl fmt::Display for SpaceLevel {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.serialize(f)
    }
}

/// Timing settings of a node.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[schemars(inline)]
pub struct Timing {
    /// Length of one tick, in milliseconds.
    pub tick_ms: u64,
    /// Ticks between a leader's heartbeats.
    pub heartbeat_ticks: u64,
    /// Minimum election timeout, in ticks.
    pub election_ticks: u64,
    /// Time without a leader after which the node rejects requests with `NO_QUORUM`, in milliseconds.
    pub no_quorum_after_ms: u64,
}

/// A member of the cluster, with its addresses.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Member {
    /// Number of the node.
    pub node: u64,
    /// Address at which other nodes reach this member; null if the address is not known.
    pub peer: Option<String>,
    /// Address of the HTTP API.
    pub http: Option<String>,
    /// Zone of the node; null if none is configured.
    pub zone: Option<String>,
}

/// Another node, as the failure detector sees it.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "Peer")]
pub struct PeerStatus {
    /// Number of the node.
    pub node: u64,
    /// Time since the last message from the node, in milliseconds; null if no message has arrived yet.
    pub silent_ms: Option<u64>,
    /// Suspicion level from the phi accrual failure detector. The level rises while no message arrives from the node.
    /// A level of 3 means that only one in a thousand gaps between messages is expected to last this long. The field is
    /// null until enough messages have arrived.
    pub phi: Option<f64>,
    /// Whether the failure detector suspects that the node has failed.
    pub suspected: bool,
    /// Typical time that the peer takes to sync its log to disk, in microseconds. The field is null if the peer has
    /// recently written too little to measure this time.
    pub log_sync_us: Option<u64>,
}

/// Speed of a node's log.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "Log")]
pub struct LogStatus {
    /// Typical time to sync the log to disk, in microseconds. The field is null if the node has recently written too
    /// little to measure this time.
    pub sync_us: Option<u64>,
    /// Number of times that this node started a leadership transfer because its log was slow to sync.
    pub hand_overs: u64,
    /// Time since this node last started a leadership transfer because of a slow log, in milliseconds; null if there
    /// was no such transfer.
    pub last_hand_over_ms: Option<u64>,
}

/// The sign of life of a node's process.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Health {
    /// Whether the event loop and the threads of the disk make progress.
    pub alive: bool,
    /// The threads that have stopped; absent if the node is alive.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub reasons: Vec<String>,
}

/// Whether a node can serve requests.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Readiness {
    /// Whether the probe passes.
    pub ready: bool,
    /// Reasons why the node is not ready; empty if it is ready.
    pub reasons: Vec<String>,
    /// Problems that do not stop the node from serving requests, such as a nearly full disk.
    #[serde(default)]
    pub warnings: Vec<String>,
}

/// Result of defragmenting a node's state file.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Defragmented {
    /// Length of the state file before defragmentation, in bytes.
    pub before_bytes: u64,
    /// Length of the state file after defragmentation, in bytes.
    pub after_bytes: u64,
}
