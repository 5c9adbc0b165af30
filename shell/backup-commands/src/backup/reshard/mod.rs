//! A restore with other shards, and `quorate keyspace reshard`. The rules for the records are in [`keyspace::reshard`].
//!
//! Guarantee: every record reaches its new shard, or the operator has dropped its kind by name.

mod census;
mod command;
mod index;
mod survey;
mod unmovable;

use backup::{KeyspaceContent, Kind, LocatedSection, Shard};
use cli_support::{
    failure::{Failure, note},
    output::{say, table},
};
use indicatif::HumanBytes;
use keyspace::reshard::{Census, ReshardError};
use serde_json::json;
use xxhash_rust::xxh3::xxh3_128;

pub use census::{Planner, WantedShards};
pub use command::run;
pub use survey::NodeSurvey;

/// The plan for one keyspace.
pub struct Resharding {
    /// The keyspace with its new contract and shards.
    pub content: KeyspaceContent,
    /// A sentence about each difference from the backup.
    pub changes: Vec<String>,
    /// `None` if every key stays in its shard, so that the backup's own sections are restored.
    pub moves: Option<Census>,
}

impl Resharding {
    /// The ID under which the nodes know the restore. A restore with other shards does not continue this restore.
    pub fn restore_id(&self, backup_id: &[u8]) -> Vec<u8> {
        let contract = self.content.contract;
        let bytes = [backup_id, &contract.shards.to_le_bytes(), contract.hash.name().as_bytes()].concat();
        xxh3_128(&bytes).to_le_bytes().to_vec()
    }

    /// Prints the plan, for a dry run.
    pub fn print(&self, json: bool) {
        let shards = self.content.shards.iter();
        if json {
            let shards: Vec<_> =
                shards.map(|it| json!({"shard": it.shard, "keys": it.keys, "bytes": it.bytes})).collect();
            say!("{}", json!({"event": "planned", "shards": shards, "changes": self.changes}));
        } else {
            let rows = shards
                .map(|it| [it.shard.to_string(), it.keys.to_string(), HumanBytes(it.bytes).to_string()]);
            say!("\n{}", table(["NEW SHARD", "KEYS", "SIZE"], rows));
            self.changes.iter().for_each(|change| note(change, None));
        }
    }
}

/// Finds the sections of one keyspace during a pass over a backup.
pub struct KeyspaceFilter<'a> {
    name: &'a str,
    is_inside: bool,
}

impl<'a> KeyspaceFilter<'a> {
    pub fn new(name: &'a str) -> KeyspaceFilter<'a> {
        KeyspaceFilter { name, is_inside: false }
    }

    /// Whether the backup's next section belongs to the keyspace.
    pub fn admits(&mut self, found: &LocatedSection) -> bool {
        if found.section.kind() == Kind::Shard {
            self.is_inside = found.section.record::<Shard>().is_ok_and(|head| head.keyspace == self.name);
        }
        if found.section.kind() == Kind::ShardEnd {
            std::mem::take(&mut self.is_inside)
        } else {
            self.is_inside
        }
    }
}

/// The failure for records that cannot be sorted.
pub fn unsortable(error: ReshardError) -> Failure {
    match error {
        ReshardError::Storage(reason) => index::unusable(std::io::Error::other(reason)),
        error => Failure::error(error.to_string()).next("use another backup"),
    }
}
