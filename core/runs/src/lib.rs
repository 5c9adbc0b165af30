//! Durable functions. `core/runs/README.md` has the method and the formats.
//!
//! A run is a set of hidden keys with one tag, and a wakeup is a job in its function's queue. Each operation reads the
//! run's keys, decides without I/O, and writes one transaction that compares the run's header. The crate uses no
//! runtime, so the server and the simulator run the same code.
//!
//! Not promised: an effect outside the keyspace can repeat.

#[cfg(all(feature = "planted", not(debug_assertions)))]
compile_error!("feature `planted` contains deliberate bugs: it needs debug assertions");

/// Whether a deliberate bug acts: `false` in builds without bugs.
macro_rules! has_bug {
    ($bug:ident) => {
        types::has_bug!(types::Planted::$bug.is_planted())
    };
}

mod batches;
mod claims;
mod commits;
mod control;
mod draft;
mod ends;
mod inspect;
mod joint;
mod keys;
pub mod limits;
mod model;
mod queue;
mod records;
mod removal;
mod search;
mod snapshot;
mod start;
mod store;
mod sweep;
mod waits;
mod work;

pub use control::{advance, cancel, resume, signal};
pub use inspect::{all_functions, counts, list, results, show};
pub use keys::{digest_in, digest_of, ended_range, tag_of};
pub use model::*;
pub use queue::{QUEUE_PREFIX, declare, functions, queue_name};
pub use records::is_step_with_writes;
pub use removal::{delete, force_delete};
pub use search::Search;
pub use start::{start, start_in_txn};
pub use store::{Store, is_shard_stopped};
pub use sweep::{SweepCursor, sweep};
pub use work::work;
