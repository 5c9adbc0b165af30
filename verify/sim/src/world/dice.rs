//! All randomness of a world. One seed gives one sequence. Parts that must not influence each other have separate
//! generators.

use rand_chacha::ChaCha8Rng;
use rand_core::{Rng, SeedableRng};
use xxhash_rust::xxh3::xxh3_64_with_seed;

/// Returns the random number of a name, which no other draw changes.
pub fn number_of(name: &str, salt: u64) -> u64 {
    xxh3_64_with_seed(name.as_bytes(), salt)
}

/// A seeded random generator with the distributions that a world needs.
#[derive(Clone, Debug)]
pub struct Dice(ChaCha8Rng);

impl Dice {
    /// Creates the generator of a seed.
    pub fn new(seed: u64) -> Dice {
        Dice(ChaCha8Rng::seed_from_u64(seed))
    }

    /// Creates an independent generator. Its use does not change the numbers of this one.
    pub fn fork(&mut self) -> Dice {
        Dice::new(self.next())
    }

    /// Returns any 64-bit number.
    pub fn next(&mut self) -> u64 {
        self.0.next_u64()
    }

    /// Discards numbers, so that later draws keep the places on which the seeds of tests rely.
    pub fn skip(&mut self, count: u64) {
        for _ in 0..count {
            self.next();
        }
    }

    /// Returns a number below `end`, or 0 if `end` is 0. The bias is below 2^-40 for the small bounds used here.
    pub fn below(&mut self, end: u64) -> u64 {
        if end == 0 { 0 } else { self.next() % end }
    }

    /// Returns a number from `low` to `high`, both included.
    ///
    /// # Panics
    /// If `low > high`.
    pub fn between(&mut self, low: u64, high: u64) -> u64 {
        assert!(low <= high);
        low + self.below(high - low + 1)
    }

    /// Returns true with a probability of `per_mille` / 1000.
    pub fn chance(&mut self, per_mille: u64) -> bool {
        self.below(1000) < per_mille
    }

    /// Returns one of `items`.
    ///
    /// # Panics
    /// If there are no items.
    pub fn pick<T: Copy>(&mut self, items: &[T]) -> T {
        items[self.below(items.len() as u64) as usize]
    }

    /// Returns a waiting time around `mean_us`: usually shorter, sometimes up to eight times as long.
    pub fn delay_us(&mut self, mean_us: u64) -> u64 {
        let halvings = self.below(4);
        1 + (self.between(1, mean_us.max(1) * 8) >> halvings)
    }
}
