//! Checks the sections of a shard's streams.

use std::collections::BTreeSet;

use prost::Message;

use super::{
    AbortedRecord, DIGEST_BYTES, DelayedRecord, GroupRecord, OffsetRecord, PartitionRecord, ProducerRecord,
    Segment, SegmentBlock, StreamCounters, StreamRecord,
};
use crate::{Kind, Section};

/// Totals of a shard's streams.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct StreamCounts {
    /// Number of streams.
    pub streams: u64,
    /// Number of partitions.
    pub partitions: u64,
    /// Number of segments.
    pub segments: u64,
    /// Offsets from the start to the end of all partitions: records, markers and gaps.
    pub offsets: u64,
    /// Size of all batches, also of segments that are left out.
    pub bytes: u64,
    /// Number of consumer groups.
    pub groups: u64,
    /// Number of producers.
    pub producers: u64,
    /// Number of delayed records.
    pub delayed: u64,
    /// Number of open transactions, which a restore aborts.
    pub open_transactions: u64,
}

/// The order of the kinds. Segments and their batches alternate.
const ORDER: [&[Kind]; 10] = [
    &[Kind::StreamCounters],
    &[Kind::Streams],
    &[Kind::Partitions],
    &[Kind::Segment, Kind::Batches],
    &[Kind::Aborted],
    &[Kind::Delayed],
    &[Kind::Named],
    &[Kind::Producers],
    &[Kind::Groups],
    &[Kind::Offsets],
];

/// Checks that the sections of a shard's streams are in order and complete, and adds up their totals.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct StreamCheck {
    allows_left_out: bool,
    counts: StreamCounts,
    names: BTreeSet<String>,
    /// Index of the last section's kind in [`ORDER`].
    stage: Option<usize>,
    /// Number of segments that the partitions have announced.
    announced_segments: u64,
    /// The segment whose blocks follow, and the size of its blocks so far.
    segment: Option<(Segment, u64)>,
    last_producer: Option<i64>,
}

impl StreamCheck {
    /// With `allows_left_out`, a segment that is marked as left out has no blocks. Otherwise every segment needs them.
    pub fn new(allows_left_out: bool) -> StreamCheck {
        StreamCheck { allows_left_out, ..StreamCheck::default() }
    }

    /// Names of the streams so far.
    pub fn names(&self) -> &BTreeSet<String> {
        &self.names
    }

    /// Adds the next section.
    ///
    /// # Errors
    /// If the section is out of order, or its records are invalid.
    pub fn add(&mut self, section: &Section) -> Result<(), String> {
        let kind = section.kind();
        let stage = ORDER.iter().position(|kinds| kinds.contains(&kind));
        if stage.is_none() || stage < self.stage || self.stage.is_none() != (kind == Kind::StreamCounters) {
            return Err(format!("a section of the kind {kind:?} is out of order"));
        }
        self.stage = stage;
        if kind != Kind::Batches {
            self.check_segment()?;
            self.segment = None;
        }
        match kind {
            Kind::StreamCounters => section.record::<StreamCounters>().map(drop).map_err(said),
            Kind::Streams => each(section, |StreamRecord { name, .. }| {
                self.counts.streams += 1;
                let twice = format!("the stream {name:?} occurs twice");
                if self.names.insert(name) { Ok(()) } else { Err(twice) }
            }),
            Kind::Partitions => each(section, |log: PartitionRecord| {
                self.counts.partitions += 1;
                let gaps = log.gaps.iter().filter(|gap| gap.marker >= log.start);
                // The marker of a gap takes an offset too.
                let offsets = gaps.fold(log.end.saturating_sub(log.start), |offsets, gap| {
                    offsets.saturating_sub(gap.end.saturating_sub(gap.start.max(log.start))).saturating_sub(1)
                });
                self.counts.offsets = self.counts.offsets.saturating_add(offsets);
                self.announced_segments = self.announced_segments.saturating_add(log.segments);
                self.check_name(&log.stream)
            }),
            Kind::Segment => self.add_segment(section.record().map_err(said)?),
            Kind::Batches => each(section, |block: SegmentBlock| self.add_block(&block)),
            Kind::Aborted => each(section, |aborted: AbortedRecord| self.check_name(&aborted.stream)),
            Kind::Delayed | Kind::Named => each(section, |delayed: DelayedRecord| {
                self.counts.delayed += u64::from(delayed.schedule.is_none() && delayed.job_offset.is_none());
                self.check_name(&delayed.stream)
            }),
            Kind::Producers => each(section, |producer: ProducerRecord| {
                if self.last_producer.replace(producer.id) != Some(producer.id) {
                    self.counts.producers += 1;
                    self.counts.open_transactions += u64::from(producer.is_open);
                }
                producer.sequences.iter().try_for_each(|sequence| self.check_name(&sequence.stream))
            }),
            Kind::Groups => each(section, |group: GroupRecord| {
                self.counts.groups += 1;
                group.streams.iter().try_for_each(|used| self.check_name(&used.stream))
            }),
            _ => each(section, |offset: OffsetRecord| self.check_name(&offset.stream)),
        }
    }

    /// The totals at the end of the shard.
    ///
    /// # Errors
    /// If segments or batches are missing.
    pub fn finish(&self) -> Result<StreamCounts, String> {
        self.check_segment()?;
        let (found, announced) = (self.counts.segments, self.announced_segments);
        if found != announced {
            return Err(format!("the shard has {found} segments, and its partitions record {announced}"));
        }
        Ok(self.counts)
    }

    fn check_name(&self, stream: &str) -> Result<(), String> {
        if self.names.contains(stream) { Ok(()) } else { Err(format!("the stream {stream:?} is missing")) }
    }

    fn add_segment(&mut self, segment: Segment) -> Result<(), String> {
        self.check_name(&segment.stream)?;
        if segment.digest.len() != DIGEST_BYTES {
            return Err(format!("the digest of a segment has {} bytes", segment.digest.len()));
        }
        self.counts.segments += 1;
        self.counts.bytes = self.counts.bytes.saturating_add(segment.bytes);
        self.segment = (!(segment.is_left_out && self.allows_left_out)).then_some((segment, 0));
        Ok(())
    }

    fn add_block(&mut self, block: &SegmentBlock) -> Result<(), String> {
        match &mut self.segment {
            Some((segment, bytes))
                if (&segment.stream, segment.partition, segment.end, *bytes)
                    == (&block.stream, block.partition, block.segment_end, block.position) =>
            {
                *bytes += block.batches.len() as u64;
                Ok(())
            }
            _ => Err(format!("batches of the stream {:?} do not continue their segment", block.stream)),
        }
    }

    fn check_segment(&self) -> Result<(), String> {
        match &self.segment {
            Some((Segment { stream, partition, end, bytes, .. }, found)) if found != bytes => Err(format!(
                "the segment of stream {stream:?}, partition {partition}, that ends at offset {end} has {found} of \
                 its {bytes} bytes"
            )),
            _ => Ok(()),
        }
    }
}

fn said(error: crate::SectionError) -> String {
    error.to_string()
}

fn each<M: Message + Default>(
    section: &Section,
    mut check: impl FnMut(M) -> Result<(), String>,
) -> Result<(), String> {
    section.records().try_for_each(|record| check(record.map_err(said)?))
}
