//! The effects of Redis programs: changes of keys, of their deadlines, and of the pages of their collections.
//!
//! A leader runs a program once, and logs the rows that it changed. Applying such an entry interprets no page.
//! Every page belongs to the collection of exactly one key, or to a dropped collection whose pages the leader
//! removes in steps. `docs/internals/state-format.md` has the rows.

pub(crate) mod codec;
mod deadline_leases;
mod journal;
pub(crate) mod pieces;
pub(crate) mod restore;
mod rows;
mod run;
mod strings;
mod whole;
mod writer;

pub use codec::{is_program_entry, origin_in};
pub use deadline_leases::may_be_deadline;
pub(crate) use deadline_leases::{
    DeadlineLease, DeadlinePuts, LeaseSearch, SEARCH_ROWS_MAX, lease_of_deadline, renew_deadline,
};
pub(crate) use journal::reclaim_journals;
pub use journal::{Journal, JournalAppend, has_journal, has_retired_journals};
pub use pieces::Piece;
pub use rows::{
    DueKey, Totals, dropped, due_keys, first_deadline, has_page, next_collection, page, record,
    record_beyond_value, totals, visit_page_sizes, visit_pages, visit_records,
};
pub(crate) use rows::{has_had_records, has_records};
pub(crate) use run::run;
pub use strings::{
    STRING_LETTER, STRING_PART_BYTES, StringSplit, put_overwrite, read_string, stored_piece, string_journal,
    string_journal_bytes, string_part, string_pieces,
};
pub use whole::{MARK, assemble, put_member};
pub(crate) use writer::{KeptParts, drop_records, keep_record, reclaim, set_deadline};

use bytes::Bytes;
use types::{LeaseId, NodeId};

/// Most pages that a leader removes with one [`crate::Command::ReclaimPages`].
pub const RECLAIM_PAGES_MAX: u32 = 1_024;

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

/// A replacement of some bytes of a page.
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct Splice {
    /// Offset in the page as it was before the entry.
    #[prost(uint32, tag = "1")]
    pub at: u32,
    /// Number of bytes that are removed from there on.
    #[prost(uint32, tag = "2")]
    pub removed: u32,
    /// The bytes that take their place.
    #[prost(bytes = "bytes", tag = "3")]
    pub inserted: Bytes,
}

/// A change of one key or page.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Change {
    /// Writes a new version of a key.
    Put {
        /// The key.
        key: Bytes,
        /// The value; `None` keeps the value of an existing key.
        value: Option<Bytes>,
        /// The lease that the key is bound to from now on.
        lease: Option<LeaseId>,
        /// The key's record from now on. Its collection is new, or belonged to a key that the entry changes.
        record: KeyRecord,
    },
    /// Removes a key with its record, if it exists.
    Delete {
        /// The key.
        key: Bytes,
    },
    /// Writes a page of at most [`types::limits::PAGE_BYTES_MAX`] bytes. A missing page counts as empty.
    SplicePage {
        /// The page.
        page: PageId,
        /// The replacements, in ascending order and without overlap.
        splices: Vec<Splice>,
    },
    /// Removes a page, if it exists.
    DeletePage {
        /// The page.
        page: PageId,
    },
    /// Extends, replaces or ends the journal of a changed key's collection. Written after [`Change::ShowRecords`].
    Journal(JournalAppend),
    /// Lets the other APIs see deadlines as leases from now on, and collections get journals. Earlier entries thus keep
    /// their effects. Written from cluster version 9 on.
    ShowRecords(ShardNumber),
    /// Attaches a [note](crate::history::Revision::note) to the entry's revision. The entry then takes a revision even
    /// if it changes no key. Written from cluster version 10 on.
    Note(Bytes),
    /// Gives pages to a string. It precedes the entry's changes of these pages. Written from cluster version 12 on.
    SplitString(StringSplit),
}

/// The forwarded request that an entry answers.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Origin {
    /// The node that forwarded the request.
    pub node: NodeId,
    /// That node's boot number.
    pub boot: u64,
    /// The number of the forward.
    pub number: u64,
    /// The encoded result of the program.
    pub result: Bytes,
}

/// The changes of one program. They take one revision if they change a key. Written from cluster version 8 on.
///
/// The outcome is that of a transaction without results. Any other outcome means that nothing changed:
/// [`crate::Outcome::Conflict`] at another index or for changes that do not fit the rows,
/// [`crate::Outcome::OverQuota`], or [`crate::Outcome::Lease`] for a lease that cannot have the key.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ProgramEntry {
    /// The log index that the changes were computed for.
    pub index: u64,
    /// At most one change for each key and page, in any order. A collection is dropped if it is new or belonged to a
    /// changed key, and no [`Change::Put`] names it.
    pub changes: Vec<Change>,
    /// The request, if another node waits for the entry.
    pub origin: Option<Origin>,
}
