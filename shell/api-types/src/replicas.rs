//! A node's replicas of keyspaces: their status, their state hashes, and their rebuild.

use std::collections::BTreeMap;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::receipt::{Degraded, ROLES};

/// Pattern of a state hash.
const HASH: &str = "^[0-9a-f]{32}$";

/// A node's replica of a Raft group.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "Group")]
pub struct GroupStatus {
    /// Number of the Raft group.
    pub group: u64,
    /// Name of the keyspace.
    pub keyspace: String,
    /// Shard of the keyspace.
    pub shard: u32,
    /// The node's Raft role.
    #[schemars(extend("enum" = ROLES))]
    pub role: String,
    /// Raft term.
    pub term: u64,
    /// Number of the leader's node; null if this node knows no leader.
    pub leader: Option<u64>,
    /// Highest log index known to be committed.
    pub commit_index: u64,
    /// Highest log index applied by this node.
    pub applied_index: u64,
    /// Last index in this node's log.
    pub last_index: u64,
    /// Lowest log index that this node has in memory.
    pub first_index: u64,
    /// The keyspace's revision on this node.
    pub revision: u64,
    /// Hash of the replica's whole state.
    #[schemars(pattern(HASH))]
    pub state_hash: String,
    /// Number of live keys.
    pub keys: u64,
    /// Bytes of live keys and values.
    pub bytes: u64,
    /// Maximum total size of keys and values, in bytes; null if there is no limit.
    pub quota_bytes: Option<u64>,
    /// Upper bound of the data's staleness, in milliseconds; null if it is unknown.
    pub staleness_ms: Option<u64>,
    /// Result of the last comparison of the replicas' state hashes; null before the first comparison.
    pub compared: Option<HashComparison>,
    /// Log index at which this replica was found to differ from the majority; null if no difference is known.
    pub differs_at_index: Option<u64>,
    /// Whether this replica is due to be rebuilt. A rebuild replaces the replica's state with a snapshot from the
    /// leader.
    #[serde(default)]
    pub rebuilding: bool,
    /// State of the replica's provisional writes (writes accepted without a majority). The field also shows whether
    /// the replica currently serves requests without a majority.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub provisional: Option<ProvisionalStatus>,
    /// Replication progress of each replica; empty unless this node is the leader.
    pub replicas: Vec<ReplicaStatus>,
    /// The nodes that vote in the group. While the voters change, these are the voters after the change.
    #[serde(default)]
    pub voters: Vec<u64>,
    /// While the voters change, all voters from before the change; otherwise empty. A quorum then needs a majority of
    /// each list.
    #[serde(default)]
    pub outgoing_voters: Vec<u64>,
    /// The nodes that get the group's log, but count for no quorum.
    #[serde(default)]
    pub learners: Vec<u64>,
}

/// A replica as its leader sees it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "Replica")]
pub struct ReplicaStatus {
    /// Number of the node.
    pub node: u64,
    /// Highest index up to which the replica's log is known to match the leader's log.
    pub matched_index: u64,
    /// Number of log entries by which the replica lags. It is a lower bound until the replica has responded to this
    /// leader.
    pub lag_entries: u64,
    /// Time for which the replica has been waiting for the oldest log entry that it lacks, in milliseconds.
    pub lag_ms: u64,
    /// The leader's mode for this replica: probing for the last matching entry, replicating entries, or sending a
    /// snapshot.
    #[schemars(extend("enum" = ["probe", "replicate", "snapshot"]))]
    pub state: String,
    /// Whether the replica answered within the last election timeout.
    pub recent_active: bool,
    /// Whether the replica counts for no quorum.
    #[serde(default)]
    pub learner: bool,
}

/// The last comparison of the state hashes of a group's replicas.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[schemars(inline)]
pub struct HashComparison {
    /// Log index after which the states were compared.
    pub index: u64,
    /// Age of the result, in milliseconds.
    pub age_ms: u64,
    /// Nodes whose replicas were compared.
    pub nodes: Vec<u64>,
    /// Nodes whose replicas differ from the majority.
    pub differing: Vec<u64>,
    /// Whether a majority of all replicas is known to have one state. If not, the correct state is unknown.
    pub majority: bool,
}

/// Degradation and provisional writes of one shard on one node.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct ProvisionalStatus {
    /// If the replica is degraded (serving requests without a majority), this field says since when and why. Otherwise
    /// the field is null.
    pub degraded: Option<Degraded>,
    /// Number of provisional writes on this node that have no outcome yet.
    pub pending: u64,
    /// Size of the pending writes, in bytes.
    pub pending_bytes: u64,
    /// Time for which the reconciliation of provisional writes has been stalled, in milliseconds. Reconciliation is
    /// stalled if writes are pending and a leader is known, but no write gets reconciled.
    pub stalled_ms: u64,
    /// Number of provisional writes that are waiting for a client to apply or refuse them.
    pub held: u64,
    /// Number of differences: provisional writes that met a conflict or were refused. The count includes writes that
    /// are waiting for a client's decision.
    pub differences: u64,
    /// Sequence number of the shard's latest outcome. An outcome records the decision about one provisional write.
    pub decisions: u64,
}

/// A node's replica of a leaderless keyspace.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[schemars(inline)]
pub struct LeaderlessStatus {
    /// Number of the group.
    pub group: u64,
    /// Name of the keyspace.
    pub keyspace: String,
    /// Shard of the keyspace.
    pub shard: u32,
    /// Hash of the replica's whole state.
    #[schemars(pattern(HASH))]
    pub state_hash: String,
    /// Number of keys that have a value in this replica.
    pub keys: u64,
    /// Number of sibling values beyond the first of each key, with `values = siblings`.
    pub siblings: u64,
    /// Size of the replica's rows in bytes, including the metadata for merging.
    pub bytes: u64,
    /// Number of changes that this replica has seen, whichever replica made them.
    pub changes: u64,
    /// Number of changes that this replica has seen of each replica, by the number under which that replica counts.
    #[schemars(with = "BTreeMap<String, u64>")]
    #[serde(deserialize_with = "by_number")]
    pub seen: BTreeMap<u64, u64>,
    /// Number of changes that another replica reported as seen, and that this replica has not seen.
    pub behind_changes: u64,
    /// Time for which replicas that could not reach each other have been converging, in milliseconds; null if they are
    /// not converging.
    pub converging_ms: Option<u64>,
    /// Time that the last convergence took, in milliseconds; null if there was none.
    pub converged_in_ms: Option<u64>,
    /// The other replicas, as this replica knows them.
    pub peers: Vec<PeerReplica>,
}

/// Another replica of a leaderless keyspace, according to its last report.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[schemars(inline)]
pub struct PeerReplica {
    /// Number of the node.
    pub node: u64,
    /// Time since the last message from the node, in milliseconds; null if no message has arrived yet.
    pub silent_ms: Option<u64>,
    /// Number of changes that this node has, and that the other node lacks.
    pub lacks_changes: u64,
    /// Number of changes that the other node has, and that this node lacks.
    pub ahead_changes: u64,
}

/// A node's replica of a Paxos keyspace.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[schemars(inline)]
pub struct PaxosStatus {
    /// Number of the group.
    pub group: u64,
    /// Name of the keyspace.
    pub keyspace: String,
    /// Shard of the keyspace.
    pub shard: u32,
    /// Hash of the replica's whole state.
    #[schemars(pattern(HASH))]
    pub state_hash: String,
    /// Number of keys for which this node has state, including deleted keys.
    pub keys: u64,
    /// Size of the registers with their ballots, in bytes.
    pub bytes: u64,
    /// Last index in this node's own log. It is unrelated to the indexes of other nodes.
    pub last_index: u64,
    /// Whether this node can reach a majority, as far as it knows.
    pub majority: bool,
}

/// The state hash of a node's replica.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "Hash")]
pub struct ReplicaHash {
    /// Name of the keyspace.
    pub keyspace: String,
    /// Shard of the keyspace.
    pub shard: u32,
    /// Highest log index applied by this node.
    pub applied_index: u64,
    /// The keyspace's revision on this node.
    pub revision: u64,
    /// Hash of the replica's whole state.
    #[schemars(pattern(HASH))]
    pub state_hash: String,
    /// Result of the last comparison of the replicas' state hashes; null before the first comparison.
    pub compared: Option<HashComparison>,
    /// Result of verifying the replica's checkpoint on disk. The field is present only if the request has
    /// `verify=true`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub verified: Option<Verification>,
}

/// Result of verifying a replica's checkpoint on disk.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "Verified")]
pub struct Verification {
    /// Highest log index applied by this node.
    pub applied_index: u64,
    /// Hash that was stored with the checkpoint.
    #[schemars(pattern(HASH))]
    pub expected_hash: String,
    /// Hash of the data that was read.
    #[schemars(pattern(HASH))]
    pub computed_hash: String,
    /// Whether the hashes are equal; null if the checkpoint is empty.
    pub matches: Option<bool>,
}

/// A replica whose rebuild has started.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "Rebuilding")]
pub struct RebuildStarted {
    /// Number of the node.
    pub node: u64,
    /// Name of the keyspace.
    pub keyspace: String,
}

/// Reads a map with numbers as keys. Within a flattened field, serde keeps these keys as text.
fn by_number<'de, D: serde::Deserializer<'de>>(from: D) -> Result<BTreeMap<u64, u64>, D::Error> {
    let entries = BTreeMap::<String, u64>::deserialize(from)?.into_iter();
    entries.map(|(key, value)| Ok((key.parse().map_err(serde::de::Error::custom)?, value))).collect()
}
