//! The stored format: keys and values of the rows of streams, except for those of [delayed records](super::delayed)
//! and the values of [queues](super::jobs::schema).
//! Values are encoded by position, so fields never change.
//!
//! Times are those of the streams' clock ([`Head::clock_ms`]), unless their names say `wall`.

use std::collections::BTreeSet;

use bytes::Bytes;
use serde::{Deserialize, Serialize};
use storage::segments::Block;
use types::{Now, rows::StreamRow};

pub use super::jobs::schema::{Queue, Turn};
use super::rows::Value;
use crate::{
    Bounds, CommittedOffset, EarlierRoute, GroupSettings, GroupSummary, JobSpan, JobState, LogStart, Permit,
    Producer, Stream, TopicDefaults,
};

/// Size from which a block takes no further batch.
pub const BLOCK_BYTES: u32 = 128 * 1024;
/// Age from which a block takes no further batch. It bounds the error of append times within a block.
pub const BLOCK_MS: u64 = 10_000;
/// Number of blocks at which a segment is closed. It bounds a search by time.
pub const SEGMENT_BLOCKS_MAX: u32 = 8_192;
/// Rank of a file's last block. Every other block has its end offset as its rank.
pub const LAST_BLOCK: u64 = u64::MAX;
/// Batches that are remembered per producer and partition. Kafka's clients have no more in flight.
pub const RECENT_BATCHES: usize = 5;
/// Changes of the list of streams that the journal keeps.
const JOURNAL_ROWS: u64 = 1_024;
/// Interval at which the last use of a producer or group is written.
pub const USE_NOTED_MS: u64 = 60_000;

/// Lowest ID of a *stray* stream, which a shard restores although shard 0 lacks it: the stream was created during the
/// backup. Shard 0 assigns only lower IDs.
pub const STRAY_IDS_FROM: u64 = 1 << 62;

/// A partition, by the ID of its stream.
pub type Place = (u64, u32);

pub mod key {
    use super::{super::rows::Key, *};

    pub fn head() -> Key<Head> {
        Key::new(StreamRow::Head, &[], &[])
    }
    pub fn stream(name: &str) -> Key<Stream> {
        Key::new(StreamRow::Stream, &[], name.as_bytes())
    }
    pub fn stream_name(id: u64) -> Key<String> {
        Key::new(StreamRow::Name, &[id], &[])
    }
    /// [`Head::last_id`] at the last deletion of a stream whose name has the same hash.
    pub fn deleted(name: &str) -> Key<u64> {
        Key::new(StreamRow::Deleted, &[hash_of(name)], &[])
    }
    pub fn routes(name: &str) -> Key<RoutesRow> {
        Key::new(StreamRow::Spread, &[0, hash_of(name)], &[])
    }
    /// The last deleted spread streams whose names have the same hash, each with the shard of its first partition.
    pub fn last_shards(name: &str) -> Key<Vec<(String, u32)>> {
        Key::new(StreamRow::LastShards, &[hash_of(name)], &[])
    }
    pub fn journal(version: u64) -> Key<ListChange> {
        Key::new(StreamRow::Journal, &[version % JOURNAL_ROWS], &[])
    }
    pub fn defaults() -> Key<TopicDefaults> {
        Key::new(StreamRow::Defaults, &[], &[])
    }
    /// Bounds the number of rows that outlast their streams.
    fn hash_of(name: &str) -> u64 {
        crate::batch::partition_of(name.as_bytes(), 1 << 16).into()
    }
    pub fn log((stream, partition): Place) -> Key<Log> {
        Key::new(StreamRow::Partition, &[stream, partition.into()], &[])
    }
    /// A closed segment.
    pub fn segment((stream, partition): Place, end: u64) -> Key<Segment> {
        Key::new(StreamRow::Segment, &[stream, partition.into(), end], &[])
    }
    pub fn block(file: u64, rank: u64) -> Key<BlockRow> {
        Key::of(storage::segments::block_key(file, rank))
    }
    /// The first offset of a leader epoch.
    pub fn epoch((stream, partition): Place, epoch: u64) -> Key<u64> {
        Key::new(StreamRow::Epoch, &[stream, partition.into(), epoch], &[])
    }
    pub fn gap((stream, partition): Place, marker: u64) -> Key<Gap> {
        Key::new(StreamRow::Skipped, &[stream, partition.into(), marker], &[])
    }
    /// A gap, while its recovery applies the entries that follow it. No stream has the ID 0.
    pub fn open_gap((stream, partition): Place) -> Key<Gap> {
        Key::new(StreamRow::Skipped, &[0, stream, partition.into()], &[])
    }
    pub fn aborted((stream, partition): Place, marker: u64) -> Key<AbortedTxn> {
        Key::new(StreamRow::Aborted, &[stream, partition.into(), marker], &[])
    }
    pub fn producer(id: i64) -> Key<ProducerRow> {
        Key::new(StreamRow::Producer, &[id as u64], &[])
    }
    pub fn sequence(producer: i64, (stream, partition): Place) -> Key<Sequence> {
        Key::new(StreamRow::Sequence, &[producer as u64, stream, partition.into()], &[])
    }
    /// The producer of a transactional ID.
    pub fn transactional(id: &str) -> Key<i64> {
        Key::new(StreamRow::Transactional, &[], id.as_bytes())
    }
    pub fn group(name: &str) -> Key<Group> {
        Key::new(StreamRow::Group, &[], name.as_bytes())
    }
    pub fn membership(group: u64) -> Key<Bytes> {
        Key::new(StreamRow::Membership, &[group], &[])
    }
    /// Only a group that has settings has this row.
    pub fn settings(group: u64) -> Key<GroupSettings> {
        Key::new(StreamRow::Defaults, &[group], &[])
    }
    pub fn progress(group: u64, (stream, partition): Place) -> Key<Progress> {
        Key::new(StreamRow::Progress, &[group, stream, partition.into()], &[])
    }
    pub fn queue(group: u64, (stream, partition): Place) -> Key<Queue> {
        Key::new(StreamRow::JobQueue, &[stream, group, partition.into()], &[])
    }
    /// The unfinished jobs that end at an offset, under [`Queue::id`].
    pub fn span(queue: u64, end: u64) -> Key<JobSpan> {
        Key::new(StreamRow::JobSpan, &[queue, end], &[])
    }
    pub fn turn(queue: u64, state: JobState, due_ms: u64, end: u64) -> Key<Turn> {
        Key::new(StreamRow::JobTurn, &[queue, state as u64, due_ms, end], &[])
    }
    /// The new jobs that end at an offset. No state has the highest number.
    pub fn arrival(queue: u64, end: u64) -> Key<Turn> {
        Key::new(StreamRow::JobTurn, &[queue, u64::MAX, end], &[])
    }
    pub fn timer(timer: TimerId) -> Key<(TimerId, Timer)> {
        Key::new(StreamRow::Timer, &[timer.due_ms, timer.id], &[])
    }
    pub fn shard() -> Key<ShardRow> {
        Key::new(StreamRow::Shard, &[], &[])
    }
    /// Exists in shard 0 once the groups from before the sixth set of rules are being declared.
    pub fn declared() -> Key<bool> {
        Key::new(StreamRow::Shard, &[0], &[])
    }
    /// Exists while unfinished jobs keep a partition above `retention_bytes`. Shard 0 has a copy.
    pub fn full((stream, partition): Place) -> Key<bool> {
        Key::new(StreamRow::Shard, &[stream, partition.into()], &[])
    }
    pub fn spread(id: u64) -> Key<SpreadRow> {
        Key::new(StreamRow::Spread, &[id], &[])
    }
    /// The stream's name and the list's version at a change that another shard may lack.
    pub fn uncopied(name: &str) -> Key<(String, u64)> {
        Key::new(StreamRow::Uncopied, &[], name.as_bytes())
    }
    /// The start of a partition of another shard.
    pub fn start((stream, partition): Place) -> Key<LogStart> {
        Key::new(StreamRow::Start, &[stream, partition.into()], &[])
    }
    /// A lower bound for the end of a partition of another shard.
    pub fn end((stream, partition): Place) -> Key<u64> {
        Key::new(StreamRow::End, &[stream, partition.into()], &[])
    }
    /// A partition of another shard whose offsets have changed since its last trim.
    pub fn consumed((stream, partition): Place) -> Key<Place> {
        Key::new(StreamRow::Consumed, &[stream, partition.into()], &[])
    }
    /// The shards that have got a permit for a producer's open transaction.
    pub fn hosts(producer: i64) -> Key<BTreeSet<u32>> {
        Key::new(StreamRow::Hosts, &[producer as u64], &[])
    }
    pub fn guest(producer: i64) -> Key<Guest> {
        Key::new(StreamRow::Guest, &[producer as u64], &[])
    }
    /// The last restore.
    pub fn restore() -> Key<RestoreRow> {
        Key::new(StreamRow::Restore, &[], &[])
    }
    /// [`RestoreRow::id`] of the restore that filled the new shards of a reshard.
    pub fn reshard() -> Key<u64> {
        Key::new(StreamRow::Restore, &[0], &[])
    }
    pub fn hidden(name: &str) -> Key<HiddenStream> {
        Key::new(StreamRow::Hidden, &[], name.as_bytes())
    }
    pub fn hidden_partition((stream, partition): Place) -> Key<HiddenPartition> {
        Key::new(StreamRow::HiddenPartition, &[stream, partition.into()], &[])
    }
}

/// Marks a reading of the shard's clock. No reading of a monotonic clock is as large.
pub const SHARD_CLOCK: u64 = 1 << 62;

/// Clock and counters of a keyspace's streams.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Head {
    /// Sum of the time between entries that have readings of the same clock: the shard's clock, or the monotonic
    /// clock of one term's leader. It is never more than the time that has passed, however wall clocks jump.
    pub clock_ms: u64,
    /// Term and reading of the last entry. A reading of the shard's clock has the bit [`SHARD_CLOCK`].
    pub term: u64,
    pub mono_ms: u64,
    pub last_id: u64,
    /// Added to producers' IDs, so that they differ from those of an earlier keyspace behind the same address.
    pub producer_base: u64,
    /// Changes of the list of streams.
    pub version: u64,

    pub streams: u64,
    pub partitions: u64,
    pub producers: u64,

    pub groups: u64,
    /// Number of the delayed records that ticks append.
    pub delayed: u64,
    /// Lower bounds for the first timer and the first delayed record.
    pub due_ms: u64,
    pub due_wall_ms: u64,
}

impl Head {
    pub fn new(wall_ms: u64) -> Head {
        // IDs stay below 2^53, which JavaScript can represent.
        let producer_base = wall_ms % (1 << 42) * 1_000;
        Head { producer_base, due_ms: u64::MAX, due_wall_ms: u64::MAX, ..Head::default() }
    }

    /// The clock for an entry that the leader of `term` proposes at `now`.
    pub fn clock_at(&self, term: u64, now: Now) -> u64 {
        let is_same_clock = match (self.mono_ms >= SHARD_CLOCK, now.mono_ms >= SHARD_CLOCK) {
            (false, false) => term == self.term,
            (last, this) => last == this,
        };
        self.clock_ms + if is_same_clock { now.mono_ms.saturating_sub(self.mono_ms) } else { 0 }
    }
}

/// One of several shards. A keyspace with one shard lacks the row.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ShardRow {
    /// 1 until the first command, if a recovery has written the row.
    pub shards: u32,
    /// [`Head::version`] of shard 0: there at the last change of a spread stream, and elsewhere in the last copy.
    pub version: u64,
    /// In shard 0: the number of [`key::uncopied`] rows.
    pub uncopied: u64,
    /// The highest ID of a producer that a recovery has removed, or -1.
    pub forgotten: i64,
    /// In other shards: the sum of the recoveries' jumps.
    pub skipped: u64,
}

impl ShardRow {
    pub fn new(shards: u32) -> ShardRow {
        ShardRow { shards, version: 0, uncopied: 0, forgotten: -1, skipped: 0 }
    }
}

/// The creation, change or deletion of a stream that led to a version of the list.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ListChange {
    pub version: u64,
    pub id: u64,
    pub name: String,
}

/// The earlier routes of the names with one hash.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct RoutesRow {
    pub earlier: BTreeSet<EarlierRoute>,
    /// The version of the list that ended the last spread route, until all shards have it.
    pub unconfirmed: Option<u64>,
    /// The time from which no shard has accepted these routes.
    pub settled_at_ms: u64,
}

/// The origin of a spread stream.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct SpreadRow {
    /// In shard 0: the stream's ID in the backup from which it was restored.
    pub backup_id: Option<u64>,
    /// In other shards: see [`crate::StreamCopy`].
    pub continues_below: i64,
}

/// A partition. It has no row before its first change.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Log {
    pub place: Place,
    pub start: u64,
    pub end: u64,
    pub bytes: u64,
    /// End of the last batch that is not a marker.
    pub records_end: u64,
    /// Term of the last append.
    pub term: u64,
    pub active: Option<Segment>,
    /// The segment that a compaction is writing.
    pub rewrite: Option<Segment>,
    /// Producer and first offset of each open transaction, by offset.
    pub open: Vec<(i64, u64)>,
    pub review: Option<TimerId>,
}

impl Log {
    pub fn stable(&self) -> u64 {
        self.open.first().map_or(self.end, |(_, first)| *first)
    }

    pub fn bounds(&self) -> Bounds {
        Bounds { start: self.start, stable: self.stable(), end: self.end, bytes: self.bytes }
    }
}

/// After a reshard, its times may be a little ahead of the clock.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Segment {
    pub file: u64,
    pub start: u64,
    pub end: u64,
    pub bytes: u64,
    pub blocks: u32,
    pub opened_ms: u64,
    /// Time of the last append, from which retention counts.
    pub appended_ms: u64,
    pub max_timestamp: i64,
    pub compacted_ms: Option<u64>,
    pub purged: bool,
}

/// The index entry of a block.
#[derive(Clone, Copy, Debug)]
pub struct BlockRow {
    pub block: Block,
    pub span: Span,
}

/// Offsets and times of a block's batches.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Span {
    pub start: u64,
    pub end: u64,
    pub opened_ms: u64,
    pub first_wall_ms: u64,
    pub last_wall_ms: u64,
    pub max_timestamp: i64,
}

impl Span {
    /// Linear interpolation of `amount` over the offsets: 0 at the first offset, and `amount` at the last.
    pub fn before(&self, offset: u64, amount: u64) -> u64 {
        let steps = (self.end - self.start - 1).max(1);
        let passed = offset.saturating_sub(self.start).min(steps);
        (u128::from(amount) * u128::from(passed) / u128::from(steps)) as u64
    }

    pub fn wall_ms_at(&self, offset: u64) -> u64 {
        self.first_wall_ms + self.before(offset, self.last_wall_ms.saturating_sub(self.first_wall_ms))
    }
}

impl Value for BlockRow {
    fn encode(&self) -> Vec<u8> {
        crate::encode(&self.span, self.block.encode())
    }

    fn decode(key: &[u8], value: &[u8]) -> Option<BlockRow> {
        let (block, span) = Block::of_row(key, value)?;
        Some(BlockRow { block, span: Span::decode(key, span)? })
    }
}

/// The offsets that one recovery has skipped. Moved records follow them, and then the marker.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Gap {
    pub start: u64,
    pub end: u64,
    pub marker: u64,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct AbortedTxn {
    pub producer: i64,
    pub first: u64,
    /// The last stable offset after the marker. No later aborted transaction begins below it.
    pub stable: u64,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ProducerRow {
    pub producer: Producer,
    pub used_ms: u64,
    /// Whether the producer returned after it had expired, so that its sequence numbers are unknown.
    pub returned: bool,
    pub transactional_id: Option<String>,
    pub timeout_ms: u64,
    pub open: Option<Transaction>,
    /// Producer and decision (true for a commit) of the last `End`, so that a retry is recognized. It
    /// outlasts the transactional ID only in a recovery.
    pub ended: Option<(Producer, bool)>,
    /// The producer's ID and epoch before the last epoch bump, unless another client has fenced the producer.
    pub previous: Option<Producer>,
    pub timed_out: bool,
    /// Term and number of the newest connection that has used the transactional ID.
    pub connection: (u64, u64),
    /// The same for staged offsets, which clients send by their connection to the group's coordinator.
    pub group_connection: (u64, u64),
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Transaction {
    pub partitions: Vec<Place>,
    /// Groups and partitions with staged offsets.
    pub offsets: Vec<(u64, Place)>,
    pub timeout: TimerId,
}

impl Transaction {
    /// See [`Permit::transaction`].
    pub fn number(&self) -> u64 {
        self.timeout.id
    }
}

/// A transactional producer in another shard than shard 0.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Guest {
    /// Lower epochs are fenced.
    pub epoch: i16,
    /// The highest number of a transaction that is known to have ended.
    pub ended: u64,
    /// The transaction that lacks its markers here.
    pub open: Option<Permit>,
    /// Whether that transaction is older than a recovery, so that shard 0 may not know it.
    pub is_stranded: bool,
    pub used_ms: u64,
}

/// A producer's last batches in a partition, the oldest first.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Sequence {
    pub epoch: i16,
    pub recent: Vec<ProducedBatch>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ProducedBatch {
    pub first: i32,
    /// Sequence number of the following batch.
    pub next: i32,
    pub offset: u64,
    pub append_ms: Option<u64>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Group {
    pub name: String,
    pub id: u64,
    pub summary: GroupSummary,
    /// IDs of the streams that the group has used, each with its number of partitions at the first use.
    pub streams: Vec<(u64, u32)>,
    pub used_ms: u64,
    pub expiry: TimerId,
}

/// The progress of a group in a partition.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Progress {
    pub group: u64,
    pub place: Place,
    pub committed: Option<CommittedOffset>,
    pub committed_wall_ms: Option<u64>,
    /// Offsets of open transactions, by producer.
    pub staged: Vec<(i64, CommittedOffset)>,
    /// Changes with every write of the row, so that a claim can verify its offer.
    pub stamp: u64,
    /// Token and end of the last claim.
    pub claim: Option<(u64, u64)>,
    /// Token and offset of the last commit under a token, for its retries.
    pub settled: Option<(u64, u64)>,
    pub lease: Option<Lease>,
    /// End offsets in descending order, each with the number of deliveries of the uncommitted records below it.
    pub deliveries: Vec<(u64, u32)>,
}

impl Progress {
    /// The committed offset, or 0.
    pub fn next(&self) -> u64 {
        self.committed.as_ref().map_or(0, |committed| committed.next)
    }

    /// End of the range of records that were delivered as often as the record at `offset`, and that number of
    /// deliveries.
    pub fn delivered(&self, offset: u64) -> (u64, u32) {
        self.deliveries.iter().rev().find(|(end, _)| *end > offset).copied().unwrap_or((u64::MAX, 0))
    }
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Lease {
    /// `None` during the pause before a redelivery.
    pub member: Option<String>,
    pub lease_ms: u64,
    pub timer: TimerId,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct TimerId {
    pub due_ms: u64,
    pub id: u64,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Timer {
    Review(Place),
    Producer(i64),
    Transaction(i64),
    Group(String),
    Lease(u64, Place),
    /// Removes the partitions and segments of a deleted stream.
    Dismantle(u64),
    /// Removes the rows of a range of keys.
    Purge {
        start: Vec<u8>,
        end: Vec<u8>,
        blocks: bool,
    },
    Guest(i64),
    /// Ends the leases of a shared group's jobs.
    Jobs(u64, Place),
    /// Frees the names of unique jobs, from this key on.
    UniqueJobs(Vec<u8>),
    /// Declares the groups of earlier rules, from the stream with this name on.
    Declare(String),
}

/// A restore. The row outlasts it, so that repeated steps are recognized.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RestoreRow {
    pub backup: String,
    pub run: u64,
    pub id: u64,
    pub phase: RestorePhase,
    /// The time from which the backup's ages count back.
    pub clock_ms: u64,
    /// The lowest and the highest ID that a further stream can keep.
    pub free_ids: (u64, u64),
    /// Number of delayed records received.
    pub delayed: u64,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum RestorePhase {
    Receiving,
    /// All streams are complete, and only `Finish` has an effect.
    Finishing,
}

/// A stream that is being restored.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct HiddenStream {
    pub stream: Stream,
    /// One for each partition without a record, each segment that lacks batches, and each partition with records whose
    /// last segment is not created yet.
    pub missing: u64,
}

/// A partition of a hidden stream. All its segments have rows of closed segments.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct HiddenPartition {
    pub place: Place,
    /// Number of segments that are not created yet.
    pub segments_left: u64,
    /// If the last segment is active: the time at which its last block was opened.
    pub active_block_ms: Option<u64>,
    /// Producer and first offset of each transaction to abort, by offset.
    pub open: Vec<(Producer, u64)>,
}
