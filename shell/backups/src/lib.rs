//! A node's part in backups: it exports a shard as the sections of a backup file, and restores such sections. It
//! also sends the passes of a reshard.
//!
//! The crate reaches the node and the time only through [`NodeCalls`], so the server and the simulator run the same code.
//! The entry points return boxed futures, so their code is compiled here and not in the callers.

#[cfg(all(feature = "planted", not(debug_assertions)))]
compile_error!("feature `planted` contains deliberate bugs: it needs debug assertions");

mod calls;
pub mod capacity;
mod export;
mod generation;
mod majority;
mod notes;
mod numbers;
pub mod offsets;
mod pacing;
mod passes;
pub mod plan;
mod rebuilt;
mod restore;
mod runs;
mod state;
pub mod withheld;

pub use calls::{Call, NodeCalls, WriteCount};
pub use export::{Authority, Emit, ExportError, ShardExport};
pub use generation::generation_among;
pub use majority::Majority;
pub use passes::{BATCH_CHANGES, PassBudget, continue_pass};
pub use restore::{Target, all, damaged, inconsistent, invalid, look_up_all, restore_shard};
pub use state::{provisional::pending_write, streams::stream_names};
