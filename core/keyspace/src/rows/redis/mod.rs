//! The rows that a key has besides its own: its deadline, and the pages and the journal of its Redis collection.
//!
//! Only Redis programs and restores create pages, but every write of a key must drop them, and every read must find the
//! whole value. So these rows lie below the keys. Every page belongs to the collection of exactly one key, or to a
//! dropped collection whose pages the leader removes in steps. `core/storage/STORE.md` has the rows.

mod deadline_leases;
mod journal;
mod layout;
mod notice;
mod pieces;
mod strings;
mod whole;
mod writer;

pub use deadline_leases::may_be_deadline;
pub use journal::{Journal, JournalAppend, has_journal, has_retired_journals};
pub use layout::{
    DueKey, Totals, dropped, due_keys, first_deadline, has_page, next_collection, page, record,
    record_beyond_value, totals, visit_page_sizes, visit_pages, visit_records,
};
pub use notice::{RedisOnly, is_notice, value_or_notice};
pub use pieces::Piece;
pub use strings::{
    STRING_LETTER, STRING_PART_BYTES, StringSplit, put_overwrite, read_string, stored_piece, string_journal,
    string_journal_bytes, string_part, string_pieces,
};
pub use whole::{MARK, assemble, put_member};

pub(crate) use deadline_leases::{
    Binding, DeadlineLease, LeaseSearch, SEARCH_ROWS_MAX, bound_keys, lease_of_deadline, renew_deadline,
};
pub(crate) use journal::{JOURNAL_CHUNK_BYTES, JournalWrite, RECLAIM_ROWS_MAX, reclaim_journals};
pub(crate) use layout::{
    dropped_at, dropped_key, has_had_records, has_records, incoming, incoming_key, page_key, page_of_key,
};
pub(crate) use notice::refuse_notice;
pub(crate) use pieces::{Pieces, drop_pieces, renumbered, replace_piece, replace_record};
pub(crate) use writer::{KeptParts, Writer, drop_records, keep_record, set_deadline};

/// The lowest number of a page that holds a part of a value that is too long for one page.
pub const FIRST_PART_PAGE: u64 = 1 << 62;
/// The letter in the head of a hash that has expiring fields. The history has no other trace of them.
pub const EXPIRING_HASH_LETTER: u8 = b'H';

/// The time at which a key expires.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Deadline {
    /// The time on the [clock of deadlines](crate::clock::DeadlineClock). The key is due from this reading on.
    pub clock_ms: u64,
    /// The requested time in milliseconds since the Unix epoch, for `EXPIRETIME`.
    pub wall_ms: u64,
}

/// The time at which the leader next looks for due fields of a hash.
///
/// The deadlines in a hash's pages are on a clock of its own, which runs with that of deadlines. A restore thus moves
/// all deadlines by changing only this pair, and interprets no page.
#[derive(Clone, Copy, PartialEq, Eq, prost::Message)]
pub struct FieldCheck {
    /// The time on the [clock of deadlines](crate::clock::DeadlineClock).
    #[prost(uint64, tag = "1")]
    pub clock_ms: u64,
    /// The same time on the hash's clock.
    #[prost(uint64, tag = "2")]
    pub hash_ms: u64,
}

impl FieldCheck {
    /// The reading of the hash's clock at a time on the clock of deadlines.
    pub fn hash_ms_at(self, clock_ms: u64) -> u64 {
        self.hash_ms.saturating_add(clock_ms).saturating_sub(self.clock_ms)
    }

    /// The same check, or one at this time if it is overdue.
    pub fn not_before(self, clock_ms: u64) -> FieldCheck {
        let clock_ms = clock_ms.max(self.clock_ms);
        FieldCheck { clock_ms, hash_ms: self.hash_ms_at(clock_ms) }
    }
}

/// The data of a key besides its row. The default record is not stored.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct KeyRecord {
    /// The collection whose pages hold the key's members.
    pub collection: Option<u64>,
    /// The key's expiry.
    pub deadline: Option<Deadline>,
    /// The expiry of fields in the collection. Written from cluster version 12 on.
    pub fields: Option<FieldCheck>,
}

/// A shard among those of its keyspace.
#[derive(Clone, Copy, PartialEq, Eq, prost::Message)]
pub struct ShardNumber {
    /// The shard, counted from 0.
    #[prost(uint32, tag = "1")]
    pub shard: u32,
    /// The number of shards.
    #[prost(uint32, tag = "2")]
    pub shards: u32,
}

/// The name of a page within its shard.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct PageId {
    /// The collection. A shard never uses its number again.
    pub collection: u64,
    /// The page within the collection.
    pub number: u64,
}
