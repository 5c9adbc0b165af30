//! Streams in the passes of a reshard (`core/node/RESHARD.md`).
//!
//! Rows move as they are, so tokens, leases, members and leader epochs outlast the reshard. The new shards continue the
//! clock and the IDs of old shard 0, which has all groups and jobs. Only the rows of a partition get other numbers of
//! files and other times, since they come from any shard.
//!
//! | module | side |
//! |---|---|
//! | `source` | the [`StreamChange`]s that stand for the rows of an old shard |
//! | `receiver` | their effect in a new shard |
//! | `opening` | the work that needs the rows of all old shards |

mod opening;
mod receiver;
mod source;

use bytes::Bytes;
use serde::{Deserialize, Serialize};
use xxhash_rust::xxh3::Xxh3;

pub use opening::{ABANDONED_ROWS_MAX, abandon, has_streams, skip_pause};
pub use source::{KeyRanges, StreamPass, StreamSource, stream_count};
pub(in crate::machine) use {opening::open, receiver::receive};

/// A change of a new shard's streams.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[expect(missing_docs, reason = "each variant describes its fields")]
pub enum StreamChange {
    /// Writes or removes a row that no other row depends on during the copy.
    Row { key: Bytes, value: Option<Bytes> },
    /// Writes the row of a block. `batches` are the bytes that the shard's last block of this file lacks.
    Block { key: Bytes, value: Bytes, batches: Bytes },
    /// Adds or removes a delayed record or a schedule, with its indexes.
    Delayed { value: Bytes, is_spread: bool, is_removal: bool },
    /// Raises the IDs above those of the old shard. Old shard 0 also sends the counters that continue.
    Close { last_id: u64, counters: Option<Counters> },
}

/// The parts of old shard 0's head that no new shard can count.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Counters {
    clock_ms: u64,
    producer_base: u64,
    version: u64,
    producers: u64,
    groups: u64,
}

/// The share of a stored row in a comparison.
fn digest(key: &[u8], value: &[u8]) -> u128 {
    let mut hasher = Xxh3::new();
    [&(key.len() as u64).to_le_bytes(), key, value].iter().for_each(|part| hasher.update(part));
    hasher.digest128()
}

impl StreamChange {
    /// The share in a comparison of the row that the change writes.
    pub fn digest(&self) -> u128 {
        match self {
            StreamChange::Row { key, value: Some(value) } | StreamChange::Block { key, value, .. } => {
                digest(key, value)
            }
            StreamChange::Delayed { value, is_removal: false, .. } => digest(&[], value),
            _ => 0,
        }
    }

    /// The change that removes the row again. Two changes of the same row have the same removal.
    pub fn removal(&self) -> StreamChange {
        match self.clone() {
            StreamChange::Row { key, .. } | StreamChange::Block { key, .. } => {
                StreamChange::Row { key, value: None }
            }
            StreamChange::Delayed { value, is_spread, .. } => {
                StreamChange::Delayed { value, is_spread, is_removal: true }
            }
            close @ StreamChange::Close { .. } => close,
        }
    }
}
