//! The revisions, fencing tokens and IDs from which a restore continues.
//!
//! Clients may hold numbers from after the backup, and from earlier restores of it. Those may have been into other
//! clusters, of which no state remains. So the numbers continue from the Unix time in microseconds, which rises faster
//! than any shard's numbers, and stays exact in JSON.

use backup::{REVISIONS_SKIPPED, number_of_time};
use types::{ClusterVersion, Feature};

use crate::restore::Target;

/// Microseconds in which the first number rises by one, while the saved number is too high for the time itself.
const SLOW_STEP_US: u64 = 10;

/// The time of a restore's step. A cluster without [`Feature::SkippedRevisions`] has none.
#[derive(Clone, Copy)]
pub(crate) struct RestoreTime(Option<u64>);

impl RestoreTime {
    /// The number from which a saved number continues. It is at least [`REVISIONS_SKIPPED`] higher.
    pub fn continued(self, saved: u64) -> u64 {
        let least = saved.saturating_add(REVISIONS_SKIPPED);
        let Some(now_us) = self.0 else { return least };
        // A young keyspace has numbers near the time. They continue ahead of it, and still rise with each later restore.
        let caught_up_us = least.saturating_add(REVISIONS_SKIPPED);
        let lacking = caught_up_us.saturating_sub(now_us) / SLOW_STEP_US;
        caught_up_us.saturating_sub(lacking).max(least).max(now_us)
    }
}

impl Target<'_> {
    pub(crate) fn restore_time(&self) -> RestoreTime {
        let counts = self.node.cluster_version().has(Feature::SkippedRevisions);
        RestoreTime(counts.then(|| number_of_time(self.node.wall_ms())))
    }
}
