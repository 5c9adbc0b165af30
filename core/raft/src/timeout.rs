//! Randomized election timeouts (thesis 3.4) from a seeded generator.
//!
//! The engine draws its timeout from a thread-local generator whenever its term or role changes. After every call
//! into the engine, the timeout from here replaces it. A new timeout is drawn when the term or role changed.
//! Comparing timeouts instead would depend on the value that the engine drew.

use raft::StateRole;
use rand_chacha::ChaCha8Rng;
use rand_core::{Rng, SeedableRng};
use types::{GroupId, NodeId};

pub(crate) struct ElectionTimeout {
    rng: ChaCha8Rng,
    election_ticks: usize,
    drawn_for: (u64, StateRole),
    ticks: usize,
}

impl ElectionTimeout {
    pub fn new(seed: u64, group: GroupId, node: NodeId, election_ticks: usize) -> ElectionTimeout {
        let mut bytes = [0; 32];
        for (chunk, word) in bytes.as_chunks_mut::<8>().0.iter_mut().zip([seed, group.0, node.0, 0]) {
            *chunk = word.to_le_bytes();
        }
        let mut timeout = ElectionTimeout {
            rng: ChaCha8Rng::from_seed(bytes),
            election_ticks,
            drawn_for: (0, StateRole::Follower),
            ticks: 0,
        };
        timeout.draw();
        timeout
    }

    /// The timeout for this term and role, in ticks.
    pub fn ticks(&mut self, term: u64, role: StateRole) -> usize {
        if self.drawn_for != (term, role) {
            self.drawn_for = (term, role);
            self.draw();
        }
        self.ticks
    }

    fn draw(&mut self) {
        let range = self.election_ticks as u64;
        self.ticks = self.election_ticks + (self.rng.next_u64() % range) as usize;
    }
}
