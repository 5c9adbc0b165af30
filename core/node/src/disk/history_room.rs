//! The part of a filling disk that the history may keep.
//!
//! A node gives up old revisions before it refuses writes. Its heartbeats state how much history each shard may keep,
//! and each [leader](crate::raft::parts::history_retention) follows the lowest number among its shard's nodes. The
//! largest histories shrink first, so a busy keyspace does not shorten the history of a quiet keyspace.

use storage::Store;
use types::{GroupId, Limits};

use super::space::{APPEND_MARGIN, append_required_bytes};

/// The history shrinks this multiple of `disk_free_bytes_min` before the first writes are refused. Writes continue from
/// that space until a checkpoint has returned the space of the compacted revisions.
const EARLY_MARGIN: u64 = 2;
/// The histories of a node always keep `disk_free_bytes_min` divided by this number. Less would gain almost no space,
/// and would end every watch that lags for a moment.
const KEPT_PARTS: u64 = 4;

/// The size that each shard's history may have. `None` while the disk has space.
pub(super) fn history_bytes_max(free_bytes: u64, store: &Store, limits: &Limits) -> Option<u64> {
    let shards = store.usage().iter().filter(|(group, _)| **group != GroupId::META);
    let has_streams = shards.clone().any(|(_, usage)| usage.streams_bytes() > 0);
    let margin = EARLY_MARGIN + if has_streams { APPEND_MARGIN } else { 0 };
    let lacking_bytes = append_required_bytes(store, limits, margin).checked_sub(free_bytes)?;
    let sizes = Vec::from_iter(shards.map(|(_, usage)| usage.history_bytes));
    let total_bytes = sizes.iter().sum::<u64>().saturating_sub(lacking_bytes);
    Some(largest_share(sizes, total_bytes.max(limits.disk_free_bytes_min / KEPT_PARTS)))
}

/// The highest limit for each size under which all sizes together fit into the total.
fn largest_share(mut sizes: Vec<u64>, mut total: u64) -> u64 {
    sizes.sort_unstable();
    for (position, size) in sizes.iter().enumerate() {
        let sharers = (sizes.len() - position) as u64;
        if sharers == 1 || *size > total / sharers {
            return total / sharers;
        }
        total -= size;
    }
    total
}
