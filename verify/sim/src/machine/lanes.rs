//! A node's lanes, which run one at a time.

use node::{ApplyJob, Lanes};

use crate::world::dice::Dice;

/// The seed decides the order of the jobs.
impl Lanes for Dice {
    fn run(&mut self, mut jobs: Vec<ApplyJob>) -> Vec<ApplyJob> {
        for next in 0..jobs.len() {
            let drawn = self.between(next as u64, jobs.len() as u64 - 1);
            jobs.swap(next, drawn as usize);
            jobs[next].run();
        }
        jobs
    }
}
