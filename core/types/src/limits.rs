//! Every limit that a user or a peer can reach, in one place, with its default and reason.

use crate::rows::RaftRow;

/// Longest key, in bytes. Keys are stored in index pages and in memory. Typical keys of etcd and Redis are much
/// shorter.
pub const KEY_BYTES_MAX: usize = 4 * 1024;
/// Largest value, in bytes: etcd's limit for a whole request. One entry must easily fit into a peer frame.
pub const VALUE_BYTES_MAX: usize = 1_536 * 1024;
/// Most items in one page of a range read.
pub const RANGE_ITEMS_MAX: u32 = 1_000;
/// Most keys that one page of a count counts. It examines rows without their values, for some milliseconds.
pub const COUNT_KEYS_MAX: u32 = 16_384;
/// Most bytes of keys and values in one page of a range read (one item is always returned).
pub const RANGE_BYTES_MAX: usize = 2 * 1024 * 1024;
/// Most compares, and most operations in each branch, of one transaction of the etcd API.
pub const TXN_OPS_MAX: usize = 128;
/// The same over HTTP. It leaves ten operations for each record of a default poll.
pub const TXN_LIST_MAX: usize = 1_024;
/// Most compares and operations of one transaction over HTTP, including nested ones. It bounds how long applying the
/// transaction delays others.
pub const TXN_ELEMENTS_MAX: usize = 4_096;
/// Most compares and operations of a transaction, including nested ones, whose keys the etcd API compares itself.
pub const TXN_PARTS_MAX: usize = 512;
/// Deepest nesting of a transaction of the HTTP API, including the outermost level.
pub const TXN_DEPTH_MAX: usize = 4;
/// Largest size of keys, values and bounds in one transaction, in bytes. A transaction is one log entry, which must
/// fit into a segment and a peer frame together with others.
pub const TXN_BYTES_MAX: usize = 2 * 1024 * 1024;
/// Most keys that one transaction compares in ranges, lists or counts. It bounds the time to apply the transaction.
/// Under the limits of the first release, deleted keys count too.
pub const TXN_KEYS_MAX: u64 = 100_000;
/// Most keys that one transaction deletes in ranges. Each takes about 850 bytes of every replica's memory until the
/// next checkpoint (`docs/internals/figures.md`).
pub const TXN_DELETED_KEYS_MAX: u64 = 500_000;
/// Most bytes of these keys, without their values, if they are more than [`TXN_KEYS_MAX`].
pub const TXN_DELETED_KEY_BYTES_MAX: u64 = 64 * 1024 * 1024;
/// Most bytes of keys and values that one transaction reads, for its results or its compares. The response must fit
/// into a peer frame.
pub const TXN_READ_BYTES_MAX: u64 = 4 * 1024 * 1024;
/// Most bytes of values that one transaction replaces or deletes under the limits of the first release.
pub const OLD_TXN_SUPERSEDED_BYTES_MAX: u64 = 32 * 1024 * 1024;
/// Most unfinished parts of transactions across shards in one shard. Further transactions are rejected with `OVERLOADED`.
pub const PARTS_MAX: usize = 4_096;
/// Most bytes of such parts. Each replica keeps them in memory.
pub const PARTS_BYTES_MAX: usize = 8 * 1024 * 1024;
/// Most transactions across shards that prepare together, and so share one turn on a key.
pub const CONVOY_SEATS: u64 = 64;
/// Most changes of keys and pages in the log entry of one Redis program. More would not fit into the entry.
pub const PROGRAM_CHANGES_MAX: usize = 500_000;
/// Largest Redis program, and its largest log entry, in bytes. The rest of a peer frame is for the other fields.
pub const PROGRAM_BYTES_MAX: usize = REDIS_VALUE_BYTES_MAX + 768 * 1024;
const _: () = assert!(PROGRAM_BYTES_MAX < FRAME_BYTES_MAX);
/// Largest page of a Redis collection, in bytes. A page is the value of a row.
pub const PAGE_BYTES_MAX: usize = VALUE_BYTES_MAX;
/// Largest string, list element, hash value or message that a command of the Redis API carries, in bytes. It takes
/// several pages, and one log entry. The limits of all paths of such a value, and of Kafka's records, derive from it.
pub const REDIS_VALUE_BYTES_MAX: usize = 7 * 1024 * 1024;
/// Largest member of a Redis set or sorted set, or name of a field, in bytes. A sorted set stores each member twice.
pub const REDIS_MEMBER_BYTES_MAX: usize = REDIS_VALUE_BYTES_MAX / 2;
/// Largest string of the Redis API that commands build from parts, in bytes: Redis' own limit, which has 2^32 bits.
pub const REDIS_STRING_BYTES_MAX: usize = 512 * 1024 * 1024;
/// Most bytes of previous values that one revision sends to its watchers. Further ones are omitted, and can be read
/// at the revision before.
pub const WATCH_PREV_BYTES_MAX: usize = 2 * 1024 * 1024;
/// Bytes of changes that a watcher may have pending. At the limit it stays at its position, which costs nothing. A
/// revision is sent as a whole, so a single one may exceed the limit.
pub const WATCH_BUFFER_BYTES_MAX: u64 = 64 * 1024;
/// Size of the newest changes of a group that its watchers share in memory, in bytes. Watchers further behind read
/// the history in the state store.
pub const WATCH_RECENT_BYTES_MAX: usize = 1024 * 1024;
/// Shortest time to live of a lease, in milliseconds: ten ticks of a node, within which it can be renewed.
pub const LEASE_TTL_MS_MIN: u64 = 200;
/// Longest time to live of a lease, in milliseconds: what etcd allows, some 285 years.
pub const LEASE_TTL_MS_MAX: u64 = 9_000_000_000 * 1_000;
/// Most leases of a group. Their leader keeps their times in memory, about 100 bytes for each. A new leader first
/// reads them, some in each poll ([`crate::Limits::leases_per_poll`]).
pub const LEASES_MAX: u64 = 2_000_000;
/// The same limit in the first release, whose entries keep their effects.
pub const OLD_LEASES_MAX: u64 = 262_144;
/// Most keys of one lease in one shard. One entry removes them all, however full the disk is.
pub const LEASE_KEYS_MAX: u64 = 100_000;
/// Most leased keys that the event loop removes at once, in a tenth of a second. It limits the lease of a key's expiry,
/// and every lease under the limits of the first release.
pub const SMALL_LEASE_KEYS_MAX: u64 = 16_384;
/// Longest key that may be bound to a lease, in bytes, since records repeat it after a prefix.
pub const LEASED_KEY_BYTES_MAX: usize = 4_000;
/// Most requests that wait at a group's leader for a lock or for events of an election.
pub const LOCK_WAITS_MAX: usize = 1_024;
/// Most waiting places of a lock that a response counts.
pub const LOCK_QUEUE_COUNT_MAX: u64 = 1_000;
/// Longest name of a lock, in bytes: its keys have up to 17 more.
pub const LOCK_NAME_BYTES_MAX: usize = 1_024;
/// Time without votes after a message from a leader, and after a node's start, in milliseconds of the node's own
/// clock. Leaders' leases depend on it. It is part of the protocol, not of the configuration, so that it is the
/// same on every node. It is two ticks shorter than the usual election timeout, so that it normally delays no
/// election.
pub const VOTE_REFUSAL_MS: u64 = 360;
/// Bound on the difference between the speeds of two nodes' clocks, as one part in this number. Beyond it, a read
/// by lease can be stale. Real clocks differ by less than one part in 5,000.
pub const READ_LEASE_DRIFT: u64 = 10;
/// Largest request to the etcd API, in bytes: etcd's default limit (`--max-request-bytes`), and the overhead that
/// its protocol adds.
pub const ETCD_REQUEST_BYTES_MAX: usize = ETCD_OPERATION_BYTES_MAX + 512 * 1024;
/// Largest change through the etcd API, in bytes: etcd's default limit (`--max-request-bytes`).
pub const ETCD_OPERATION_BYTES_MAX: usize = 1_536 * 1024;
/// Longest keyspace name, in bytes.
pub const KEYSPACE_NAME_BYTES_MAX: usize = 64;
/// Most keyspaces of a cluster. Each is a Raft group on every node with its own timers and heartbeats, so the load
/// of an idle node grows with their number.
pub const KEYSPACES_MAX: usize = 256;
/// Most groups of all keyspaces of a cluster, including all shards; see [`KEYSPACES_MAX`].
pub const GROUPS_MAX: u64 = 1_024;
/// Most shards of a keyspace. Each is a group with its own timers and log on every node. Group numbers are spaced
/// by this number, so it is part of the format of a cluster's data and never changes.
pub const SHARDS_MAX: u32 = 64;
/// Longest pause of writes for one round of a read of several shards, in milliseconds.
pub const CUT_PAUSE_MS_MAX: u64 = 1_000;
/// Longest pause of transactions across shards for the cut of a backup, in milliseconds.
pub const BACKUP_PAUSE_MS_MAX: u64 = 8_000;
/// Longest pause of transactions across shards for a cut of the standby side, in milliseconds.
pub const STANDBY_PAUSE_MS_MAX: u64 = 1_000;
/// Highest lag of the standby side at which a switch begins, in milliseconds.
pub const SWITCH_LAG_MS_MAX: u64 = 10_000;
/// Longest time for which a node keeps a backup's cut that is neither read nor renewed, in milliseconds.
pub const FORK_IDLE_MS_MAX: u64 = 60_000;
/// Most cuts of one shard that a node keeps for backups. A further cut replaces the least recently used.
pub const SHARD_FORKS_MAX: usize = 4;
/// Most voters that a cluster grows to. Each further voter costs every write a message, and adds little safety.
pub const VOTERS_MAX: usize = 7;

/// Most nodes and invitations that a cluster grows to, including learners and nodes that leave.
pub const NODES_MAX: usize = 64;

/// Fewest replicas of a balanced shard, and their default number. With fewer, a dead node could not be replaced.
pub const PLACED_REPLICAS_MIN: u32 = 3;

/// Number of disks that have voted, after which a cluster invites no further node. One row records them all, and each
/// keeps an entry in the version vectors of leaderless groups.
pub const DISKS_MAX: usize = 500;

/// Time for which an invitation admits a node, in milliseconds.
pub const INVITATION_MS: u64 = 60 * 60 * 1_000;

/// Longest address or zone of a node, in bytes.
pub const ADDRESS_BYTES_MAX: usize = 255;

/// Largest peer frame, in bytes, both before and after decompression.
pub const FRAME_BYTES_MAX: usize = 8 * 1024 * 1024;
/// Most peer messages in one frame.
pub const FRAME_MESSAGES_MAX: usize = 4_096;
/// Uncompressed bytes of one snapshot chunk.
pub const SNAPSHOT_CHUNK_BYTES: usize = 256 * 1024;
/// Longest idempotency key, in bytes; a UUID has 36. Its record repeats it twice.
pub const IDEMPOTENCY_KEY_BYTES_MAX: usize = 255;
/// Beginning of the idempotency keys that client libraries make for their own retries.
pub const AUTOMATIC_KEY_PREFIX: &str = "~auto:";
/// Time for which such a key is remembered at any rate of writes, in milliseconds.
pub const AUTOMATIC_KEY_TTL_MS: u64 = 10 * 60 * 1_000;
/// Longest encoded outcome that is kept for an idempotency key, in bytes. It is stored in rows of some tens of
/// bytes each.
pub const OUTCOME_BYTES_MAX: usize = 4 * 1024;
/// Most provisional writes of a shard that are pending on one node or held. Further ones are rejected with
/// `OVERLOADED`.
pub const PROVISIONAL_WRITES_MAX: u64 = 10_000;
/// Most bytes of such writes. Each node keeps its pending writes in memory.
pub const PROVISIONAL_BYTES_MAX: u64 = 16 * 1024 * 1024;
/// Longest key of a provisional write or a reservation, in bytes, since records repeat it after a prefix.
pub const PROVISIONAL_KEY_BYTES_MAX: usize = 4_000;
/// Largest value, or encoded operations, of a provisional write, in bytes.
pub const PROVISIONAL_VALUE_BYTES_MAX: usize = 1024 * 1024;
/// Most starts of nodes whose provisional writes are pending on one node. Each takes an entry in version vectors.
pub const PROVISIONAL_WRITERS_MAX: usize = 100;
// Only voters accept provisional writes, so one vector can name the writers of all sides of a partition.
const _: () = assert!(VOTERS_MAX * PROVISIONAL_WRITERS_MAX <= crate::clock::VERSION_VECTOR_ACTORS_MAX);
/// Most unacknowledged differences of a shard. At the limit nodes accept no provisional writes, and no difference is
/// dropped.
pub const DIFFERENCES_MAX: u64 = 100_000;
/// Most bytes of such differences.
pub const DIFFERENCES_BYTES_MAX: u64 = 256 * 1024 * 1024;
/// Prefix of the keys of a group's own records. They sort after all clients' keys, and no UTF-8 text contains the
/// byte `0xff`.
pub const RESERVED_KEY_PREFIX: [u8; 8] = [0xff; 8];

/// Prefix of the keys of durable functions. They are the last keys before the reserved ones, and ordinary keys for the
/// state machine. The gateway hides them from clients. The prefix is long, so that no client has such a key.
pub const RUN_KEY_PREFIX: [u8; 20] = {
    let mut prefix = [0xff; 20];
    prefix[7] = 0xfe;
    prefix
};

/// Whether a key is reserved for the group's own records: see [`RESERVED_KEY_PREFIX`].
#[inline]
pub fn is_reserved_key(key: &[u8]) -> bool {
    key.starts_with(&RESERVED_KEY_PREFIX)
}

/// Whether a key belongs to a record of the group's history. Such a record is written once, at a revision of its
/// own, by the entry that changes a client's key. Its key may be longer than a client's, and its value as long as a
/// client's.
#[inline]
pub fn is_history_key(key: &[u8]) -> bool {
    key.strip_prefix(&RESERVED_KEY_PREFIX)
        .and_then(RaftRow::of)
        .is_some_and(|kind| HISTORY_KINDS.contains(&kind))
}

/// The kinds of the records of the history, in the order of their keys.
pub const HISTORY_KINDS: [RaftRow; 2] = [RaftRow::Event, RaftRow::Version];

/// Whether a key belongs to a page of a Redis collection. Its value may be long, and counts towards the quota.
#[inline]
pub fn is_page_key(key: &[u8]) -> bool {
    RaftRow::Page.suffix(key).is_some_and(|numbers| numbers.len() == 16)
}

/// Whether a key belongs to a part of a Redis collection's journal. Its value may be long. Like the history, it does
/// not count towards the quota.
#[inline]
pub fn is_journal_key(key: &[u8]) -> bool {
    RaftRow::Journal.suffix(key).is_some_and(|numbers| numbers.len() == 24)
}

/// Whether a key belongs to a record of transactions across shards. Its value may be long.
#[inline]
pub fn is_commit_key(key: &[u8]) -> bool {
    RaftRow::Commit.suffix(key).is_some()
}

/// Longest key of a row, in bytes: that of a version in the history. It has a prefix of 9 bytes, the escaped key
/// (at most twice as long, plus 2 bytes at its end), and a revision of 8 bytes.
pub const ROW_KEY_BYTES_MAX: usize = RESERVED_KEY_PREFIX.len() + 1 + 2 * KEY_BYTES_MAX + 2 + 8;
