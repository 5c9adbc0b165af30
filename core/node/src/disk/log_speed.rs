//! Typical time of the write-ahead log's syncs.

use std::collections::BTreeMap;

use types::Now;

/// Seconds over which the typical time of a sync is taken.
pub const SECONDS: u64 = 10;

/// Fewest seconds with a sync, completed or waiting, from which a typical time is computed.
const SECONDS_MIN: usize = SECONDS as usize / 2;

/// Time that one node's log takes to sync. A sync counts in every second that it touches, so that a single hanging sync
/// shows as clearly as thousands of slow syncs.
#[derive(Clone, Debug, Default)]
pub struct LogSpeed {
    /// Number and total time, in microseconds, of the syncs that touched each second. At most [`SECONDS`] and the
    /// present one.
    seconds: BTreeMap<u64, (u64, u64)>,
}

impl LogSpeed {
    /// Records a sync that has ended after `took_us` microseconds.
    pub fn on_synced(&mut self, now: Now, took_us: u64) {
        let last = now.mono_ms / 1_000;
        self.seconds.retain(|second, _| second + SECONDS >= last);
        let first = (now.mono_ms.saturating_sub(took_us / 1_000) / 1_000).max(last.saturating_sub(SECONDS));
        for second in first..=last {
            let (syncs, together_us) = self.seconds.entry(second).or_default();
            *syncs += 1;
            *together_us = together_us.saturating_add(took_us);
        }
    }

    /// Typical time of a sync, in microseconds: the median of the last seconds' means. `None` when too little was
    /// synced to tell.
    pub fn typical_us(&self, now: Now) -> Option<u64> {
        let recent = self.seconds.range((now.mono_ms / 1_000).saturating_sub(SECONDS)..);
        let mut means: Vec<u64> = recent.map(|(_, (syncs, together_us))| together_us / syncs).collect();
        means.sort_unstable();
        (means.len() >= SECONDS_MIN).then(|| means[means.len() / 2])
    }
}
