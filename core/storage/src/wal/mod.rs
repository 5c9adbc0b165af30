//! The write-ahead log: the source of truth for the entries and hard states of all groups of a node.
//!
//! Guarantee G-LOG-DURABLE: an append that returned `Ok` from [`Wal::append`] is recovered, whole and in order, by
//! every later [`Wal::open`], until [`Wal::retain`] frees its segment. Recovery adds at most the one append that a
//! crash interrupted. Damaged bytes that were durable cause an error with the file and offset, and nothing is
//! rewritten.
//!
//! Damage in only the very last frame of the log looks like a torn write, and the frame is cut off. The loss of the
//! oldest segments looks like their freeing, so the caller compares each group's start with its checkpoint.
//!
//! The byte layout, and the state after each kind of crash, are in `core/storage/LOG.md`.

mod durable;
mod error;
mod groups;
mod layout;
mod log;
mod newest;
#[cfg(feature = "planted")]
mod planted;
mod record;
mod recovery;
mod spares;

pub use durable::DurableFrames;
pub use error::{AppendError, OpenError};
pub(crate) use layout::segment_sequence;
pub use layout::{FORMAT_VERSION, FRAME_HEADER_BYTES, SEGMENT_HEADER_BYTES};
pub use log::{SEGMENT_BYTES_MAX, SEGMENT_BYTES_MIN, Wal, WalOptions, WalStats};
pub use recovery::{RecoveredGroup, RecoveredWal, TornTail, read};
pub use spares::SPARES_MAX;

/// Whether a file of this name is a segment of the log.
pub fn is_segment(name: &str) -> bool {
    layout::segment_sequence(name).is_some()
}
