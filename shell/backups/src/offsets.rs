//! Moves a group's offsets back to the records that a backup has.
//!
//! Shard 0 has the offsets of a spread stream. Without a majority, the copy of another shard can be older, or missing.
//! A group would then skip the new records that get the lost offsets.
//!
//! A node applies the rule at the end of a restore. The command line has read the whole backup, and applies the rule
//! before it sends the offsets, since a node up to release 0.4.0 does not.

use std::collections::{BTreeMap, BTreeSet};

use backup::{
    KeyspaceContent, Kind, Section, SectionBuilder,
    stream_records::{OffsetRecord, PartitionRecord, StreamRecord},
};
use gateway::unexpected;
use serde::{Deserialize, Serialize};
use serde_json::Value;
use stream::{
    Answer, Change, ChangeResult, Commit, CommittedOffset, GroupOffset, Partition, Query, shard_of,
};
use types::{Problem, limits::SHARDS_MAX};

use crate::{
    restore::{Target, look_up_all},
    state::streams::{change, groups_of, query, streams_of},
};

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
                    if is_spread(&record.contract) {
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
                    moves.push(moved(&record.group, &record.stream, record.partition, next, end));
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
        let is_local =
            |shard: u32| keyspace.shards.iter().any(|copy| copy.shard == shard && copy.local.is_some());
        if shard == 0 || is_current(shard, is_local) && self.copied.contains(&(shard, id)) {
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

/// Whether a stream's contract in a backup says that it is spread. The contract may have fields of a later release.
pub fn is_spread(contract: &str) -> bool {
    serde_json::from_str::<Value>(contract).is_ok_and(|contract| contract["hints"][stream::SPREAD] == "true")
}

/// Whether a shard's copy of a stream has all records below the offsets of shard 0, which a backup reads first.
fn is_current(shard: u32, is_local: impl Fn(u32) -> bool) -> bool {
    !is_local(0) && !is_local(shard)
}

fn moved(group: &str, stream: &str, partition: u32, next: u64, end: u64) -> String {
    format!(
        "group {group:?} was moved back from offset {next} to {end} in partition {partition} of stream {stream}, since \
         the backup lacks the records between them"
    )
}

/// The partitions of a restored stream outside shard 0, before clients could append to them.
#[derive(Clone, Default, PartialEq, Serialize, Deserialize)]
pub(crate) struct RestoredEnds {
    /// A bit for each shard with a current copy.
    current: u64,
    /// The ends above 0 in the other shards, by partition.
    ends: BTreeMap<u32, u64>,
}

const _: () = assert!(SHARDS_MAX <= u64::BITS);

/// Notes the ends of the streams that shard 0 still hides, and returns all noted ends. The other shards have finished.
pub(crate) async fn note_ends(
    target: &Target<'_>,
    shards: u32,
) -> Result<BTreeMap<u64, RestoredEnds>, Problem> {
    let Answer::Copies(all) = query(target, 0, Query::Copies { with_starts: false }).await? else {
        return Err(unexpected());
    };
    let mut hidden: BTreeMap<_, _> =
        all.streams.into_iter().map(|(id, _)| (id, RestoredEnds::default())).collect();
    for visible in streams_of(target, 0).await? {
        hidden.remove(&visible.id);
    }
    let notes = target.notes().await?;
    if hidden.is_empty() {
        return Ok(notes.ends);
    }
    let mut lookups = Vec::new();
    for shard in 1..shards {
        for copy in streams_of(target, shard).await? {
            let Some(restored) = hidden.get_mut(&copy.id) else { continue };
            if is_current(shard, |shard| notes.local_copies.contains_key(&shard)) {
                restored.current |= 1 << shard;
            } else if (0..copy.contract.partitions).any(|partition| copy.shard_of(partition, shards) == shard)
            {
                lookups.push(ends_in(target, shard, copy.id, copy.name));
            }
        }
    }
    for (id, ends) in look_up_all(lookups).await? {
        hidden.entry(id).or_default().ends.extend(ends);
    }
    Ok(target.note(|notes| notes.ends.extend(hidden.clone())).await?.ends)
}

/// A stream's ID, with the ends above 0 of its partitions in a shard.
async fn ends_in(
    target: &Target<'_>,
    shard: u32,
    id: u64,
    stream: String,
) -> Result<(u64, Vec<(u32, u64)>), Problem> {
    let Answer::Stream { partitions, .. } = query(target, shard, Query::Stream { stream }).await? else {
        return Err(unexpected());
    };
    Ok((id, (0..).zip(partitions.iter().map(|it| it.end)).filter(|(_, end)| *end > 0).collect()))
}

/// Moves the offsets back to the noted ends, and returns a sentence for each. Shard 0 has finished, since no query
/// shows the offsets of a hidden stream.
pub(crate) async fn move_back(
    target: &Target<'_>,
    shards: u32,
    noted: &BTreeMap<u64, RestoredEnds>,
) -> Result<Vec<String>, Problem> {
    let mut doubtful = BTreeMap::new();
    for stream in streams_of(target, 0).await? {
        let Some(RestoredEnds { current, ends }) = noted.get(&stream.id) else { continue };
        for partition in 0..stream.contract.partitions {
            let shard = stream.shard_of(partition, shards);
            if shard > 0 && current & (1 << shard) == 0 {
                doubtful.insert(
                    Partition::new(&stream.name, partition),
                    ends.get(&partition).copied().unwrap_or(0),
                );
            }
        }
    }
    if doubtful.is_empty() {
        return Ok(Vec::new());
    }
    let groups = groups_of(target).await?;
    let moving: Vec<_> = groups.iter().map(|group| move_group(target, group, &doubtful)).collect();
    Ok(look_up_all(moving).await?.concat())
}

async fn move_group(
    target: &Target<'_>,
    group: &str,
    ends: &BTreeMap<Partition, u64>,
) -> Result<Vec<String>, Problem> {
    let (mut moves, mut after) = (Vec::new(), None);
    loop {
        let page = query(target, 0, Query::Offsets { group: group.to_owned(), after }).await?;
        let Answer::Offsets { offsets: found, next } = page else { return Err(unexpected()) };
        let mut offsets = Vec::new();
        for GroupOffset { at, committed, .. } in found {
            if let (Some(offset), Some(&end)) = (committed, ends.get(&at))
                && offset.next > end
            {
                moves.push(moved(group, &at.stream, at.partition, offset.next, end));
                offsets.push(Commit { at, offset: CommittedOffset { next: end, ..offset } });
            }
        }
        if !offsets.is_empty() {
            let commit = Change::Commit { group: group.to_owned(), offsets, reset: true };
            let ChangeResult::Each(results) = change(target, commit).await?? else {
                return Err(unexpected());
            };
            results.into_iter().collect::<Result<(), _>>()?;
        }
        after = next;
        if after.is_none() {
            return Ok(moves);
        }
    }
}
