//! The replicated state machine of one group: revisions over keys.
//!
//! Guarantee G-APPLY: two replicas that applied the same entries have the same rows and the same
//! state hash. Nothing here reads a clock, a random number or anything but its arguments.
//!
//! The crate has floors. Each floor names only the floors below it, and nothing through this root, which
//! `cargo xtask tidy` checks.
//!
//! | floor | folder | content |
//! |---|---|---|
//! | 6 | `apply` | the order in which an entry is applied, a leader's pending rows, and recoveries |
//! | 5 | `composite` | the features that run other commands: the commit across shards, and provisional writes |
//! | 4 | `dispatch` | the enums of commands and queries, and one `match` each for codec, validation, shard, footprint and effect |
//! | 3 | `features` | one module for each further kind of command, in a fixed order |
//! | 2 | `keys` | a put, a deletion and reads, with revisions, history, counts and pages |
//! | 1 | `outcome` | the outcomes of all commands |
//! | 0 | `rows` | the layouts of rows, the clock, limits, and the helpers of codecs |

#[cfg(all(feature = "planted", not(debug_assertions)))]
compile_error!("feature `planted` contains deliberate bugs: it needs debug assertions");

/// Whether a deliberate bug acts: `false` in builds without bugs.
macro_rules! has_bug {
    ($bug:ident) => {
        types::has_bug!(types::Planted::$bug.is_planted())
    };
}

mod apply;
mod composite;
mod dispatch;
mod features;
mod keys;
mod outcome;
mod rows;

pub use apply::pending::{Pending, PendingEffect};
pub use apply::{
    ApplyError, apply, apply_with, once::key_outweighs_removal, recovery, size::changes_more_than,
};
pub use composite::{commit, provisional};
pub use dispatch::answer::{answer, answer_at, answer_rewind};
pub use dispatch::entry::{self, EarlyAck, LogCommand, Terms};
pub use dispatch::merged::{Merged, Merger};
pub use dispatch::query::{Query, QueryAnswer};
pub use dispatch::{codec, command::Command, limits::deletes_more_than};
pub use features::idempotency::{self, IdempotencyKey, IdempotencyTerms};
pub use features::lease::{self, LeaseAnswer, LeaseCommand, LeaseQuery, LockHolder, LockWait};
pub use features::restore::{self, Restore};
pub use features::txn::{Compare, Keys, Member, PutLease, PutValue, ReadSet, Relation, Target, Txn, TxnOp};
pub use features::{clock, members, operate::ValueRow, program, reshard, rewind};
pub use keys::counts::{COUNT_UNLIMITED, KeyCounts};
pub use keys::history::{self, with_whole_value};
pub use keys::pages::{Page, merge_pages, shard_limit};
pub use keys::{fence::Fence, write::Expect};
pub use outcome::txn::{TxnOutcome, TxnRefusal, TxnResult};
pub use outcome::{Effect, Outcome, lease::LeaseOutcome};
pub use rows::range::{KeyRange, just_above, prefix_range};
pub use rows::redis::{RedisOnly, is_notice, value_or_notice};
pub use rows::sharding::{Placement, checked_shard, holders_in, no_copy_here};
pub use rows::term_table::{TERMS_MAX, TermLookup, TermTable, acknowledges_early, term_of};
pub use rows::{
    digest::RangeDigest, encoding::DecodeError, entry_limits::EntryLimits, frontier::frontier, item::Item,
    kind, leases::LeaseRecord, overlay::PendingRows,
};
