//! Restores of backups. The sections of a backup file are bytes, not JSON.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// Result of restoring one section of a backup file.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct SectionRestored {
    /// Number of restored records.
    pub records: u64,
    /// Keys that were not restored because their values exceed a limit. Each entry names the key and the limit.
    pub skipped: Vec<String>,
}
