//! Connects [`backups`] to a server: its permissions, users, threads and clocks.
//!
//! The entry points return boxed futures, so their code is compiled here and not in the callers.

mod calls;
mod check;
mod cluster;
mod passes;
mod running;
mod senders;
pub mod stopped;

pub use calls::ServerCalls;
pub use check::{check_restore, end_generation};
pub use cluster::{export_cluster, restore_cluster};
pub use running::{CLIENT_PAUSE_MAX, SectionStream, ShardRequest, export_pending, export_shard};
pub use senders::send_reshards;
