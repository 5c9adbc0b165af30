//! A node's part in backups: it exports its state as the sections of a backup file, and restores such sections.
//!
//! The entry points return boxed futures, so their code is compiled here and not in the callers.

mod export;
mod hidden_fields;
mod majority;
mod notes;
pub mod offsets;
pub mod plan;
mod rebuilt;
mod restore;
mod running;
mod state;
pub mod stopped;
pub mod withheld;

pub use export::{Emit, ExportError};
pub use restore::{Target, restore_shard};
pub use running::{CLIENT_PAUSE_MAX, SectionStream, ShardRequest, export_shard};
pub use state::{
    cluster::{export_cluster, restore_cluster},
    provisional::export_pending,
};
