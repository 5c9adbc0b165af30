//! The records of streams, in sections of the kinds 10 to 19, and the check of their order.
//!
//! Records name streams and groups, and never refer to their IDs. Ages are those at the backup, by the streams' clock.

mod check;
mod jobs;

use bytes::Bytes;
use prost::Message;

pub use check::{StreamCheck, StreamCounts};
pub use jobs::{BucketRecord, FlowRecord, JobsRecord, KeyRecord, QueueRecord};

/// Length of a segment's digest.
pub const DIGEST_BYTES: usize = 16;

/// First record of a shard's streams.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct StreamCounters {
    /// The highest number that was used for an ID or a fencing token.
    #[prost(uint64, tag = "1")]
    pub last_id: u64,
    /// The number that is added to such a number to make a producer's ID.
    #[prost(uint64, tag = "2")]
    pub producer_base: u64,
    /// The streams' clock. No age exceeds it.
    #[prost(uint64, tag = "3")]
    pub clock_ms: u64,
    /// The defaults of Kafka's topics as a JSON object; empty if there are none.
    #[prost(string, tag = "4")]
    pub topic_defaults: String,
}

/// A stream. The records ascend by ID.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct StreamRecord {
    /// The stream's name.
    #[prost(string, tag = "1")]
    pub name: String,
    /// The stream's ID.
    #[prost(uint64, tag = "2")]
    pub id: u64,
    /// Version of the contract.
    #[prost(uint64, tag = "3")]
    pub version: u64,
    /// The contract, as JSON.
    #[prost(string, tag = "4")]
    pub contract: String,
}

/// A partition. An empty partition has a record too.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct PartitionRecord {
    /// The stream's name.
    #[prost(string, tag = "1")]
    pub stream: String,
    /// The partition's number.
    #[prost(uint32, tag = "2")]
    pub partition: u32,
    /// Log start offset.
    #[prost(uint64, tag = "3")]
    pub start: u64,
    /// Offset of the next record.
    #[prost(uint64, tag = "4")]
    pub end: u64,
    /// End of the last batch that is not a marker.
    #[prost(uint64, tag = "5")]
    pub records_end: u64,
    /// Number of the partition's [`Segment`]s in the backup.
    #[prost(uint64, tag = "6")]
    pub segments: u64,
    /// The open transactions, by first offset.
    #[prost(message, repeated, tag = "7")]
    pub open: Vec<OpenTransaction>,
    /// The offsets that recoveries have skipped, in order. A reader may ignore them, since a restore fences all
    /// deliveries.
    #[prost(message, repeated, tag = "8")]
    pub gaps: Vec<GapRecord>,
}

/// The offsets that one recovery has skipped.
#[derive(Clone, Copy, PartialEq, Eq, Message)]
pub struct GapRecord {
    /// The first skipped offset.
    #[prost(uint64, tag = "1")]
    pub start: u64,
    /// The last skipped offset.
    #[prost(uint64, tag = "2")]
    pub end: u64,
    /// Offset of the recovery's marker.
    #[prost(uint64, tag = "3")]
    pub marker: u64,
}

/// The part of an open transaction in one partition.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct OpenTransaction {
    /// The producer's ID.
    #[prost(int64, tag = "1")]
    pub producer: i64,
    /// The producer's epoch.
    #[prost(int32, tag = "2")]
    pub epoch: i32,
    /// Offset of the transaction's first record.
    #[prost(uint64, tag = "3")]
    pub first: u64,
}

/// A segment. The sections of its [`SegmentBlock`]s follow.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct Segment {
    /// The stream's name.
    #[prost(string, tag = "1")]
    pub stream: String,
    /// The partition's number.
    #[prost(uint32, tag = "2")]
    pub partition: u32,
    /// First offset. Compaction may have removed its record.
    #[prost(uint64, tag = "3")]
    pub start: u64,
    /// End of the last batch.
    #[prost(uint64, tag = "4")]
    pub end: u64,
    /// Size of all batches.
    #[prost(uint64, tag = "5")]
    pub bytes: u64,
    /// Segments with the same digest have the same blocks.
    #[prost(bytes = "vec", tag = "6")]
    pub digest: Vec<u8>,
    /// Whether the segment takes no further batches.
    #[prost(bool, tag = "7")]
    pub is_closed: bool,
    /// Whether no blocks follow, because the client has listed the digest.
    #[prost(bool, tag = "8")]
    pub is_left_out: bool,
    /// Time since the segment was begun.
    #[prost(uint64, tag = "9")]
    pub opened_age_ms: u64,
    /// Time since the last append, from which retention counts.
    #[prost(uint64, tag = "10")]
    pub appended_age_ms: u64,
    /// Time since the first compaction of the newest records.
    #[prost(uint64, optional, tag = "11")]
    pub compacted_age_ms: Option<u64>,
    /// Whether compaction has removed all tombstones and abort markers.
    #[prost(bool, tag = "12")]
    pub is_purged: bool,
    /// Time since the last block was begun.
    #[prost(uint64, tag = "13")]
    pub last_block_age_ms: u64,
}

/// Consecutive whole batches of a segment. No field depends on the backup that has the record.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct SegmentBlock {
    /// The stream's name.
    #[prost(string, tag = "1")]
    pub stream: String,
    /// The partition's number.
    #[prost(uint32, tag = "2")]
    pub partition: u32,
    /// End offset of the segment.
    #[prost(uint64, tag = "3")]
    pub segment_end: u64,
    /// Size of the segment's earlier blocks.
    #[prost(uint64, tag = "4")]
    pub position: u64,
    /// Wall time at which the first batch was appended.
    #[prost(uint64, tag = "5")]
    pub first_wall_ms: u64,
    /// Wall time at which the last batch was appended.
    #[prost(uint64, tag = "6")]
    pub last_wall_ms: u64,
    /// The batches, in Kafka's format 2.
    #[prost(bytes = "bytes", tag = "7")]
    pub batches: Bytes,
}

/// The part of an aborted transaction in one partition.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct AbortedRecord {
    /// The stream's name.
    #[prost(string, tag = "1")]
    pub stream: String,
    /// The partition's number.
    #[prost(uint32, tag = "2")]
    pub partition: u32,
    /// The producer's ID.
    #[prost(int64, tag = "3")]
    pub producer: i64,
    /// Offset of the first record.
    #[prost(uint64, tag = "4")]
    pub first: u64,
    /// Offset of the marker.
    #[prost(uint64, tag = "5")]
    pub marker: u64,
    /// The last stable offset after the marker.
    #[prost(uint64, tag = "6")]
    pub stable: u64,
}

/// A record that waits for its delivery time.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct DelayedRecord {
    /// The stream's name.
    #[prost(string, tag = "1")]
    pub stream: String,
    /// The partition's number.
    #[prost(uint32, tag = "2")]
    pub partition: u32,
    /// Wall time of the delivery.
    #[prost(uint64, tag = "3")]
    pub due_wall_ms: u64,
    /// Orders the records with the same time.
    #[prost(uint64, tag = "4")]
    pub number: u64,
    /// A batch with the record.
    #[prost(bytes = "bytes", tag = "5")]
    pub batch: Bytes,
    /// The name or the assigned ID; empty below cluster version 12.
    #[prost(string, tag = "6")]
    pub id: String,
    /// Makes the record that of a schedule. The time is then that of the leader's next look at it.
    #[prost(message, optional, tag = "7")]
    pub schedule: Option<ScheduleRecord>,
    /// Whether the named record keeps its name until a worker takes it.
    #[prost(bool, tag = "8")]
    pub is_unique: bool,
    /// Wall time beyond which no debounce postpones the named record.
    #[prost(uint64, optional, tag = "9")]
    pub latest_wall_ms: Option<u64>,
    /// Makes the record that of a unique job which was appended at this offset. It then has no batch and no time.
    #[prost(uint64, optional, tag = "10")]
    pub job_offset: Option<u64>,
}

/// The times and the progress of a schedule.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct ScheduleRecord {
    /// The interval, if `cron` is empty.
    #[prost(uint64, tag = "1")]
    pub every_ms: u64,
    /// The cron expression.
    #[prost(string, tag = "2")]
    pub cron: String,
    /// The expression's time zone.
    #[prost(string, tag = "3")]
    pub zone: String,
    /// Whether the schedule is paused.
    #[prost(bool, tag = "4")]
    pub is_paused: bool,
    /// Wall time up to which no due time needs a record any more.
    #[prost(uint64, tag = "5")]
    pub done_until_ms: u64,
    /// The due time of the last record.
    #[prost(uint64, optional, tag = "6")]
    pub last_ms: Option<u64>,
    /// The times before a pause or a new timing that may still need a record. Their `last_ms` is the end of their span,
    /// which begins after their `done_until_ms`.
    #[prost(message, optional, boxed, tag = "7")]
    pub owed: Option<Box<ScheduleRecord>>,
}

/// A producer. A producer with many partitions has several records, which differ only in `sequences`.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct ProducerRecord {
    /// The producer's ID.
    #[prost(int64, tag = "1")]
    pub id: i64,
    /// The producer's epoch.
    #[prost(int32, tag = "2")]
    pub epoch: i32,
    /// Whether the producer returned after it had expired, so that its sequence numbers are unknown.
    #[prost(bool, tag = "3")]
    pub has_returned: bool,
    /// The transactional ID.
    #[prost(string, optional, tag = "4")]
    pub transactional_id: Option<String>,
    /// Timeout of the producer's transactions.
    #[prost(uint64, tag = "5")]
    pub timeout_ms: u64,
    /// Whether a transaction is open.
    #[prost(bool, tag = "6")]
    pub is_open: bool,
    /// The sender of the request that ended the last transaction.
    #[prost(message, optional, tag = "7")]
    pub ended_by: Option<ProducerEpoch>,
    /// Whether that request was a commit.
    #[prost(bool, tag = "8")]
    pub has_committed: bool,
    /// The producer before it got its current epoch.
    #[prost(message, optional, tag = "9")]
    pub previous: Option<ProducerEpoch>,
    /// Whether the last transaction timed out.
    #[prost(bool, tag = "10")]
    pub has_timed_out: bool,
    /// The last batches in each partition.
    #[prost(message, repeated, tag = "11")]
    pub sequences: Vec<SequenceRecord>,
}

/// A producer in one epoch.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct ProducerEpoch {
    /// The producer's ID.
    #[prost(int64, tag = "1")]
    pub id: i64,
    /// The epoch.
    #[prost(int32, tag = "2")]
    pub epoch: i32,
}

/// A producer's last batches in a partition.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct SequenceRecord {
    /// The stream's name.
    #[prost(string, tag = "1")]
    pub stream: String,
    /// The partition's number.
    #[prost(uint32, tag = "2")]
    pub partition: u32,
    /// The producer's epoch in these batches.
    #[prost(int32, tag = "3")]
    pub epoch: i32,
    /// The batches, the oldest first.
    #[prost(message, repeated, tag = "4")]
    pub recent: Vec<RecentBatch>,
}

/// A batch that is recognized when its producer repeats it.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct RecentBatch {
    /// Sequence number of the first record.
    #[prost(int32, tag = "1")]
    pub first: i32,
    /// Sequence number of the following batch.
    #[prost(int32, tag = "2")]
    pub next: i32,
    /// Offset of the first record.
    #[prost(uint64, tag = "3")]
    pub offset: u64,
    /// Wall time of the append, with `timestamps = append`.
    #[prost(uint64, optional, tag = "4")]
    pub append_ms: Option<u64>,
}

/// A consumer group, without its members.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct GroupRecord {
    /// The group's name.
    #[prost(string, tag = "1")]
    pub name: String,
    /// `classic` or `consumer`; empty if no Kafka client has joined.
    #[prost(string, tag = "2")]
    pub kind: String,
    /// Kafka's protocol type.
    #[prost(string, tag = "3")]
    pub protocol_type: String,
    /// Kafka's generation.
    #[prost(int32, tag = "4")]
    pub generation: i32,
    /// The streams that the group has used.
    #[prost(message, repeated, tag = "5")]
    pub streams: Vec<UsedStream>,
    /// A shared group's settings for Kafka's share consumers.
    #[prost(btree_map = "string, string", tag = "6")]
    pub settings: std::collections::BTreeMap<String, String>,
}

/// A stream that a group has used.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct UsedStream {
    /// The stream's name.
    #[prost(string, tag = "1")]
    pub stream: String,
    /// Number of the stream's partitions at the first use.
    #[prost(uint32, tag = "2")]
    pub partitions: u32,
}

/// The progress of a group in a partition.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct OffsetRecord {
    /// The group's name.
    #[prost(string, tag = "1")]
    pub group: String,
    /// The stream's name.
    #[prost(string, tag = "2")]
    pub stream: String,
    /// The partition's number.
    #[prost(uint32, tag = "3")]
    pub partition: u32,
    /// The committed offset.
    #[prost(uint64, optional, tag = "4")]
    pub next: Option<u64>,
    /// Metadata of the committed offset.
    #[prost(string, tag = "5")]
    pub metadata: String,
    /// Wall time of the commit.
    #[prost(uint64, optional, tag = "6")]
    pub committed_wall_ms: Option<u64>,
    /// End of the last delivery.
    #[prost(uint64, optional, tag = "7")]
    pub claimed_until: Option<u64>,
    /// Deliveries of uncommitted records, by descending end.
    #[prost(message, repeated, tag = "8")]
    pub deliveries: Vec<DeliveryCount>,
    /// The jobs of a shared group. The record is repeated for each portion of them.
    #[prost(message, optional, tag = "9")]
    pub queue: Option<QueueRecord>,
}

/// The number of deliveries of the uncommitted records below an offset.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct DeliveryCount {
    /// The offset.
    #[prost(uint64, tag = "1")]
    pub end: u64,
    /// The number of deliveries.
    #[prost(uint32, tag = "2")]
    pub attempts: u32,
}
