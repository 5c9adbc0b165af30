//! Moves a group's offsets back to the records that a backup has.
//!
//! Shard 0 has the offsets of a spread stream. Without a majority, the copy of another shard can be older, or missing.
//! A group would then skip the new records that get the lost offsets.

use std::collections::{BTreeMap, BTreeSet};

use backup::{
    KeyspaceContent, Kind, Section, SectionBuilder,
    stream_records::{OffsetRecord, PartitionRecord, StreamRecord},
};
use stream::{Contract, shard_of};

/// The ends of the partitions of a keyspace's spread streams.
#[derive(Default)]
pub struct PartitionEnds {
    /// The ID of each spread stream of shard 0, by its name.
    ids: BTreeMap<String, u64>,
    /// The other shards, each with the IDs of its streams. A shard may have an earlier or later stream of a name.
    copied: BTreeSet<(u32, u64)>,
    /// By the stream's ID and the partition's number.
    ends: BTreeMap<(u64, u32), u64>,
}

impl PartitionEnds {
    /// Adds a section of the keyspace's last shard so far.
    pub fn add(&mut self, section: &Section, keyspace: &KeyspaceContent) {
        let Some(last) = keyspace.shards.last() else { return };
        match (section.kind(), last.shard) {
            (Kind::Streams, 0) => {
                for record in section.records::<StreamRecord>().flatten() {
                    let contract = serde_json::from_str::<Contract>(&record.contract);
                    if contract.is_ok_and(|contract| contract.spread() == Some(true)) {
                        self.ids.insert(record.name, record.id);
                    }
                }
            }
            (Kind::Streams, _) => {
                self.copied.extend(
                    section.records::<StreamRecord>().flatten().map(|record| (last.shard, record.id)),
                );
            }
            (Kind::Partitions, _) => {
                // A shard lists the partitions of other shards as empty.
                for record in section.records::<PartitionRecord>().flatten().filter(|record| record.end > 0) {
                    if let Some(&id) = self.ids.get(&record.stream)
                        && self.copied.contains(&(last.shard, id))
                    {
                        self.ends.insert((id, record.partition), record.end);
                    }
                }
            }
            _ => {}
        }
    }

    /// The sections to restore for a section of offsets, and a sentence for each committed offset that moves.
    pub fn clamp(&self, section: &Section, keyspace: &KeyspaceContent) -> (Vec<Section>, Vec<String>) {
        let (mut filling, mut sections, mut moves) =
            (SectionBuilder::new(Kind::Offsets), Vec::new(), Vec::new());
        for mut record in section.records::<OffsetRecord>().flatten() {
            if let Some(end) = self.doubtful_end(&record, keyspace) {
                if let Some(next) = record.next.filter(|next| *next > end) {
                    moves.push(format!(
                        "group {:?} was moved back from offset {next} to {end} in partition {} of stream {}, since \
                         the backup lacks the records between them",
                        record.group, record.partition, record.stream
                    ));
                }
                cut_off(&mut record, end);
            }
            sections.extend(filling.push(&record));
        }
        sections.extend(filling.finish());
        (sections, moves)
    }

    /// The end of an offset's partition, if its copy may be older than the offset. Other offsets stay, since Kafka's
    /// tools commit beyond the end on purpose.
    fn doubtful_end(&self, record: &OffsetRecord, keyspace: &KeyspaceContent) -> Option<u64> {
        let id = *self.ids.get(&record.stream).filter(|_| keyspace.contract.shards > 1)?;
        let shard = shard_of(id, record.partition, keyspace.contract.shards);
        let had_majority =
            |shard: u32| keyspace.shards.iter().any(|copy| copy.shard == shard && copy.local.is_none());
        if shard == 0 || had_majority(0) && had_majority(shard) && self.copied.contains(&(shard, id)) {
            return None;
        }
        Some(self.ends.get(&(id, record.partition)).copied().unwrap_or(0))
    }
}

/// Removes the progress beyond `end`, so that new records count as neither committed nor delivered.
fn cut_off(record: &mut OffsetRecord, end: u64) {
    record.next = record.next.map(|next| next.min(end));
    record.claimed_until = record.claimed_until.map(|until| until.min(end));
    // The ends descend, so the last range that reaches `end` has the count of the records just below it.
    let reaching = record.deliveries.partition_point(|count| count.end >= end);
    record.deliveries.drain(..reaching.saturating_sub(1));
    if let Some(furthest) = record.deliveries.first_mut() {
        furthest.end = furthest.end.min(end);
    }
    let next = record.next.unwrap_or(0);
    record.deliveries.retain(|count| count.end > next);
}
