//! A counter: the sum of the increments that no reset or removal has seen.

use types::clock::{Dot, VersionVector};

use crate::{
    dots::{Dots, Selection},
    operation::Refusal,
    runs::Runs,
    value::{Edit, Rules},
};

/// A number that several actors can increment and decrement concurrently.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Counter {
    /// Each actor's sum of increments under [`Rules::Plain`].
    pub(crate) totals: Dots<i64>,
    /// Increments under [`Rules::Concurrent`].
    pub(crate) runs: Runs<i64>,
}

impl Counter {
    /// The sum. With one actor it fits 64 bits; merged counters can exceed that.
    pub fn get(&self) -> i128 {
        let totals = self.totals.iter().map(|(_, total)| i128::from(*total));
        let runs = self.runs.amounts().map(|(total, removed)| i128::from(total) - i128::from(removed));
        totals.chain(runs).sum()
    }

    /// Whether the counter has no increments.
    pub fn is_empty(&self) -> bool {
        self.totals.is_empty() && self.runs.live.is_empty()
    }

    pub(crate) fn dots(&self) -> impl Iterator<Item = Dot> + '_ {
        self.totals.dots().chain(self.runs.dots())
    }

    /// Adds a number, if the sum stays within 64 bits, and returns the sum.
    pub(crate) fn add(&mut self, by: i64, edit: Edit) -> Result<i64, Refusal> {
        let sum = i64::try_from(self.get() + i128::from(by)).map_err(|_| Refusal::Overflow)?;
        match edit.rules {
            Rules::Plain => {
                let own = self.totals.get(edit.stamp.dot.actor).copied().unwrap_or(0);
                self.totals.put(edit.stamp.dot, own.checked_add(by).ok_or(Refusal::Overflow)?);
            }
            Rules::Concurrent => {
                self.runs.add(edit, |total| total.checked_add(by)).ok_or(Refusal::Overflow)?
            }
        }
        Ok(sum)
    }

    /// Removes the selected increments, as the operation `by`.
    pub(crate) fn remove(&mut self, by: Dot, selected: Selection<'_>) {
        self.totals.remove(selected);
        self.runs.remove(by, selected);
    }

    pub(crate) fn merge(&mut self, seen: &VersionVector, other: &Counter, others_seen: &VersionVector) {
        self.totals = self.totals.merged(seen, &other.totals, others_seen);
        self.runs.merge(seen, &other.runs, others_seen);
    }
}
