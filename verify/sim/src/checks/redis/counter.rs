//! `linearizable` for a counter that only `INCR` changes.

use std::collections::BTreeSet;

use types::Applied;

use crate::world::failure::Violation;

/// The sums that clients have received.
#[derive(Debug, Default)]
pub struct Counter {
    sums: BTreeSet<i64>,
    /// Number of increments that were sent and have not certainly failed.
    possible: i64,
}

impl Counter {
    /// Counts an increment that is sent now. Returns the floor that its sum must exceed.
    pub fn begin(&mut self) -> i64 {
        self.possible += 1;
        self.highest()
    }

    /// Checks that an increment's sum is new, above its floor, and explained by the increments so far.
    pub fn end(&mut self, floor: i64, sum: Result<i64, Applied>) -> Result<(), Violation> {
        self.possible -= i64::from(sum == Err(Applied::NotApplied));
        let message = match sum {
            Ok(sum) if !self.sums.insert(sum) => format!("two increments return {sum}"),
            Ok(sum) if sum <= floor => format!("an increment returns {sum} after another returned {floor}"),
            _ if self.highest() > self.possible => {
                format!("{} increments add up to {}", self.possible, self.highest())
            }
            _ => return Ok(()),
        };
        Err(Violation::safety("linearizable", message))
    }

    fn highest(&self) -> i64 {
        self.sums.last().copied().unwrap_or(0)
    }
}
