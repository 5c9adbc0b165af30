//! The rules of the tables `[limits]` and `[timing]` that need the log's format, the machine, or two keys.

use storage::wal::{SEGMENT_BYTES_MAX, SEGMENT_BYTES_MIN};
use types::{
    Limits,
    limits::{KEY_BYTES_MAX, VALUE_BYTES_MAX},
};

use super::{ConfigError, ServerConfig, value};

/// Part of a segment that is reserved for votes and commits when the disk is full.
const ENTRY_RESERVE_BYTES_MAX: u64 = 1024 * 1024;
/// Smallest segment that a node creates. It holds the largest entry, whatever the setting of the leader is.
const CREATED_SEGMENT_BYTES_MIN: u64 = types::limits::FRAME_BYTES_MAX as u64;
/// Upper bound of the default number of lanes.
const LANES_DEFAULT_MAX: usize = 8;

impl ServerConfig {
    /// The limits with which the node runs.
    pub fn node_limits(&self) -> Limits {
        let (limits, keys_max) = (self.limits.over_defaults(), self.limits.idempotency_keys_max);
        Limits {
            segment_bytes: limits.segment_bytes.max(CREATED_SEGMENT_BYTES_MIN),
            idempotency_keys_max: keys_max.unwrap_or(limits.idempotency_keys_max),
            caps_idempotency_keys: keys_max.is_some(),
            ..limits
        }
    }

    /// Part of the log's last segment that entries may not use.
    pub fn entry_reserve_bytes(&self) -> u64 {
        (self.node_limits().segment_bytes / 8).min(ENTRY_RESERVE_BYTES_MAX)
    }

    /// The number of lanes. By default, half of the processors are left for the APIs and the disk.
    pub fn lanes(&self) -> usize {
        let processors = || std::thread::available_parallelism().map_or(1, usize::from);
        self.limits.lanes.unwrap_or_else(|| (processors() / 2).clamp(1, LANES_DEFAULT_MAX))
    }

    pub(crate) fn check_overrides(&self) -> Result<(), ConfigError> {
        self.limits.check_ranges()?;
        // Earlier releases created segments from this size on.
        let segment_bytes_min = SEGMENT_BYTES_MIN.max(4 * (KEY_BYTES_MAX + VALUE_BYTES_MAX) as u64);
        let segments = segment_bytes_min..=SEGMENT_BYTES_MAX;
        if self
            .limits
            .segment_bytes
            .is_some_and(|bytes| !bytes.is_multiple_of(4096) || !segments.contains(&bytes))
        {
            let (least, most) = (segments.start(), segments.end());
            let reason = format!("must be a multiple of 4096 from {least} to {most}");
            return Err(value("limits.segment_bytes", reason));
        }
        let timing = self.timing.over_defaults();
        if timing.election_ticks <= timing.heartbeat_ticks {
            let reason = format!("must be more than heartbeat_ticks ({})", timing.heartbeat_ticks);
            return Err(value("timing.election_ticks", reason));
        }
        Ok(self.timing.check_ranges()?)
    }
}
