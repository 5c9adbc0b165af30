//! The streams' part of the recovery from a lost majority: offsets and IDs jump, so that those which only the lost
//! nodes knew are never assigned again.
//!
//! Offsets jump before the entries that may be those of a deposed leader, so their records follow the gap. IDs jump
//! after these entries, because one entry names the IDs that another has assigned.

use std::collections::BTreeMap;

use bytes::Bytes;
use storage::{ReadRows, STATE_FILE, StoreError};
use types::{GroupId, Now};

use super::{
    Machine, Step, Writes,
    rows::Rows,
    schema::{Gap, Log, Place, ProducerRow, ShardRow, key},
    split,
};
use crate::{GroupSummary, Producer, Stream, batch};

/// First byte of the membership of a Kafka group that a recovery or a restore has emptied. The group's generation
/// follows, in 4 bytes, little-endian.
pub const EMPTIED_MEMBERSHIP: u8 = 3;
/// Ratio of the jump of offsets to the jump of generations, which have only 31 bits.
const OFFSETS_PER_GENERATION: u64 = 10_000;

pub(super) fn emptied_membership(generation: i32) -> Bytes {
    [&[EMPTIED_MEMBERSHIP][..], &generation.to_le_bytes()].concat().into()
}

/// The offsets that a recovery skips in a keyspace's partitions.
#[derive(Debug)]
pub struct Gaps {
    /// Distance by which offsets and IDs jump. A marker takes one of the offsets.
    by: u64,
    /// The number that they reach at least.
    floor: u64,
    /// The last ID that was assigned before the first gap.
    last_id: u64,
    /// First offset of each partition's gap; the highest number for a partition of another shard.
    starts: BTreeMap<Place, u64>,
}

impl Gaps {
    /// Begins a jump by at least 1, from a state that is known to be committed.
    ///
    /// # Errors
    /// If the rows cannot be read.
    pub fn new(rows: &dyn ReadRows, group: GroupId, by: u64, floor: u64) -> Result<Gaps, StoreError> {
        let last_id = Rows::new(rows, group).get(&key::head())?.map_or(0, |head| head.last_id);
        Ok(Gaps { by, floor, last_id, starts: BTreeMap::new() })
    }

    /// An offset or an ID after the jump.
    fn jumped(&self, number: u64) -> u64 {
        number.saturating_add(self.by).max(self.floor)
    }

    /// The end of the gap that begins at `start`.
    fn end_of(&self, start: u64) -> u64 {
        self.jumped(start) - 1
    }

    /// Moves the end of each partition ahead that has no gap yet.
    ///
    /// # Errors
    /// If the rows cannot be read.
    pub fn open(&mut self, rows: &dyn ReadRows, group: GroupId) -> Result<Writes, StoreError> {
        let mut rows = Rows::new(rows, group);
        for (_, stream) in rows.take(key::stream("").onwards(0), usize::MAX)? {
            for place in (0..stream.contract.partitions).map(|partition| (stream.id, partition)) {
                if self.starts.contains_key(&place) {
                    continue;
                }
                if split(rows.owns(&stream, place.1))? == Ok(false) {
                    self.starts.insert(place, u64::MAX);
                    continue;
                }
                let mut log = split(rows.log(place))?.map_err(|refusal| unrecoverable(group, &refusal))?;
                self.starts.insert(place, log.end);
                rows.put(key::open_gap(place), &Gap { start: log.end, end: self.end_of(log.end), marker: 0 });
                log.end = self.end_of(log.end);
                rows.put(key::log(place), &log);
            }
        }
        Ok(Writes { rows: rows.into_staged(), ..Writes::default() })
    }
}

/// How far a shard's partition has come.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct PartitionEnd {
    /// ID of the stream.
    pub stream: u64,
    /// Number of the partition.
    pub partition: u32,
    /// The next offset.
    pub end: u64,
    /// Producer and first offset of each open transaction, with its number if another shard decides it.
    pub open: Vec<(i64, u64, Option<u64>)>,
}

/// The ends of all partitions of a shard that have had a change.
///
/// # Errors
/// If the rows cannot be read.
pub fn partition_ends(rows: &dyn ReadRows, group: GroupId) -> Result<Vec<PartitionEnd>, StoreError> {
    let (rows, mut ends) = (Rows::new(rows, group), Vec::new());
    for (_, Log { place: (stream, partition), end, open, .. }) in
        rows.take(key::log((0, 0)).onwards(0), usize::MAX)?
    {
        let with_number = |(producer, offset)| {
            let permit = rows.get(&key::guest(producer))?.and_then(|guest| guest.open);
            Ok((producer, offset, permit.map(|permit| permit.transaction)))
        };
        let open = open.into_iter().map(with_number).collect::<Result<_, StoreError>>()?;
        ends.push(PartitionEnd { stream, partition, end, open });
    }
    Ok(ends)
}

/// The names of a shard's streams, by ID.
///
/// # Errors
/// If the rows cannot be read.
pub fn stream_names(rows: &dyn ReadRows, group: GroupId) -> Result<BTreeMap<u64, String>, StoreError> {
    let streams = Rows::new(rows, group).take(key::stream("").onwards(0), usize::MAX)?.into_iter();
    Ok(streams.map(|(_, stream)| (stream.id, stream.name)).collect())
}

fn unrecoverable(group: GroupId, refusal: &crate::Refusal) -> StoreError {
    StoreError::Corrupt {
        file: STATE_FILE.to_owned(),
        reason: format!("the streams of group {group} cannot be recovered: {refusal}"),
    }
}

impl<'a> Machine<'a> {
    /// Completes a jump once all gaps are open. IDs, versions and generations move ahead. Open transactions
    /// are aborted, and producers lose their transactional IDs, because their last epochs may be lost.
    ///
    /// # Errors
    /// If the rows cannot be read, or contradict each other.
    pub fn recover(
        rows: &'a dyn ReadRows,
        group: GroupId,
        term: u64,
        wall_ms: u64,
        ids_from: u64,
        gaps: &Gaps,
    ) -> Result<Writes, StoreError> {
        let mut machine = Machine::begin_stopped(rows, group, term, wall_ms)?.with_ids_from(ids_from);
        split(machine.jump(gaps))?.map_err(|refusal| unrecoverable(group, &refusal))?;
        Ok(machine.finish())
    }

    /// Begins a change that repeats the last reading of the clock, so that no time passes.
    fn begin_stopped(
        rows: &'a dyn ReadRows,
        group: GroupId,
        term: u64,
        wall_ms: u64,
    ) -> Result<Machine<'a>, StoreError> {
        let mono_ms = Rows::new(rows, group).get(&key::head())?.map_or(0, |head| head.mono_ms);
        Machine::begin(rows, group, term, Now { mono_ms, wall_ms })
    }

    fn jump(&mut self, gaps: &Gaps) -> Step {
        self.head.last_id = gaps.jumped(self.head.last_id);
        self.head.version += gaps.by;
        if self.rows.shard() > 0 {
            let shard = self.rows.shard_row()?;
            self.rows.put(key::shard(), &ShardRow { skipped: gaps.jumped(shard.skipped), ..shard });
            self.strand_guests()?;
        }
        self.renumber_progress(gaps)?;
        self.renumber_jobs()?;
        self.forget_distant_unique_jobs()?;
        // Only one of two shards may have kept the note of a full queue. The compactor's next pass writes it again.
        self.purge(key::full((0, 0)).onwards(0))?;
        for (open, _) in self.rows.take(key::open_gap((0, 0)).onwards(1), usize::MAX)? {
            self.rows.delete(open);
        }
        self.empty_groups(gaps.by)?;
        let marker = self.gap_marker();
        for (key, mut stream) in self.rows.take(key::stream("").onwards(0), usize::MAX)? {
            // Other shards get the new version from shard 0.
            stream.version += if self.rows.shard() == 0 { gaps.by } else { 0 };
            self.rows.put(key, &stream);
            for partition in 0..stream.contract.partitions {
                if !self.rows.owns(&stream, partition)? {
                    continue;
                }
                let mut log = self.rows.log((stream.id, partition))?;
                if let Some(&start) = gaps.starts.get(&log.place) {
                    self.rows.put(
                        key::gap(log.place, log.end),
                        &Gap { start, end: gaps.end_of(start), marker: log.end },
                    );
                }
                self.close_segment(&mut log);
                self.review_in(&mut log, 0);
                self.append_batch(&stream.contract, &mut log, marker.clone())?;
            }
        }
        // The markers of the aborted transactions follow the gap, where no offset was assigned before.
        for (_, mut row) in self.rows.take(key::producer(0).onwards(0), usize::MAX)? {
            self.finish_transaction(&mut row, false, true)?;
            if has_bug!(RecoveryForgetsSequences) {
                self.forget_producer(row.producer.id)?;
            } else {
                self.keep_for_retries(&row);
            }
            let shard = self.rows.shard_row()?;
            if shard.shards > 1 {
                self.rows.put(
                    key::shard(),
                    &ShardRow { forgotten: shard.forgotten.max(row.producer.id), ..shard },
                );
            }
        }
        Ok(())
    }

    /// Keeps a producer's sequence numbers, and its last end.
    fn keep_for_retries(&mut self, row: &ProducerRow) {
        if let Some(name) = &row.transactional_id {
            self.rows.delete(key::transactional(name));
        }
        self.save_producer(&mut ProducerRow {
            producer: row.producer,
            ended: row.ended,
            ..ProducerRow::new(row.producer.id, true)
        });
    }

    /// Gives a gap to the partitions from `first` on, which this shard lost wholly in a recovery. Shard 0 may still have
    /// offsets of groups in them.
    pub(super) fn reopen_lost(&mut self, stream: &Stream, first: u32) -> Step {
        let Some(end) = self.rows.shard_row()?.skipped.checked_sub(1) else { return Ok(()) };
        for place in (first..stream.contract.partitions).map(|partition| (stream.id, partition)) {
            if self.rows.owns(stream, place.1)? && self.rows.get(&key::log(place))?.is_none() {
                let marker = self.gap_marker();
                self.append_batch(&stream.contract, &mut Log { place, end, ..Log::default() }, marker)?;
            }
        }
        Ok(())
    }

    /// Readers move only past batches, so a marker ends each gap. Its producer has no records.
    pub(super) fn gap_marker(&mut self) -> Vec<u8> {
        batch::marker(Producer { id: self.next_producer_id(), epoch: 0 }, true, self.wall_ms)
    }

    /// Fences the claims that were made after the gaps opened. Offsets that were committed since then follow their
    /// records across the gap.
    fn renumber_progress(&mut self, gaps: &Gaps) -> Step {
        for (_, mut progress) in self.rows.take(key::progress(0, (0, 0)).onwards(0), usize::MAX)? {
            let Some(start) = gaps.starts.get(&progress.place) else { continue };
            // A range may end in the gap of another shard. The next delivery would end there too, and never commit.
            if *start == u64::MAX && !progress.deliveries.is_empty() {
                progress.deliveries.clear();
            } else if progress.stamp <= gaps.last_id {
                continue;
            }
            if progress.claim.is_some_and(|(token, _)| token > gaps.last_id) {
                self.void_claim(&mut progress);
            }
            let end = self.rows.log(progress.place)?.end;
            if let Some(committed) = &mut progress.committed {
                let moved = gaps.end_of(*start).saturating_add(committed.next.saturating_sub(*start));
                if committed.next > *start && moved <= end {
                    committed.next = moved;
                }
            }
            self.save_progress(progress);
        }
        Ok(())
    }

    /// Removes the members of all Kafka groups, and moves their generations ahead.
    fn empty_groups(&mut self, by: u64) -> Step {
        let by = i32::try_from(by / OFFSETS_PER_GENERATION).unwrap_or(i32::MAX);
        for (_, group) in self.rows.take(key::group("").onwards(0), usize::MAX)? {
            if !group.summary.kind.is_empty() {
                let generation = group.summary.generation.saturating_add(by);
                let summary = GroupSummary { generation, members: 0, ..group.summary };
                self.store_group(&group.name, summary, &emptied_membership(generation))?;
            }
        }
        Ok(())
    }
}
