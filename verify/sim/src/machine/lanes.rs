//! A node's lanes, which run one at a time.

use node::{Lane, Lanes};

use crate::world::dice::Dice;

/// The seed decides whether lanes run in a poll, and in which order.
impl Lanes for Dice {
    fn is_worth(&mut self, work: &[usize]) -> bool {
        work.iter().any(|work| *work > 0) && self.below(8) > 0
    }

    fn run(&mut self, mut lanes: Vec<Lane>) -> Vec<Lane> {
        for next in 0..lanes.len() {
            let drawn = self.between(next as u64, lanes.len() as u64 - 1);
            lanes.swap(next, drawn as usize);
            lanes[next].run();
        }
        lanes
    }
}
