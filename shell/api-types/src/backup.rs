//! Backups and restores. The sections of a backup file are bytes, not JSON.

use std::collections::{BTreeMap, BTreeSet};

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::keyspaces::Contract;

/// Most digests of segments that the request for a shard may list.
pub const KNOWN_SEGMENTS_MAX: usize = 262_144;

/// The last complete backup of the cluster.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct LastBackup {
    /// Time at which the backup was reported, in milliseconds since the Unix epoch. It is null before the first report.
    pub completed_ms: Option<u64>,
}

/// Whether the backup of a keyspace needs a cut.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[cfg_attr(not(feature = "exhaustive"), non_exhaustive)]
pub struct CutNeed {
    /// Whether the keyspace has had a transaction across shards.
    pub crossed: bool,
}

/// A copy of each shard of a keyspace. Together, the copies have every transaction wholly or not at all.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[cfg_attr(not(feature = "exhaustive"), non_exhaustive)]
pub struct BackupCut {
    /// ID of the cut.
    pub cut: u64,
    /// The copies, in the order of the shards.
    pub shards: Vec<ShardOfCut>,
}

/// The copy of one shard in a cut.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[cfg_attr(not(feature = "exhaustive"), non_exhaustive)]
pub struct ShardOfCut {
    /// The node that keeps the copy.
    pub node: u64,
    /// The log index of the copy.
    pub index: u64,
}

/// A node's part of a cut.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[cfg_attr(not(feature = "exhaustive"), non_exhaustive)]
pub struct KeptCut {
    /// Number of the copies that the node had.
    pub shards: u32,
}

/// Result of restoring one section of a backup file, with its effect on access control.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[cfg_attr(not(feature = "exhaustive"), non_exhaustive)]
pub struct SectionRestored {
    /// Number of restored records.
    pub records: u64,
    /// A sentence about each record that was not restored, such as a key whose value exceeds a limit.
    pub skipped: Vec<String>,
    /// A sentence about each change to users, roles, protections and enforcement, and about each moved offset.
    #[serde(default)]
    pub changes: Vec<String>,
}

/// Largest list of a restore's contents, in bytes of JSON.
pub const CONTENTS_BYTES_MAX: usize = 4 * 1024 * 1024;

/// The list of a restore's contents.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
#[cfg_attr(not(feature = "exhaustive"), non_exhaustive)]
pub struct RestoreContents {
    /// The keyspaces to restore.
    pub keyspaces: Vec<SavedKeyspace>,
    /// The kinds of the sections that belong to the whole cluster.
    pub section_kinds: BTreeSet<u32>,
}

/// A keyspace in a backup.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[cfg_attr(not(feature = "exhaustive"), non_exhaustive)]
#[serde(deny_unknown_fields)]
pub struct SavedKeyspace {
    /// The keyspace's name in this cluster.
    pub name: String,
    /// The contract as JSON text, as the backup has it.
    pub contract: String,
    /// Number of nodes of the backup's cluster.
    #[schemars(range(max = u32::MAX))]
    pub nodes: u32,
    /// Number of the shards that the backup has.
    #[schemars(range(max = u32::MAX))]
    pub shards: u32,
    /// Number of the shards that the backup lacks. By default, these are the contract's other shards. A client that has
    /// changed the contract's number of shards sets this field.
    #[schemars(range(max = u32::MAX), extend("nullable" = true))]
    pub missing_shards: Option<u32>,
    /// The kinds of the keyspace's sections.
    #[serde(default)]
    pub section_kinds: BTreeSet<u32>,
    /// The contract of each stream as JSON text, by the stream's name.
    #[serde(default)]
    pub streams: BTreeMap<String, String>,
    /// Names of the consumer groups.
    #[serde(default)]
    pub groups: BTreeSet<String>,
}

/// The preparation that an accepted restore needs before its first section.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
#[cfg_attr(not(feature = "exhaustive"), non_exhaustive)]
pub struct RestorePlan {
    /// One item for each listed keyspace, in the same order.
    pub keyspaces: Vec<KeyspacePreparation>,
    /// Whether a node lets clients of other machines read everything without a credential. A backup's access control
    /// takes effect only with its last section.
    #[serde(default)]
    pub admits_anybody: bool,
    /// The cluster's ID, in hexadecimal.
    #[serde(default)]
    pub cluster: String,
}

/// A keyspace of a backup, compared with the cluster.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
#[cfg_attr(not(feature = "exhaustive"), non_exhaustive)]
pub struct KeyspacePreparation {
    /// The backup's contract, fitted to this cluster's nodes.
    pub contract: Contract,
    /// That contract with the placement of the existing keyspace, since an alteration moves no replicas.
    pub altered_contract: Contract,
    /// Whether the keyspace exists.
    pub exists: bool,
    /// The Unix time in microseconds at which an earlier keyspace of this name was deleted with its grants. A backup
    /// of this cluster with another `generation` is from a different keyspace.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub generation: Option<u64>,
    /// Whether the keyspace exists with this contract.
    pub has_contract: bool,
    /// A field that differs and cannot be changed. The keyspace must then be deleted, and created again.
    pub fixed_field: Option<String>,
    /// A description of the streams and groups that the backup lacks. The keyspace must then be emptied, not deleted.
    pub kept: Option<String>,
    /// Whether the restore replaces existing streams.
    pub replaces_streams: bool,
    /// A sentence about each change to the keyspace's contract.
    pub changes: Vec<String>,
}
