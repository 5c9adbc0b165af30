//! A restore with another number of shards, or another hash. The command sorts the records into new sections, so the
//! nodes see an ordinary restore.
//!
//! Guarantee: every record reaches the shard of its key, or the operator has dropped its kind by name. Every shard
//! continues above the highest revision of the backup. Memory does not grow with the backup, and the same backup always
//! gives the same sections, so an interrupted restore can continue.

mod census;
mod index;
mod router;
mod unmovable;

use backup::{KeyspaceContent, Kind, LocatedSection, Section, SectionError, Shard};
use cli_support::{
    failure::{Failure, note},
    output::{say, table},
};
use indicatif::HumanBytes;
use serde_json::json;
use xxhash_rust::xxh3::xxh3_128;

pub use census::Census;
pub use router::{Moves, Pass, Router};

/// The plan for one keyspace.
pub struct Resharding {
    /// The keyspace with its new contract and shards.
    pub content: KeyspaceContent,
    /// A sentence about each difference from the backup.
    pub changes: Vec<String>,
    /// `None` if every key stays in its shard, so that the backup's own sections are restored.
    pub moves: Option<Moves>,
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
    source: Option<u64>,
}

impl<'a> KeyspaceFilter<'a> {
    pub fn new(name: &'a str) -> KeyspaceFilter<'a> {
        KeyspaceFilter { name, source: None }
    }

    /// The *source* of the backup's next section: the offset at which its shard begins. Sources ascend, whatever the
    /// order of the shards is. `None` outside the keyspace.
    pub fn source_of(&mut self, found: &LocatedSection) -> Result<Option<u64>, Failure> {
        if found.section.kind() == Kind::Shard {
            let head: Shard = found.section.record().map_err(unreadable)?;
            self.source = (head.keyspace == self.name).then_some(found.offset);
        }
        Ok(if found.section.kind() == Kind::ShardEnd { self.source.take() } else { self.source })
    }
}

/// A section with the new shard that it belongs to.
pub type RoutedSection = (u32, Section);

fn unreadable(error: SectionError) -> Failure {
    Failure::error(error.to_string())
}
