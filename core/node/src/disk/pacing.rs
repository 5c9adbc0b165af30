//! Pacing: while checkpoints are slower than writes, writes wait a little each, instead of all at once for long.
//!
//! While a checkpoint runs, the next memtable may grow at the rate that fills it when the checkpoint is expected to
//! end. If the checkpoint takes longer, the rate halves whenever the delay doubles. Writes therefore continue for minutes
//! behind a job that holds up checkpoints, such as a copy of the state file.
//!
//! A leader paces its proposals, and a follower the entries that it takes.

use storage::Store;
use types::{GroupId, Limits, Now};

/// Approximate ratio of a command's memory in the memtable to its length.
const MEMTABLE_BYTES_PER_BYTE: u64 = 3;
/// Length that each command counts besides its own, for the fixed cost of its rows.
pub(crate) const COMMAND_BYTES_MIN: u64 = 128;
/// Shortest delay of a checkpoint after which the rate first halves, in milliseconds.
const HALVING_MS_MIN: u64 = 1_000;
/// Paced writes of a queue that wait until their deadlines.
pub(crate) const PACED_WRITES_MAX: usize = 64;
/// Time after which further paced writes are refused, in milliseconds.
const PACED_MS_MAX: u64 = 1_000;

/// The times of checkpoints.
#[derive(Debug, Default)]
pub(super) struct CheckpointTimes {
    /// Start of the running checkpoint.
    begun_ms: Option<u64>,
    last_took_ms: u64,
}

impl CheckpointTimes {
    pub fn begin(&mut self, now: Now) {
        self.begun_ms = Some(now.mono_ms);
    }

    pub fn end(&mut self, now: Now) {
        self.last_took_ms = self.begun_ms.take().map_or(0, |begun_ms| now.mono_ms.saturating_sub(begun_ms));
    }

    pub fn allowance(&self, now: Now, limits: &Limits) -> MemtableAllowance {
        let (full, bytes_max) = (limits.overlay_bytes, limits.overlay_bytes.saturating_mul(2));
        let Some(begun_ms) = self.begun_ms else { return MemtableAllowance::unpaced(bytes_max) };
        let (ran_ms, expected_ms) = (now.mono_ms.saturating_sub(begun_ms), self.last_took_ms);
        let earned = match ran_ms.checked_sub(expected_ms) {
            None => full.saturating_mul(ran_ms) / expected_ms,
            Some(late_ms) => {
                let (step, halving_ms) = (full / 12, expected_ms.max(HALVING_MS_MIN));
                let halvings = (1 + late_ms / halving_ms).ilog2();
                let span_ms = halving_ms << halvings;
                let within = step.saturating_mul(late_ms + halving_ms - span_ms) / span_ms;
                full.saturating_add(step.saturating_mul(halvings.into())).saturating_add(within)
            }
        };
        MemtableAllowance { bytes: earned.saturating_add(full / 4).min(bytes_max), bytes_max }
    }
}

/// The size that the memtable may have at one moment.
#[derive(Clone, Copy, Debug)]
pub(crate) struct MemtableAllowance {
    bytes: u64,
    /// The limit for all changes, also those that are not paced.
    bytes_max: u64,
}

impl MemtableAllowance {
    pub(super) fn unpaced(bytes_max: u64) -> Self {
        Self { bytes: bytes_max, bytes_max }
    }

    /// Whether memory has no room for more changes before a checkpoint ends.
    pub fn is_used_up(self, store: &Store) -> bool {
        store.memtable_bytes() >= self.bytes_max
    }

    pub fn is_half_used_by(self, bytes: u64) -> bool {
        bytes >= self.bytes / 2
    }

    /// The allowance for a leader's entries. It is larger, so that a follower as fast as its leader refuses none.
    pub fn of_follower(self) -> Self {
        Self { bytes: self.bytes.saturating_add(self.bytes_max / 8).min(self.bytes_max), ..self }
    }

    /// Whether a group may write, after commands of `command_bytes` that are not applied yet. A group with less than
    /// half of an equal share does not wait for the others.
    pub fn has_room(self, store: &Store, group: GroupId, command_bytes: u64) -> bool {
        let fits = |bytes: u64| bytes + MEMTABLE_BYTES_PER_BYTE * command_bytes < self.bytes;
        !self.is_used_up(store)
            && (self.bytes == self.bytes_max
                || group == GroupId::META
                || fits(store.memtable_bytes())
                || fits(2 * store.memtable_bytes_at_pace_of(group)))
    }
}

/// Tells overload from pacing: the last request of a queue, and the time at which it was seen to wait.
#[derive(Debug, Default)]
pub(crate) struct PacedBacklog(Option<(u64, u64)>);

impl PacedBacklog {
    /// Notes that the requests from `first` to `last` wait. Returns whether one of them has waited for too long.
    pub fn is_overloaded(&mut self, now: Now, first: u64, last: u64) -> bool {
        types::mark!("write_paced");
        self.0.take_if(|(seen, _)| *seen < first);
        let (_, since_ms) = *self.0.get_or_insert((last, now.mono_ms));
        now.mono_ms >= since_ms + PACED_MS_MAX
    }
}
