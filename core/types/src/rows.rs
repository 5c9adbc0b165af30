//! The letters that begin the keys of a group's own rows, with one enum for each place.
//!
//! Letters are stored, so they never change. The compiler rejects a letter that a place uses twice, and a kind of row
//! that `backup::inventory` lacks. The layouts of the rows are in `core/storage/STORE.md`.

use crate::limits::RESERVED_KEY_PREFIX;

macro_rules! letters {
    ($($(#[$doc:meta])* $place:ident { $($(#[$row_doc:meta])* $row:ident = $letter:literal,)+ })+) => {$(
        $(#[$doc])*
        #[derive(Clone, Copy, Debug, PartialEq, Eq)]
        #[repr(u8)]
        pub enum $place {
            $($(#[$row_doc])* $row = $letter,)+
        }

        impl $place {
            /// The kind whose letter begins these bytes.
            #[inline]
            pub fn of(bytes: &[u8]) -> Option<$place> {
                match bytes.first()? {
                    $($letter => Some($place::$row),)+
                    _ => None,
                }
            }
        }
    )+};
}

letters! {
    /// Rows of a Raft group, after the reserved prefix.
    RaftRow {
        /// The [`CommitRow`]s.
        Commit = b'C',
        /// The other shards in which a lease has guests.
        Guests = b'G',
        /// The last step of a reshard.
        Freeze = b'F',
        /// The ID above which the shard assigns the IDs of leases.
        LeaseFloor = b'I',
        /// The journal of a Redis collection: its generation, or a part of its bytes.
        Journal = b'J',
        /// A journal that only the history refers to.
        RetiredJournal = b'K',
        /// A key with a deadline, by the stored ID of its lease.
        DeadlineLease = b'L',
        /// The progress of the passes into a new shard: of all old shards, or of one.
        Passes = b'P',
        /// An automatic idempotency key, by its entry.
        AutomaticKeyOrder = b'a',
        /// The shard's clock, and the [`ClockRow`]s.
        Clock = b'b',
        /// The clock and the totals of idempotency keys, or the revision of a restore that replaced their data.
        IdempotencyClock = b'c',
        /// A page of a Redis collection.
        Page = b'd',
        /// A Redis key, by its deadline.
        Expiry = b'e',
        /// The record of a Redis key with pages or a deadline.
        KeyRecord = b'f',
        /// The members of the group.
        Members = b'g',
        /// An event of the history.
        Event = b'h',
        /// A restored collection that has no key yet.
        Incoming = b'i',
        /// The totals of the records of Redis keys.
        RedisTotals = b'j',
        /// An idempotency key, with its outcome.
        IdempotencyKey = b'k',
        /// A lease, or the number of leases.
        Lease = b'l',
        /// A key that is bound to a lease.
        LeasedKey = b'm',
        /// The queues of locks.
        Queue = b'n',
        /// An idempotency key, by its entry.
        IdempotencyOrder = b'o',
        /// A further part of an idempotency key's outcome.
        OutcomeChunk = b'p',
        /// The mark of a running restore.
        Restore = b'r',
        /// A dependency on another group's log.
        Frontier = b's',
        /// The first index of a term.
        Term = b't',
        /// The mark that a write could be acknowledged before its commit.
        EarlyAck = b'u',
        /// A replaced or deleted version of a key.
        Version = b'v',
        /// The revision up to which the history is compacted.
        HistoryFloor = b'w',
        /// The [`ProvisionalRow`]s.
        Provisional = b'x',
        /// A collection whose pages are being removed.
        Dropped = b'y',
        /// The [`StreamRow`]s.
        Stream = b'z',
    }

    /// Rows after [`RaftRow::Commit`].
    CommitRow {
        /// A decided transaction across shards, until all its parts are finished.
        Decision = b'd',
        /// One row: the marks and counters of these transactions.
        Head = b'h',
        /// This shard's part of a transaction that another shard decides.
        Part = b'p',
    }

    /// Rows after [`RaftRow::Clock`].
    ClockRow {
        /// The clock of deadlines.
        Deadlines = b'd',
        /// A revision, with a span of wall-clock time.
        TimeMark = b'm',
        /// The number of the next time mark.
        NextTimeMark = b'n',
        /// The beginning and the end of an outage.
        Outage = b'o',
        /// A revision, with a time on the shard's clock.
        RevisionAge = b'r',
    }

    /// Rows after [`RaftRow::Provisional`].
    ProvisionalRow {
        /// Number of a decision, number of a piece, and the piece: the content of a difference.
        Pieces = b'b',
        /// Number of a decision: the decision, while it is a listed difference.
        Differences = b'd',
        /// Number of a decision: the decision.
        Decisions = b'e',
        /// Writer and number of a write: the number of its decision.
        Writes = b'f',
        /// Length of a counter's key, the key, node and disk: the remaining amount.
        Reservations = b'g',
        /// One row: an upper bound for the indexes of entries whose idempotency keys were forgotten.
        Forgotten = b'i',
        /// Revision: writer and number of the write that made it.
        Revisions = b'r',
        /// One row: the progress of a running restore.
        Restore = b's',
        /// One row: the sums over the other rows.
        Totals = b't',
        /// Writer: the entry that started a restore, and the number of the writer's last write that is decided in it.
        RestoredWriters = b'v',
        /// Writer: the number of its last reconciled write.
        Writers = b'w',
    }

    /// Rows after [`RaftRow::Stream`].
    StreamRow {
        /// A partition of another shard that may have consumed records.
        Consumed = b'C',
        /// The defaults of Kafka's topics.
        Defaults = b'D',
        /// A lower bound for the end of a partition of another shard.
        End = b'E',
        /// A delayed record with a name, or a schedule.
        Named = b'F',
        /// A transactional producer in another shard than shard 0.
        Guest = b'G',
        /// The shards that may have a guest of an open transaction.
        Hosts = b'H',
        /// A recent change of the list of streams.
        Journal = b'J',
        /// The numbers of delayed records and schedules.
        DelayedCounts = b'K',
        /// The first shards of deleted streams.
        LastShards = b'L',
        /// A delayed record or a schedule, by its ID.
        DelayedId = b'N',
        /// The jobs of a shared group in a partition.
        JobQueue = b'Q',
        /// A range of unfinished jobs.
        JobSpan = b'R',
        /// The offsets that a recovery has skipped in a partition.
        Skipped = b'S',
        /// A range of unfinished jobs, by its state and time.
        JobTurn = b'T',
        /// A key of jobs, its indexes, or its override.
        JobKeys = b'U',
        /// A delayed record, by its stream and time.
        DelayedOrder = b'W',
        /// An aborted transaction.
        Aborted = b'a',
        /// A block of record batches.
        Block = b'b',
        /// A closed segment.
        Segment = b'c',
        /// A delayed record.
        Delayed = b'd',
        /// A leader epoch.
        Epoch = b'e',
        /// One of several shards.
        Shard = b'f',
        /// A consumer group.
        Group = b'g',
        /// The clock and the counters of all streams.
        Head = b'h',
        /// A stream of an unfinished restore.
        Hidden = b'i',
        /// A delayed record of an unfinished restore.
        HiddenDelayed = b'j',
        /// The history of a spread stream.
        Spread = b'k',
        /// A partition.
        Partition = b'l',
        /// The members of a Kafka group.
        Membership = b'm',
        /// The name of a stream, by its ID.
        Name = b'n',
        /// An offset, with its delivery attempts.
        Progress = b'o',
        /// A producer.
        Producer = b'p',
        /// The sequence numbers of a producer.
        Sequence = b'q',
        /// The mark of deleted streams.
        Deleted = b'r',
        /// A stream.
        Stream = b's',
        /// A timer.
        Timer = b't',
        /// The progress of a restore.
        Restore = b'u',
        /// A change of a spread stream that another shard may lack.
        Uncopied = b'v',
        /// A partition of an unfinished restore.
        HiddenPartition = b'w',
        /// A producer, by its transactional ID.
        Transactional = b'x',
        /// The start of a partition of another shard.
        Start = b'y',
    }

    /// Rows of a Paxos group, after the reserved prefix.
    PaxosRow {
        /// The ballots of a key.
        Ballots = b'b',
        /// The floor for keys without a register.
        Floor = b'f',
        /// The latest topology of any proposer.
        Topology = b'p',
    }

    /// Stored parts of a leaderless replica's rows.
    LeaderlessPart {
        /// A [`LeaderlessRow`], or the beginning of a long row.
        First = b'r',
        /// A further part of a long row.
        Continuation = b'x',
    }

    /// Rows of a leaderless replica.
    LeaderlessRow {
        /// A superseded write.
        Superseded = b'c',
        /// A key, by its expiry time.
        Expiry = b'e',
        /// The index of the floors of increments.
        Floor = b'f',
        /// A key, in the order of keys.
        Key = b'k',
        /// The replica's own metadata.
        Own = b'm',
        /// A piece of a large value.
        ValuePiece = b'p',
        /// The empty row that exists once operations follow `values::Rules::Concurrent`.
        ConcurrentRules = b'r',
        /// A piece of a long record.
        RecordPiece = b's',
        /// A value.
        Value = b'v',
    }

    /// Rows of a node's provisional log.
    ProvisionalLogRow {
        /// The number of the disk, 8 bytes big-endian.
        Disk = b'd',
        /// A pending write. Its writer and its number follow.
        Write = b'w',
    }
}

impl RaftRow {
    /// The key of a row of this kind.
    #[inline]
    pub fn key(self, parts: &[&[u8]]) -> Vec<u8> {
        reserved_key(self as u8, parts)
    }

    /// The first key after all rows of this kind.
    pub fn end(self) -> Vec<u8> {
        reserved_key(self as u8 + 1, &[])
    }

    /// The bytes of a key after the letter; `None` if the key is of another kind.
    #[inline]
    pub fn suffix(self, key: &[u8]) -> Option<&[u8]> {
        key.strip_prefix(&RESERVED_KEY_PREFIX)?.strip_prefix(&[self as u8])
    }
}

impl ProvisionalRow {
    /// The key of a row of this kind.
    pub fn key<const N: usize>(self, numbers: [u64; N]) -> Vec<u8> {
        RaftRow::Provisional.key(&[&[self as u8], numbers.map(u64::to_be_bytes).as_flattened()])
    }
}

#[inline]
fn reserved_key(letter: u8, parts: &[&[u8]]) -> Vec<u8> {
    let parts_bytes: usize = parts.iter().map(|part| part.len()).sum();
    let mut key = Vec::with_capacity(RESERVED_KEY_PREFIX.len() + 1 + parts_bytes);
    key.extend_from_slice(&RESERVED_KEY_PREFIX);
    key.push(letter);
    parts.iter().for_each(|part| key.extend_from_slice(part));
    key
}
