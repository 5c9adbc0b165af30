//! The phases of a request, and the time that it spent in each. No decision depends on these times.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

/// The thing that a request waits for. A request is in one phase at a time, and may enter a phase several times.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Phase {
    /// Permissions, rate limits, and the queues of a node.
    #[default]
    Admission,
    /// No leader is known, or the leader changes.
    Leader,
    /// The way to the leader and back.
    Forward,
    /// The leader's log writes the entry to its disk.
    Sync,
    /// Replicas acknowledge the write, or confirm the leader for a read.
    Quorum,
    /// A replica applies entries, runs a program or reads.
    Apply,
    /// The client has asked to wait, for example for a lock or for records.
    Wait,
    /// A transaction across shards holds a key, or a snapshot of several shards pauses writes.
    Hold,
}

impl Phase {
    /// All phases, in the order of a write.
    pub const ALL: [Phase; 8] = [
        Phase::Admission,
        Phase::Leader,
        Phase::Forward,
        Phase::Sync,
        Phase::Quorum,
        Phase::Apply,
        Phase::Wait,
        Phase::Hold,
    ];

    /// The lower-case name, as in JSON.
    pub fn name(self) -> &'static str {
        match self {
            Phase::Admission => "admission",
            Phase::Leader => "leader",
            Phase::Forward => "forward",
            Phase::Sync => "sync",
            Phase::Quorum => "quorum",
            Phase::Apply => "apply",
            Phase::Wait => "wait",
            Phase::Hold => "hold",
        }
    }
}

/// Microseconds in each phase, in the order of [`Phase::ALL`]. Each time saturates after 71 minutes.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(from = "BTreeMap<Phase, u32>", into = "BTreeMap<Phase, u32>")]
pub struct Phases(pub [u32; Phase::ALL.len()]);

impl Phases {
    /// Adds time to a phase.
    #[inline]
    pub fn add_us(&mut self, phase: Phase, time_us: u64) {
        let sum = &mut self.0[phase as usize];
        *sum = sum.saturating_add(u32::try_from(time_us).unwrap_or(u32::MAX));
    }

    /// Adds to a phase the part of `total_us` that no phase has yet.
    pub fn fill(&mut self, phase: Phase, total_us: u64) {
        self.add_us(phase, total_us.saturating_sub(self.total_us()));
    }

    /// Each phase with its time.
    #[inline]
    pub fn times_us(self) -> impl Iterator<Item = (Phase, u64)> {
        Phase::ALL.into_iter().zip(self.0.map(u64::from))
    }

    /// The sum of all times.
    pub fn total_us(self) -> u64 {
        self.times_us().map(|(_, time_us)| time_us).sum()
    }

    /// The phase with the most time; `None` if no time is recorded.
    pub fn longest(self) -> Option<Phase> {
        let entered = self.times_us().filter(|(_, time_us)| *time_us > 0);
        entered.max_by_key(|(_, time_us)| *time_us).map(|(phase, _)| phase)
    }
}

impl From<BTreeMap<Phase, u32>> for Phases {
    fn from(times_us: BTreeMap<Phase, u32>) -> Phases {
        Phases(Phase::ALL.map(|phase| times_us.get(&phase).copied().unwrap_or(0)))
    }
}

impl From<Phases> for BTreeMap<Phase, u32> {
    fn from(phases: Phases) -> BTreeMap<Phase, u32> {
        // The manual promises that `hold` is omitted if it is 0.
        Phase::ALL.into_iter().zip(phases.0).filter(|time| *time != (Phase::Hold, 0)).collect()
    }
}

/// The IDs of a span in a distributed trace.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct SpanIds {
    /// The trace's ID.
    pub trace: u128,
    /// The span's ID.
    pub span: u64,
}
