//! Finds spread streams that a backup has only in part, since its shards are read at different times.

use std::collections::{BTreeMap, BTreeSet};

use backup::{Contents, Kind, Section, stream_records::StreamRecord};
use backups::offsets::is_spread;
use serde_json::Value;
use stream::shard_of;

/// The spread streams of the keyspace that is being written.
#[derive(Default)]
pub struct SpreadStreams {
    /// The name and the number of partitions of each stream that shard 0 lists, by its ID.
    listed: BTreeMap<u64, (String, u32)>,
    /// The IDs in the last of the other shards.
    copied: BTreeSet<u64>,
}

impl SpreadStreams {
    /// Adds a section that the totals have accepted.
    pub fn add(&mut self, section: &Section, contents: &Contents) {
        let Some(last) = contents.keyspaces.last().and_then(|keyspace| keyspace.shards.last()) else {
            return;
        };
        match (section.kind(), last.shard) {
            (Kind::Shard, 0) => self.listed.clear(),
            (Kind::Shard, _) => self.copied.clear(),
            (Kind::Streams, 0) => {
                for record in section.records::<StreamRecord>().flatten() {
                    if let Ok(contract) = serde_json::from_str::<Value>(&record.contract)
                        && let Some(partitions) = contract["partitions"].as_u64()
                        && is_spread(&record.contract)
                    {
                        self.listed.insert(record.id, (record.name, partitions as u32));
                    }
                }
            }
            (Kind::Streams, _) => {
                self.copied.extend(section.records::<StreamRecord>().flatten().map(|record| record.id));
            }
            _ => {}
        }
    }

    /// The name of a stream whose partitions the last shard lacks.
    pub fn missing(&self, contents: &Contents) -> Option<String> {
        let keyspace = contents.keyspaces.last()?;
        let (first, last) = (keyspace.shards.first()?, keyspace.shards.last()?);
        if first.shard > 0 {
            return None;
        }
        // Without a majority, the shards may never agree, and the backup already says that it may lack writes.
        if last.shard == 0 || first.local.is_some() || last.local.is_some() {
            return None;
        }
        self.listed.iter().find_map(|(id, (name, partitions))| {
            let is_here = |partition: u32| shard_of(*id, partition, keyspace.contract.shards) == last.shard;
            (!self.copied.contains(id) && (0..*partitions).any(is_here)).then(|| name.clone())
        })
    }
}
