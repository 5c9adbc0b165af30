//! Backups and restores. The sections of a backup file are bytes, not JSON.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// Most digests of segments that the request for a shard may list.
pub const KNOWN_SEGMENTS_MAX: usize = 262_144;

/// The last complete backup of the cluster.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct LastBackup {
    /// Time at which the backup was reported, in milliseconds since the Unix epoch. It is null before the first report.
    pub completed_ms: Option<u64>,
}

/// Result of restoring one section of a backup file.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct SectionRestored {
    /// Number of restored records.
    pub records: u64,
    /// Keys that were not restored because their values exceed a limit. Each entry names the key and the limit.
    pub skipped: Vec<String>,
}

/// Result of restoring one section of a backup file, with its effect on access control.
// Programs may construct a `SectionRestored`, so that type cannot get a field.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "SectionRestored")]
#[cfg_attr(not(feature = "exhaustive"), non_exhaustive)]
pub struct SectionReport {
    /// Number of restored records.
    pub records: u64,
    /// A sentence about each record that was not restored, such as a key whose value exceeds a limit.
    pub skipped: Vec<String>,
    /// A sentence about each change to users, roles, protections and enforcement.
    #[serde(default)]
    pub changes: Vec<String>,
}
