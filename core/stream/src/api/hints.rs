//! The topic settings that control compaction. They have no field in the contract, so they are read from its `hints`.

use std::{collections::BTreeMap, str::FromStr};

use super::{Cleanup, Contract, Refusal};

/// Least age of a record at its compaction, in milliseconds.
pub const MIN_COMPACTION_LAG: &str = "min.compaction.lag.ms";
/// Age at which a record is due for compaction, in milliseconds.
pub const MAX_COMPACTION_LAG: &str = "max.compaction.lag.ms";
/// Share of a partition's bytes that were never compacted, at which a compaction begins.
pub const DIRTY_RATIO: &str = "min.cleanable.dirty.ratio";

/// The values of topic settings for the topics that do not set them. Only the Kafka API interprets them.
pub type TopicDefaults = BTreeMap<String, String>;

/// Kafka's value for a time without a limit.
const UNLIMITED_MS: u64 = i64::MAX as u64;

impl Contract {
    /// The value of a hint; `None` if it is missing or malformed.
    pub fn hint<T: FromStr>(&self, name: &str) -> Option<T> {
        self.hints.get(name)?.parse().ok()
    }

    pub(crate) fn min_compaction_lag_ms(&self) -> u64 {
        self.hint(MIN_COMPACTION_LAG).unwrap_or(0)
    }

    pub(crate) fn max_compaction_lag_ms(&self) -> Option<u64> {
        self.hint(MAX_COMPACTION_LAG).filter(|ms: &u64| *ms < UNLIMITED_MS)
    }

    pub(crate) fn dirty_ratio(&self) -> f64 {
        self.hint(DIRTY_RATIO).filter(|ratio: &f64| (0.0..=1.0).contains(ratio)).unwrap_or(0.5)
    }

    /// Age at which a segment is closed, so that its last record reaches the minimum lag when its first record reaches
    /// the maximum lag. The lower bounds keep lags that are nearly equal from causing a flood of segments.
    pub(crate) fn compaction_segment_ms(&self) -> Option<u64> {
        let max_ms = self.max_compaction_lag_ms().filter(|_| self.cleanup.contains(&Cleanup::Compact))?;
        Some(max_ms.saturating_sub(self.min_compaction_lag_ms()).max(max_ms / 8).max(1_000))
    }

    pub(crate) fn validate_compaction_lags(&self) -> Result<(), Refusal> {
        for name in [MIN_COMPACTION_LAG, MAX_COMPACTION_LAG] {
            if self.hints.contains_key(name) && self.hint::<u64>(name).is_none() {
                return Err(Refusal::Invalid(format!("{name} must be a number of milliseconds")));
            }
        }
        match (self.min_compaction_lag_ms(), self.max_compaction_lag_ms()) {
            (min_ms, Some(max_ms)) if min_ms > max_ms => Err(Refusal::Invalid(format!(
                "{MIN_COMPACTION_LAG} is {min_ms}, and must not exceed {MAX_COMPACTION_LAG}, which is {max_ms}"
            ))),
            _ => Ok(()),
        }
    }
}
