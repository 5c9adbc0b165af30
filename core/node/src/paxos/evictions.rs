//! The idempotency keys that full registers drop early below cluster version 13, as far as this node's proposers have seen them.

use keyspace::IdempotencyKey;
use types::{GroupId, limits::AUTOMATIC_KEY_TTL_MS};

use super::PaxosGroups;

/// Wall-clock times of the use of a group's newest evicted keys.
#[derive(Debug, Default)]
pub(super) struct Evictions {
    chosen_ms: Option<u64>,
    automatic_ms: Option<u64>,
}

impl Evictions {
    pub fn note(&mut self, key: &IdempotencyKey, used_ms: u64) {
        let newest = if key.is_automatic() { &mut self.automatic_ms } else { &mut self.chosen_ms };
        *newest = Some(used_ms).max(*newest);
    }
}

impl PaxosGroups {
    /// The age up to which a group remembers all idempotency keys, if that is less than the promised time.
    pub fn short_window_ms(&self, group: GroupId, wall_ms: u64, ttl_ms: u64) -> Option<u64> {
        let Evictions { chosen_ms, automatic_ms } = self.keys.get(&group)?.evictions;
        let short = |(used_ms, promised_ms): (Option<u64>, u64)| {
            Some(wall_ms.saturating_sub(used_ms?)).filter(|age_ms| *age_ms < promised_ms)
        };
        [(chosen_ms, ttl_ms), (automatic_ms, ttl_ms.min(AUTOMATIC_KEY_TTL_MS))]
            .into_iter()
            .filter_map(short)
            .min()
    }
}
