//! The way of streams into other shards. Each partition moves whole, and groups, named records, schedules and
//! transactional IDs stay in shard 0.
//!
//! Shard 0 decides which streams and partitions exist. Another shard can have more, if it was read later.

use std::collections::BTreeMap;

use backup::stream_records::{
    AbortedRecord, DelayedRecord, PartitionRecord, ProducerRecord, Segment, SequenceRecord, StreamCounters,
    StreamRecord,
};
use backup::{Kind, Section};
use stream::Stream;

use super::{ReshardError, SectionSorter};

/// The streams of all old shards, without their records.
#[derive(Debug, Default)]
pub(super) struct StreamMoves {
    /// The number of shards over which streams spread.
    pub shards: u32,
    /// The counters of shard 0; `None` if it has never had streams.
    counters: Option<StreamCounters>,
    /// The latest clock of any shard, which no age exceeds.
    clock_ms: u64,
    /// The highest ID of any shard, so that no new shard assigns the ID of a delayed record again.
    last_id: u64,
    /// The streams of shard 0, by ID.
    streams: BTreeMap<u64, Stream>,
    /// The ID of each stream in each old shard.
    ids: BTreeMap<u32, BTreeMap<String, u64>>,
    /// The partitions with records, by the ID of their stream.
    partitions: BTreeMap<(u64, u32), PartitionRecord>,
    /// The producers of shard 0, without their sequence numbers. No other shard has a higher epoch.
    producers: BTreeMap<i64, ProducerRecord>,
}

impl StreamMoves {
    pub fn new(shards: u32) -> StreamMoves {
        StreamMoves { shards, ..StreamMoves::default() }
    }

    pub fn add(&mut self, shard: u32, section: &Section) -> Result<(), ReshardError> {
        match section.kind() {
            Kind::StreamCounters => {
                let counters: StreamCounters = section.record()?;
                self.clock_ms = self.clock_ms.max(counters.clock_ms);
                self.last_id = self.last_id.max(counters.last_id);
                if shard == 0 {
                    self.counters = Some(counters);
                }
            }
            Kind::Streams => {
                for record in section.records::<StreamRecord>().flatten() {
                    self.ids.entry(shard).or_default().insert(record.name.clone(), record.id);
                    if shard == 0 {
                        let stream =
                            Stream::of_record(record).and_then(|it| it.contract.validate().map(|()| it));
                        let stream =
                            stream.map_err(|refusal| ReshardError::Inconsistent(refusal.to_string()))?;
                        self.streams.insert(stream.id, stream);
                    }
                }
            }
            Kind::Partitions => {
                // A shard lists the partitions of other shards as empty.
                for record in section.records::<PartitionRecord>().flatten().filter(|record| record.end > 0) {
                    if let Some(id) = self.id_in(shard, &record.stream) {
                        self.partitions.insert((id, record.partition), record);
                    }
                }
            }
            Kind::Producers if shard == 0 => {
                for record in section.records::<ProducerRecord>().flatten() {
                    self.producers.insert(record.id, ProducerRecord { sequences: Vec::new(), ..record });
                }
            }
            _ => {}
        }
        Ok(())
    }

    fn id_in(&self, shard: u32, name: &str) -> Option<u64> {
        self.ids.get(&shard)?.get(name).copied()
    }

    /// The streams with their new contracts. A stream spreads unless it has `spread = false`.
    fn spread(&self) -> BTreeMap<u64, Stream> {
        let mut streams = self.streams.clone();
        for stream in streams.values_mut().filter(|it| self.shards > 1 && it.contract.spread().is_none()) {
            stream.contract.set_spread(true);
        }
        streams
    }

    /// Gives each new shard its streams and their partitions. Shard 0 is first, since it assigns the IDs.
    pub fn begin(&self, out: &mut SectionSorter) {
        let Some(counters) = self.counters.clone() else { return };
        let counters = StreamCounters { clock_ms: self.clock_ms, last_id: self.last_id, ..counters };
        let all = self.spread();
        for shard in 0..self.shards {
            let streams = Vec::from_iter(all.values().filter(|it| shard == 0 || it.is_spread(self.shards)));
            if shard > 0 && streams.is_empty() {
                return;
            }
            out.complete.push((shard, Section::of(Kind::StreamCounters, &counters)));
            for stream in &streams {
                out.push(shard, Kind::Streams, &stream.record());
            }
            out.flush();
            for stream in streams {
                for partition in 0..stream.contract.partitions {
                    let empty = PartitionRecord {
                        stream: stream.name.clone(),
                        partition,
                        ..PartitionRecord::default()
                    };
                    let is_own = stream.shard_of(partition, self.shards) == shard;
                    let own = self.partitions.get(&(stream.id, partition)).filter(|_| is_own);
                    out.push(shard, Kind::Partitions, own.unwrap_or(&empty));
                }
            }
            out.flush();
        }
    }
}

/// One pass over the sections of streams.
#[derive(Debug)]
pub(super) struct StreamRouter<'a> {
    moves: &'a StreamMoves,
    streams: BTreeMap<u64, Stream>,
    /// The old shard that is being read.
    pub shard: u32,
    /// The new shard of the segment whose batches follow.
    segment: Option<u32>,
    /// Number of the delayed records so far. The old shards' own numbers may collide.
    delayed: u64,
}

impl<'a> StreamRouter<'a> {
    pub fn new(moves: &'a StreamMoves) -> StreamRouter<'a> {
        StreamRouter { moves, streams: moves.spread(), shard: 0, segment: None, delayed: 0 }
    }

    pub fn add(&mut self, section: &Section, out: &mut SectionSorter) -> Result<(), ReshardError> {
        match section.kind() {
            _ if self.moves.counters.is_none() => {}
            kind @ (Kind::Segment | Kind::Batches) => {
                if kind == Kind::Segment {
                    let segment: Segment = section.record()?;
                    self.segment = self.destination(&segment.stream, segment.partition);
                }
                out.complete.extend(self.segment.map(|shard| (shard, section.clone())));
            }
            Kind::Aborted => {
                for record in section.records::<AbortedRecord>().flatten() {
                    if let Some(shard) = self.destination(&record.stream, record.partition) {
                        out.push(shard, Kind::Aborted, &record);
                    }
                }
            }
            Kind::Delayed => {
                for record in section.records::<DelayedRecord>().flatten() {
                    if let Some(shard) = self.destination(&record.stream, record.partition) {
                        self.delayed += 1;
                        out.push(shard, Kind::Delayed, &DelayedRecord { number: self.delayed, ..record });
                    }
                }
            }
            Kind::Producers => section.records().flatten().for_each(|record| self.add_producer(record, out)),
            Kind::Named | Kind::Groups | Kind::Offsets => out.complete.push((0, section.clone())),
            _ => {}
        }
        Ok(())
    }

    fn add_producer(&self, record: ProducerRecord, out: &mut SectionSorter) {
        let ProducerRecord { id, epoch, sequences, .. } = record;
        let mut by_shard =
            BTreeMap::<u32, Vec<SequenceRecord>>::from_iter((self.shard == 0).then(Default::default));
        for sequence in sequences {
            if let Some(shard) = self.destination(&sequence.stream, sequence.partition) {
                by_shard.entry(shard).or_default().push(sequence);
            }
        }
        let known = self.moves.producers.get(&id);
        let epoch = known.map_or(epoch, |known| known.epoch);
        let plain = ProducerRecord { id, epoch, has_returned: true, ..ProducerRecord::default() };
        for (shard, sequences) in by_shard {
            let identity = known.filter(|_| shard == 0).unwrap_or(&plain);
            out.push(shard, Kind::Producers, &ProducerRecord { sequences, ..identity.clone() });
        }
    }

    /// The new shard of a partition of the current shard; `None` if shard 0 lacks the partition.
    fn destination(&self, name: &str, partition: u32) -> Option<u32> {
        let stream = self.streams.get(&self.moves.id_in(self.shard, name)?)?;
        (partition < stream.contract.partitions).then(|| stream.shard_of(partition, self.moves.shards))
    }
}
