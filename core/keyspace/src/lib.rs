//! The replicated state machine of one group: revisions over keys.
//!
//! Guarantee G-APPLY: two replicas that applied the same entries have the same rows and the same
//! state hash. Nothing here reads a clock, a random number or anything but its arguments.

#[cfg(all(feature = "planted", not(debug_assertions)))]
compile_error!("feature `planted` contains deliberate bugs: it needs debug assertions");

/// Whether a deliberate bug acts: `false` in builds without bugs.
macro_rules! has_bug {
    ($bug:ident) => {
        types::has_bug!(types::Planted::$bug.is_planted())
    };
}

pub mod apply;
pub mod clock;
pub mod codec;
pub mod command;
pub mod commit;
mod counts;
pub mod entry;
mod entry_limits;
mod entry_size;
mod frontier;
pub mod history;
pub mod idempotency_key;
pub mod kind;
pub mod lease;
pub mod members;
mod messages;
mod operate;
mod pages;
mod pending;
mod placement;
pub mod prefix;
pub mod program;
pub mod provisional;
pub mod query;
mod records;
pub mod recovery;
mod redis_only;
pub mod remembered;
pub mod reshard;
pub mod restore;
pub mod rewind;
mod shown;
mod streams;
mod term_table;
pub mod txn;
pub mod validate;

pub use apply::{ApplyError, Effect, apply, apply_with};
pub use codec::DecodeError;
pub use command::{Command, Expect, Item, KeyRange, Outcome, Query, QueryAnswer};
pub use counts::{COUNT_UNLIMITED, KeyCounts};
pub use entry::{EarlyAck, IdempotencyTerms, LogCommand, Terms};
pub use entry_limits::EntryLimits;
pub use entry_size::{changes_more_than, deletes_more_than};
pub use frontier::frontier;
pub use idempotency_key::IdempotencyKey;
pub use lease::{
    Fence, LeaseAnswer, LeaseCommand, LeaseOutcome, LeaseQuery, LeaseRecord, LockHolder, LockWait,
};
pub use operate::ValueRow;
pub use pages::{Page, just_above, merge_pages, shard_limit};
pub use pending::{Pending, PendingEffect, PendingRows};
pub use placement::{Placement, checked_shard, holders_in, no_copy_here};
pub use prefix::prefix_range;
pub use query::answer;
pub use redis_only::{RedisOnly, is_notice, value_or_notice};
pub use restore::Restore;
pub use shown::with_whole_value;
pub use term_table::{TERMS_MAX, TermLookup, TermTable, acknowledges_early, term_of};
pub use txn::{
    Compare, Keys, PutLease, PutValue, RangeDigest, Relation, Target, Txn, TxnOp, TxnOutcome, TxnRefusal,
    TxnResult,
};
