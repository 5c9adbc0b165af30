//! Limits and timings that differ from the defaults.

use node::Timing;
use serde::{Deserialize, Serialize};
use storage::wal::{SEGMENT_BYTES_MAX, SEGMENT_BYTES_MIN};
use types::{
    Limits,
    limits::{KEY_BYTES_MAX, VALUE_BYTES_MAX},
};

use super::{ConfigError, value};

/// Part of a segment that is reserved for votes and commits when the disk is full.
const ENTRY_RESERVE_BYTES_MAX: u64 = 1024 * 1024;
/// Smallest segment that a node creates. It holds the largest entry, whatever the setting of the leader is.
const CREATED_SEGMENT_BYTES_MIN: u64 = types::limits::FRAME_BYTES_MAX as u64;
const MEMORY_RESERVE_BYTES_DEFAULT: u64 = 64 * 1024 * 1024;
const MOVE_BYTES_PER_S_MIN: u64 = 64 * 1024;
/// Lowest rate of the scrub: two reads per second.
const SCRUB_BYTES_PER_S_MIN: u64 = 64 * 1024;
/// Maximum number of lanes that can be configured, and the upper bound of the default number.
const LANES_MAX: usize = 64;
const LANES_DEFAULT_MAX: usize = 8;

/// [`Limits`], where every field is optional.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct LimitsConfig {
    /// See [`Limits::log_cache_bytes_max`].
    pub log_cache_bytes_max: Option<u64>,
    /// See [`Limits::unapplied_bytes_max`].
    pub unapplied_bytes_max: Option<u64>,
    /// See [`Limits::pending_requests_max`].
    pub pending_requests_max: Option<usize>,
    /// See [`Limits::overlay_bytes`].
    pub overlay_bytes: Option<u64>,
    /// See [`Limits::log_bytes_per_checkpoint`].
    pub log_bytes_per_checkpoint: Option<u64>,
    /// See [`Limits::segment_bytes`].
    pub segment_bytes: Option<u64>,
    /// See [`Limits::store_cache_bytes`].
    pub store_cache_bytes: Option<usize>,
    /// See [`Limits::disk_free_bytes_min`].
    pub disk_free_bytes_min: Option<u64>,
    /// Maximum number of chosen idempotency keys, and of automatic keys, that each shard retains. Beyond it, the oldest
    /// keys are forgotten before the contract's time, and a late retry is applied again.
    pub idempotency_keys_max: Option<u64>,
    /// See [`Limits::history_revisions_max`].
    pub history_revisions_max: Option<u64>,
    /// See [`Limits::watchers_max`].
    pub watchers_max: Option<usize>,
    /// See [`Limits::stream_share_percent`].
    pub stream_share_percent: Option<u64>,
    /// See [`Limits::move_bytes_per_s`].
    pub move_bytes_per_s: Option<u64>,
    /// See [`Limits::scrub_bytes_per_s`].
    pub scrub_bytes_per_s: Option<u64>,
    /// See [`Limits::scrub_every_s`].
    pub scrub_every_s: Option<u64>,
    /// See [`Limits::script_cpu_ms`].
    pub script_cpu_ms: Option<u64>,
    /// Minimum free memory, in bytes. If less memory is free, requests are rejected with `OVERLOADED`. The node
    /// checks both the machine's free memory and the memory that remains under the process's cgroup limit. A value
    /// of 0 disables the check.
    pub memory_reserve_bytes: Option<u64>,
    /// Number of threads that handle the requests and replication of different shards at the same time, from 1 to 64.
    /// By default, a node has one lane for every two processors, and at most 8.
    pub lanes: Option<usize>,
}

impl LimitsConfig {
    /// The default limits with these values.
    pub fn limits(&self) -> Limits {
        let default = Limits::default();
        Limits {
            log_cache_bytes_max: self.log_cache_bytes_max.unwrap_or(default.log_cache_bytes_max),
            unapplied_bytes_max: self.unapplied_bytes_max.unwrap_or(default.unapplied_bytes_max),
            pending_requests_max: self.pending_requests_max.unwrap_or(default.pending_requests_max),
            overlay_bytes: self.overlay_bytes.unwrap_or(default.overlay_bytes),
            log_bytes_per_checkpoint: self
                .log_bytes_per_checkpoint
                .unwrap_or(default.log_bytes_per_checkpoint),
            segment_bytes: self.segment_bytes.unwrap_or(default.segment_bytes).max(CREATED_SEGMENT_BYTES_MIN),
            store_cache_bytes: self.store_cache_bytes.unwrap_or(default.store_cache_bytes),
            disk_free_bytes_min: self.disk_free_bytes_min.unwrap_or(default.disk_free_bytes_min),
            idempotency_keys_max: self.idempotency_keys_max.unwrap_or(default.idempotency_keys_max),
            caps_idempotency_keys: self.idempotency_keys_max.is_some(),
            history_revisions_max: self.history_revisions_max.unwrap_or(default.history_revisions_max),
            watchers_max: self.watchers_max.unwrap_or(default.watchers_max),
            stream_share_percent: self.stream_share_percent.unwrap_or(default.stream_share_percent),
            move_bytes_per_s: self.move_bytes_per_s.unwrap_or(default.move_bytes_per_s),
            scrub_bytes_per_s: self.scrub_bytes_per_s.unwrap_or(default.scrub_bytes_per_s),
            scrub_every_s: self.scrub_every_s.unwrap_or(default.scrub_every_s),
            script_cpu_ms: self.script_cpu_ms.unwrap_or(default.script_cpu_ms),
            loop_changes_max: default.loop_changes_max,
            leases_per_poll: default.leases_per_poll,
            snapshot_chunk_bytes: default.snapshot_chunk_bytes,
            handoff_bytes_max: default.handoff_bytes_max,
            provisional_writes_max: default.provisional_writes_max,
        }
    }

    /// Part of the log's last segment that entries may not use.
    pub fn entry_reserve_bytes(&self) -> u64 {
        (self.limits().segment_bytes / 8).min(ENTRY_RESERVE_BYTES_MAX)
    }

    /// The memory that the node keeps free, with its default.
    pub fn memory_reserve_bytes(&self) -> u64 {
        self.memory_reserve_bytes.unwrap_or(MEMORY_RESERVE_BYTES_DEFAULT)
    }

    /// The number of lanes. By default, half of the processors are left for the APIs and the disk.
    pub fn lanes(&self) -> usize {
        let processors = || std::thread::available_parallelism().map_or(1, usize::from);
        self.lanes.unwrap_or_else(|| (processors() / 2).clamp(1, LANES_DEFAULT_MAX))
    }

    pub(crate) fn check(&self) -> Result<(), ConfigError> {
        if !(1..=LANES_MAX).contains(&self.lanes()) {
            return Err(value("limits.lanes", format!("must be from 1 to {LANES_MAX}")));
        }
        let limits = self.limits();
        // Earlier releases created segments from this size on.
        let segment_bytes_min = SEGMENT_BYTES_MIN.max(4 * (KEY_BYTES_MAX + VALUE_BYTES_MAX) as u64);
        let segments = segment_bytes_min..=SEGMENT_BYTES_MAX;
        if self.segment_bytes.is_some_and(|bytes| !bytes.is_multiple_of(4096) || !segments.contains(&bytes)) {
            let (least, most) = (segments.start(), segments.end());
            let reason = format!("must be a multiple of 4096 from {least} to {most}");
            return Err(value("limits.segment_bytes", reason));
        }
        if !(1..=100).contains(&limits.stream_share_percent) {
            return Err(value("limits.stream_share_percent", "must be from 1 to 100".to_owned()));
        }
        if limits.move_bytes_per_s < MOVE_BYTES_PER_S_MIN {
            return Err(value("limits.move_bytes_per_s", format!("must be at least {MOVE_BYTES_PER_S_MIN}")));
        }
        if limits.scrub_bytes_per_s < SCRUB_BYTES_PER_S_MIN {
            return Err(value(
                "limits.scrub_bytes_per_s",
                format!("must be at least {SCRUB_BYTES_PER_S_MIN}"),
            ));
        }
        if !(100..=30_000).contains(&limits.script_cpu_ms) {
            return Err(value("limits.script_cpu_ms", "must be from 100 to 30000".to_owned()));
        }
        let positive = [
            ("limits.log_cache_bytes_max", limits.log_cache_bytes_max),
            ("limits.unapplied_bytes_max", limits.unapplied_bytes_max),
            ("limits.pending_requests_max", limits.pending_requests_max as u64),
            ("limits.overlay_bytes", limits.overlay_bytes),
            ("limits.log_bytes_per_checkpoint", limits.log_bytes_per_checkpoint),
            ("limits.store_cache_bytes", limits.store_cache_bytes as u64),
            ("limits.idempotency_keys_max", limits.idempotency_keys_max),
            ("limits.history_revisions_max", limits.history_revisions_max),
            ("limits.watchers_max", limits.watchers_max as u64),
        ];
        at_least_one(&positive)
    }
}

/// [`Timing`], where every field is optional.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct TimingConfig {
    /// See [`Timing::tick_ms`].
    pub tick_ms: Option<u64>,
    /// See [`Timing::heartbeat_ticks`].
    pub heartbeat_ticks: Option<u64>,
    /// See [`Timing::election_ticks`].
    pub election_ticks: Option<u64>,
    /// See [`Timing::no_quorum_after_ms`].
    pub no_quorum_after_ms: Option<u64>,
    /// Seconds for which a node has to be silent until the placer replaces its replicas. The value on the leader of
    /// `meta` applies, so give all nodes the same value.
    pub repair_after_s: Option<u64>,
}

impl TimingConfig {
    /// The default timings with these values.
    pub fn timing(&self) -> Timing {
        let default = Timing::default();
        Timing {
            tick_ms: self.tick_ms.unwrap_or(default.tick_ms),
            heartbeat_ticks: self.heartbeat_ticks.unwrap_or(default.heartbeat_ticks),
            election_ticks: self.election_ticks.unwrap_or(default.election_ticks),
            no_quorum_after_ms: self.no_quorum_after_ms.unwrap_or(default.no_quorum_after_ms),
        }
    }

    /// The value of `repair_after_s`, or its default.
    pub fn repair_after_s(&self) -> u64 {
        self.repair_after_s.unwrap_or(node::api::REPAIR_AFTER_S)
    }

    pub(crate) fn check(&self) -> Result<(), ConfigError> {
        let timing = self.timing();
        if timing.election_ticks <= timing.heartbeat_ticks {
            let reason = format!("must be more than heartbeat_ticks ({})", timing.heartbeat_ticks);
            return Err(value("timing.election_ticks", reason));
        }
        let positive = [
            ("timing.tick_ms", timing.tick_ms),
            ("timing.heartbeat_ticks", timing.heartbeat_ticks),
            ("timing.no_quorum_after_ms", timing.no_quorum_after_ms),
            ("timing.repair_after_s", self.repair_after_s()),
        ];
        at_least_one(&positive)
    }
}

fn at_least_one(numbers: &[(&'static str, u64)]) -> Result<(), ConfigError> {
    match numbers.iter().find(|(_, number)| *number == 0) {
        Some((key, _)) => Err(value(key, "must be at least 1".to_owned())),
        None => Ok(()),
    }
}
