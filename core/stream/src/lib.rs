//! Ordered streams in a Raft group. `core/stream/README.md` has the method and the formats.

#[cfg(all(feature = "planted", not(debug_assertions)))]
compile_error!("feature `planted` contains deliberate bugs: it needs debug assertions");

/// Whether a deliberate bug acts: `false` in builds without bugs.
macro_rules! has_bug {
    ($bug:ident) => {
        types::has_bug!(types::Planted::$bug.is_planted())
    };
}

mod api;
pub mod batch;
mod codec;
pub mod compact;
pub mod consume;
pub mod limits;
mod machine;
#[cfg(feature = "planted")]
mod planted;
mod validate;
mod versions;

pub use api::*;
pub use codec::{decode, encode, encoded_bytes};
pub use machine::{
    DelayedRecord, DispatchPage, EMPTIED_MEMBERSHIP, Gaps, Hold, ListState, LocatedBlocks, Machine,
    PartitionEnd, TrimPage, TxnEffects, Writes, WrittenStreams, answer, answer_without_held,
    begins_transaction, by_shard_clock, check_invariants, copy_of_changes, create_revision,
    dead_letter_stream, dispatch_page, dispatch_times, due_trims, export, has_assigned_file, list_state,
    locate, needs_all_replicas, needs_clock, new_starts, next_copy, partition_ends, passes, stream_names,
    wants_tick,
};
pub use validate::validate_name;
pub use versions::{RuleLimits, RuleSet};
