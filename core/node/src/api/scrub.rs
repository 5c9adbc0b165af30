//! The results of the background [scrub](storage::scrub).

use std::fmt;

use serde::Serialize;

/// A file with damage. It is displayed with its shard.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct DamagedFile {
    /// Name in the data directory.
    pub name: String,
    /// Keyspace and shard of a stream's segment. All shards share the state file and the log.
    pub shard: Option<(String, u32)>,
}

impl fmt::Display for DamagedFile {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match &self.shard {
            Some((keyspace, shard)) => {
                write!(f, "{} of {}", self.name, types::describe_shards(keyspace, &[*shard]))
            }
            None => f.write_str(&self.name),
        }
    }
}

/// The progress of a node's scrub. The totals begin at the node's start.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize)]
pub struct ScrubStatus {
    /// Bytes that were read.
    pub read_bytes: u64,
    /// Completed passes.
    pub passes: u64,
    /// Time since the running pass began; `None` between passes.
    pub pass_age_ms: Option<u64>,
    /// Additions to `damaged`.
    pub files_found: u64,
    /// The files that have not read back intact since their damage was found.
    pub damaged: Vec<DamagedFile>,
}

impl ScrubStatus {
    /// A warning for operators, if a file is damaged.
    pub fn warning(&self) -> Option<String> {
        // Files without a shard come first, because no repair restores them.
        let first = self.damaged.iter().min_by_key(|file| file.shard.is_some())?;
        let files = match self.damaged.len() {
            1 => format!("the file {first} is damaged"),
            count => format!("{count} files are damaged, among them {first}"),
        };
        let advice = match first.shard {
            Some(_) => "the node requests the damaged blocks from the other replicas",
            None => "replace the node's disk",
        };
        Some(format!("{files}: {advice}; see docs/operating/damage.md"))
    }
}
