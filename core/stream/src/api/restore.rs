//! The commands that restore streams from a backup, and their translation from its sections.

use backup::{
    Kind, Section,
    stream_records::{
        AbortedRecord, DelayedRecord, GroupRecord, OffsetRecord, PartitionRecord, ProducerRecord, Segment,
        SegmentBlock, StreamCounters, StreamRecord,
    },
};
use bytes::Bytes;
use prost::Message;
use serde::{Deserialize, Serialize};

use super::{Partition, Refusal, Stream, TopicDefaults};
use crate::limits::RESTORE_BYTES_MAX;

/// Most bytes of batches in one step, unless a single block is larger. A leader has two such steps in flight.
const STEP_BYTES: usize = 1024 * 1024;

/// A step of a restore. A repeated step has no effect.
///
/// Steps have the backup's records as Protocol Buffers messages. A field that a later release adds to a record changes
/// the step's effect, and so needs a new cluster version.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum RestoreStep {
    /// Begins a restore, and discards the hidden streams of another. `run` tells two restores of one backup apart.
    Begin {
        run: u64,
        last_id: u64,
        producer_base: u64,
        clock_ms: u64,
    },
    /// Creates a hidden stream. With `replaces`, it deletes an existing stream of that name.
    Stream {
        stream: Box<Stream>,
        replaces: bool,
    },
    Partitions(#[serde(with = "messages")] Vec<PartitionRecord>),
    Segments(#[serde(with = "messages")] Vec<Segment>),
    /// Refused with `Taken` until the segment and its earlier blocks are restored.
    Blocks(BlockRun),
    Aborted(#[serde(with = "messages")] Vec<AbortedRecord>),
    Delayed(#[serde(with = "messages")] Vec<DelayedRecord>),
    Producers(#[serde(with = "messages")] Vec<ProducerRecord>),
    Groups(#[serde(with = "messages")] Vec<GroupRecord>),
    Offsets(#[serde(with = "messages")] Vec<OffsetRecord>),
    /// Makes the streams visible, and aborts their open transactions. It must be repeated while the result is
    /// `Unfinished`.
    Finish,
    /// Like `Stream` without `replaces`. The stream keeps its ID if the shard has never had a visible stream.
    /// Only the logs of releases up to 0.7.0 have this step.
    KeptStream(Box<Stream>),
    /// Sets the defaults of topics, unless the keyspace has its own.
    Defaults(TopicDefaults),
    Named(#[serde(with = "messages")] Vec<DelayedRecord>),
    /// Like `Finish`, but each partition continues behind a gap. Readers may hold offsets from after the backup, and
    /// would skip new records at these offsets.
    FinishWithGaps,
    /// Like `Delayed`, without the shard's limit. A reshard to fewer shards can leave more records in a shard.
    /// Only this step takes the records of unique jobs.
    AllDelayed(#[serde(with = "messages")] Vec<DelayedRecord>),
}

/// Consecutive blocks of a segment.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct BlockRun {
    pub at: Partition,
    pub segment_end: u64,
    /// Size of the segment's earlier blocks.
    pub position: u64,
    pub blocks: Vec<RestoredBlock>,
}

/// The batches of a block, with the wall times of the first and the last append.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RestoredBlock {
    pub first_wall_ms: u64,
    pub last_wall_ms: u64,
    pub batches: Bytes,
}

impl BlockRun {
    /// Size of the segment after these blocks.
    pub fn end_position(&self) -> u64 {
        self.blocks.iter().fold(self.position, |end, block| end.saturating_add(block.batches.len() as u64))
    }
}

impl RestoreStep {
    /// The steps for a section, in order, and the number of its records. No step replaces a stream.
    ///
    /// # Errors
    /// If the section is not of streams, or its records cannot be decoded.
    pub fn of_section(section: &Section, run: u64) -> Result<(Vec<RestoreStep>, u64), Refusal> {
        fn one<M: Message + Default>(
            section: &Section,
            step: fn(Vec<M>) -> RestoreStep,
        ) -> Result<(Vec<RestoreStep>, u64), Refusal> {
            let records = all(section)?;
            let count = records.len() as u64;
            Ok((vec![step(records)], count))
        }
        // Decoded records can be far larger than their encoding.
        if section.kind() != Kind::Batches && section.content_bytes() > RESTORE_BYTES_MAX {
            return Err(Refusal::Inconsistent(format!("a section has more than {RESTORE_BYTES_MAX} bytes")));
        }
        match section.kind() {
            Kind::StreamCounters => {
                let StreamCounters { last_id, producer_base, clock_ms, topic_defaults } =
                    section.record().map_err(Refusal::inconsistent)?;
                let mut steps = vec![RestoreStep::Begin { run, last_id, producer_base, clock_ms }];
                if !topic_defaults.is_empty() {
                    let defaults = serde_json::from_str(&topic_defaults).map_err(Refusal::inconsistent)?;
                    steps.push(RestoreStep::Defaults(defaults));
                }
                Ok((steps, 1))
            }
            Kind::Streams => {
                let steps: Vec<_> = all(section)?.into_iter().map(stream_step).collect::<Result<_, _>>()?;
                let count = steps.len() as u64;
                Ok((steps, count))
            }
            Kind::Batches => {
                let blocks = all(section)?;
                let count = blocks.len() as u64;
                Ok((runs_of(blocks)?.into_iter().map(RestoreStep::Blocks).collect(), count))
            }
            Kind::Partitions => one(section, RestoreStep::Partitions),
            Kind::Segment => one(section, RestoreStep::Segments),
            Kind::Aborted => one(section, RestoreStep::Aborted),
            Kind::Delayed => one(section, RestoreStep::Delayed),
            Kind::Named => one(section, RestoreStep::Named),
            Kind::Producers => one(section, RestoreStep::Producers),
            Kind::Groups => one(section, RestoreStep::Groups),
            Kind::Offsets => one(section, RestoreStep::Offsets),
            kind => Err(Refusal::Inconsistent(format!("a section of the kind {kind:?} has no streams"))),
        }
    }
}

fn all<M: Message + Default>(section: &Section) -> Result<Vec<M>, Refusal> {
    section.records().collect::<Result<_, _>>().map_err(Refusal::inconsistent)
}

fn stream_step(record: StreamRecord) -> Result<RestoreStep, Refusal> {
    Ok(RestoreStep::Stream { stream: Box::new(Stream::of_record(record)?), replaces: false })
}

impl Stream {
    /// The stream in a backup's record.
    pub fn of_record(StreamRecord { name, id, version, contract }: StreamRecord) -> Result<Stream, Refusal> {
        let contract = serde_json::from_str(&contract)
            .map_err(|error| Refusal::Inconsistent(format!("a stream's contract is invalid: {error}")))?;
        Ok(Stream { name, id, version, contract })
    }

    /// The stream's record in a backup.
    pub fn record(&self) -> StreamRecord {
        let contract = serde_json::to_string(&self.contract).expect("a contract has a JSON form");
        StreamRecord { name: self.name.clone(), id: self.id, version: self.version, contract }
    }
}

/// Divides consecutive blocks of one segment into runs.
fn runs_of(blocks: Vec<SegmentBlock>) -> Result<Vec<BlockRun>, Refusal> {
    let (mut runs, mut run_bytes) = (Vec::<BlockRun>::new(), 0);
    for block in blocks {
        let SegmentBlock { stream, partition, segment_end, position, first_wall_ms, last_wall_ms, batches } =
            block;
        let (at, bytes) = (Partition { stream, partition }, batches.len());
        let continues = |last: &BlockRun| {
            (&last.at, last.segment_end) == (&at, segment_end)
                && last.position.checked_add(run_bytes as u64) == Some(position)
        };
        if !runs.last().is_none_or(continues) {
            return Err(Refusal::inconsistent("the blocks of a section are not consecutive"));
        }
        let block = RestoredBlock { first_wall_ms, last_wall_ms, batches };
        match runs.last_mut() {
            Some(last) if run_bytes + bytes <= STEP_BYTES => {
                last.blocks.push(block);
                run_bytes += bytes;
            }
            _ => {
                runs.push(BlockRun { at, segment_end, position, blocks: vec![block] });
                run_bytes = bytes;
            }
        }
    }
    Ok(runs)
}

/// Encodes each record of a list as the bytes of its message.
mod messages {
    use bytes::Bytes;
    use prost::Message;
    use serde::{Deserialize, Deserializer, Serializer, de::Error};

    pub fn serialize<M: Message, S: Serializer>(records: &[M], serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_seq(records.iter().map(|record| Bytes::from(record.encode_to_vec())))
    }

    pub fn deserialize<'de, M: Message + Default, D: Deserializer<'de>>(
        deserializer: D,
    ) -> Result<Vec<M>, D::Error> {
        let encoded = Vec::<Bytes>::deserialize(deserializer)?;
        encoded.into_iter().map(|bytes| M::decode(bytes).map_err(D::Error::custom)).collect()
    }
}
