//! Counters of events in a world, which show whether the rare paths ran.

use std::collections::BTreeMap;

use serde::Serialize;

use crate::swarm::pairs::Pairs;

/// Figures about one world, or the sum of many worlds.
#[derive(Clone, Debug, Default, Serialize)]
pub struct Counts {
    /// Number of events.
    pub events: u64,
    /// Virtual time in microseconds.
    pub simulated_us: u64,
    /// Number of frames sent.
    pub frames: u64,
    /// Number of operations that clients started.
    pub operations: u64,
    /// Number of operations that succeeded.
    pub operations_ok: u64,
    /// Number of faults of each kind.
    pub faults: BTreeMap<&'static str, u64>,
    /// Number of passes of each mark in the code; see [`types::marks`].
    pub marks: BTreeMap<&'static str, u64>,
    /// Numbers of rare events by name.
    pub named: BTreeMap<&'static str, u64>,
    /// The pairs of features that have overlapped.
    #[serde(skip)]
    pub pairs: Pairs,
}

impl Counts {
    /// Adds to the number of a rare event.
    pub fn add(&mut self, name: &'static str, times: u64) {
        if times > 0 {
            *self.named.entry(name).or_default() += times;
        }
    }

    /// Counts a fault.
    pub fn add_fault(&mut self, kind: &'static str) {
        *self.faults.entry(kind).or_default() += 1;
    }

    /// Adds the figures of another world.
    pub fn merge(&mut self, other: &Counts) {
        self.events += other.events;
        self.simulated_us += other.simulated_us;
        self.frames += other.frames;
        self.operations += other.operations;
        self.operations_ok += other.operations_ok;
        for (name, times) in &other.named {
            self.add(name, *times);
        }
        self.pairs.merge(&other.pairs);
        for (kind, times) in &other.faults {
            *self.faults.entry(kind).or_default() += times;
        }
        for (mark, times) in &other.marks {
            *self.marks.entry(mark).or_default() += times;
        }
    }
}
