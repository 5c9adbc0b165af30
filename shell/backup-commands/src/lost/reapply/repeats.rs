//! The lost writes that runs, workers and consumers make again themselves.
//!
//! A recovery loses a step's record or a group's progress together with the writes of the same transaction, so that
//! transaction runs again. Its writes would count twice if the command made them too. A list links only the keys of one
//! revision, so all other writes of such a keyspace are in doubt.

use std::collections::BTreeSet;

use bytes::Bytes;

use super::Outcome;

const OF_STEP: &str = "a lost step of a run has written the key, and runs again";
const BESIDE_STEPS: &str = "a lost step of a run may have made the write, and runs again";
const BESIDE_GROUPS: &str = "the transaction of a lost job or offset may have made the write, and runs again";

/// The signs of repeated transactions in one keyspace.
#[derive(Debug, Default)]
pub(super) struct Repeats {
    /// The shard and the revision of each lost step with writes.
    pub steps: BTreeSet<(usize, u64)>,
    /// Whether a group has lost offsets or the results of jobs.
    pub has_lost_progress: bool,
    /// Whether a step's key can lack that step's revision: it may be in another shard, or a list may lack changes.
    pub has_gaps: bool,
    /// Whether the operator has selected the writes, and so has said that no program repeats them.
    pub is_selected: bool,
    /// Each lost change of each key, with its shard and revision. A later value can include the effect of an earlier step.
    pub changes: BTreeSet<(Bytes, (usize, u64))>,
}

impl Repeats {
    /// The outcome of a key that a step is known to have written.
    pub fn of_step(&self, key: &Bytes) -> Option<Outcome> {
        let mut changes = self.changes.range((key.clone(), (0, 0))..=(key.clone(), (usize::MAX, u64::MAX)));
        changes.any(|(_, place)| self.steps.contains(place)).then(|| Outcome::manual(OF_STEP))
    }

    pub fn doubt_of_key(&self) -> Option<&'static str> {
        self.doubt(self.has_gaps)
    }

    /// A record has no revision.
    pub fn doubt_of_record(&self) -> Option<&'static str> {
        self.doubt(true)
    }

    fn doubt(&self, may_be_of_step: bool) -> Option<&'static str> {
        let of_steps = (may_be_of_step && !self.steps.is_empty()).then_some(BESIDE_STEPS);
        of_steps.or(self.has_lost_progress.then_some(BESIDE_GROUPS)).filter(|_| !self.is_selected)
    }
}
