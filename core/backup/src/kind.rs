//! The kinds of sections, with everything that a reader or a restore must know about each kind.

/// The state that sections belong to. Within a shard, the subjects follow each other in this order. A restore relies on
/// the order, for example to find the lease of a key.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Subject {
    /// The beginning of a backup or a shard, or the end of a backup.
    Frame,
    /// The users of the etcd API.
    EtcdUsers,
    /// Leases.
    Leases,
    /// Keys without pages or a deadline.
    Keys,
    /// Pages, and keys with pages or a deadline.
    Redis,
    /// Idempotency keys.
    Idempotency,
    /// Streams, producers and consumer groups.
    Streams,
    /// Provisional writes, outcomes and reservations.
    Provisional,
    /// The superseded writes of a leaderless shard.
    Superseded,
    /// The remaining times of leases.
    LeaseTimes,
    /// The totals of a shard.
    ShardEnd,
    /// The whole cluster. These sections follow all shards.
    Cluster,
}

macro_rules! kinds {
    ($($(#[$doc:meta])* $kind:ident = $number:literal in $subject:ident,)+) => {
        /// Kinds of records. Numbers are never reused.
        #[derive(Clone, Copy, Debug, PartialEq, Eq)]
        pub enum Kind {
            $($(#[$doc])* $kind = $number,)+
        }

        impl Kind {
            /// All kinds.
            pub const ALL: &[Kind] = &[$(Kind::$kind,)+];

            /// The state that the records belong to.
            pub fn subject(self) -> Subject {
                match self {
                    $(Kind::$kind => Subject::$subject,)+
                }
            }

            pub(crate) fn of(number: u32) -> Option<Kind> {
                match number {
                    $($number => Some(Kind::$kind),)+
                    _ => None,
                }
            }
        }
    };
}

kinds! {
    /// One [`crate::Start`].
    Start = 1 in Frame,
    /// One [`crate::Shard`].
    Shard = 2 in Frame,
    /// One [`crate::Users`].
    Users = 3 in EtcdUsers,
    /// [`crate::Lease`]s, before the rows that are bound to them.
    Leases = 4 in Leases,
    /// [`crate::Row`]s.
    Rows = 5 in Keys,
    /// [`crate::IdempotencyRecord`]s, the oldest first.
    Once = 6 in Idempotency,
    /// [`crate::LeaseTime`]s.
    Times = 7 in LeaseTimes,
    /// One [`crate::ShardEnd`].
    ShardEnd = 8 in ShardEnd,
    /// One [`crate::End`].
    End = 9 in Frame,
    /// One [`crate::stream_records::StreamCounters`].
    StreamCounters = 10 in Streams,
    /// [`crate::stream_records::StreamRecord`]s.
    Streams = 11 in Streams,
    /// One [`crate::stream_records::Segment`].
    Segment = 12 in Streams,
    /// [`crate::stream_records::SegmentBlock`]s of the last segment.
    Batches = 13 in Streams,
    /// [`crate::stream_records::AbortedRecord`]s.
    Aborted = 14 in Streams,
    /// [`crate::stream_records::DelayedRecord`]s.
    Delayed = 15 in Streams,
    /// [`crate::stream_records::ProducerRecord`]s.
    Producers = 16 in Streams,
    /// [`crate::stream_records::GroupRecord`]s.
    Groups = 17 in Streams,
    /// [`crate::stream_records::OffsetRecord`]s.
    Offsets = 18 in Streams,
    /// [`crate::stream_records::PartitionRecord`]s, before the segments.
    Partitions = 19 in Streams,
    /// One [`crate::state_records::ProvisionalStart`].
    ProvisionalStart = 20 in Provisional,
    /// [`crate::state_records::Writer`]s.
    Writers = 21 in Provisional,
    /// [`crate::state_records::Decision`]s, in the order of their numbers.
    Decisions = 22 in Provisional,
    /// [`crate::state_records::Reservation`]s.
    Reservations = 23 in Provisional,
    /// [`crate::state_records::PendingWrite`]s, causes first.
    Pending = 24 in Provisional,
    /// One [`crate::state_records::ProvisionalEnd`].
    ProvisionalEnd = 25 in Provisional,
    /// [`crate::state_records::Superseded`] writes.
    Superseded = 26 in Superseded,
    /// [`crate::state_records::LostWrite`]s.
    LostWrites = 27 in Cluster,
    /// One [`crate::state_records::KafkaUsers`].
    KafkaUsers = 28 in Cluster,
    /// One [`crate::state_records::Access`].
    Access = 29 in Cluster,
    /// One [`crate::Abort`]. It ends a node's response, and is in no file.
    Abort = 30 in Frame,
    /// [`crate::redis_records::Page`]s, in order.
    Pages = 31 in Redis,
    /// [`crate::redis_records::RedisKey`]s, after all pages.
    RedisKeys = 32 in Redis,
    /// One [`crate::redis_records::Functions`].
    Functions = 33 in Cluster,
    /// [`crate::stream_records::DelayedRecord`]s with names, and schedules. Only shard 0 has them.
    Named = 34 in Streams,
}

/// Consecutive sections that a restore may send concurrently.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Window {
    /// Rows and pages, whose order is irrelevant.
    Rows,
    /// Keys with pages or deadlines, which need all pages.
    RedisKeys,
    /// Segments and their batches. They start in the backup's order, and the nodes keep that order.
    Batches,
}

impl Window {
    /// Most sections that are under way together.
    pub fn sections_max(self) -> usize {
        match self {
            Window::Rows | Window::RedisKeys => 8,
            Window::Batches => 4,
        }
    }
}

impl Kind {
    /// Whether the records belong to the whole cluster.
    pub fn is_cluster(self) -> bool {
        self.subject() == Subject::Cluster
    }

    /// The first format that has this kind.
    pub fn format(self) -> u32 {
        if self as u32 <= Kind::End as u32 { 1 } else { 2 }
    }

    /// The window of the kind; `None` if a section is sent alone, after all earlier sections.
    pub fn window(self) -> Option<Window> {
        match self {
            Kind::Rows | Kind::Pages => Some(Window::Rows),
            Kind::RedisKeys => Some(Window::RedisKeys),
            Kind::Segment | Kind::Batches => Some(Window::Batches),
            _ => None,
        }
    }

    /// The place among the sections of a shard. Streams and provisional writes check their own order.
    pub(crate) fn phase(self) -> (Subject, u32) {
        let subject = self.subject();
        (subject, if matches!(subject, Subject::Streams | Subject::Provisional) { 0 } else { self as u32 })
    }
}
