//! Age of a replica's state, proved and never guessed.
//!
//! Guarantee G-STALENESS: when [`Staleness::staleness_ms`] answers `n`, everything that was committed up to
//! `n` milliseconds ago is in the replica's state, by any clock that runs within one part in
//! [`DRIFT`] of this node's.
//!
//! A proof is a round trip that this node began. At a time of its own monotonic clock, the node asked the leader. The
//! leader confirmed with a majority that it leads (thesis 6.4), and answered from a state that had reached some index.
//! Everything committed before the request is then at or below that index. The arrival time of a leader's message
//! proves nothing: the message may have been in transit for any time.

use std::collections::VecDeque;

/// Monotonic clocks of two machines differ in speed by less than one part in this many: real ones by less
/// than one in 5,000.
pub const DRIFT: u64 = 64;
/// Most proofs kept. They are the newest proof whose index this replica has reached, and proofs that it has not
/// reached, thinned out with age. However far behind the replica is, it thus keeps some proofs that it will reach next.
const PROOFS_MAX: usize = 32;
/// Age of the newest proof at which another is worth asking for, in milliseconds, while stale reads are
/// served.
pub const PROOF_EVERY_MS: u64 = 200;

/// Proofs of how old one replica's state is.
#[derive(Debug, Default)]
pub(crate) struct Staleness {
    /// Each proof's index, and the time at which the proof was requested; both ascending.
    proofs: VecDeque<(u64, u64)>,
    /// Time at which this node last requested a proof alone.
    asked_ms: Option<u64>,
}

impl Staleness {
    /// Records a proof: a request sent at `asked_ms` was answered from a state at `index` or later. This replica is at
    /// `applied`.
    pub fn prove(&mut self, index: u64, asked_ms: u64, applied: u64) {
        if self.proofs.back().is_some_and(|(_, newest_ms)| *newest_ms >= asked_ms) {
            return;
        }
        // Only a faulty leader answers a later request with a lower index. Keep the higher index.
        let index = self.proofs.back().map_or(index, |(highest, _)| index.max(*highest));
        self.proofs.push_back((index, asked_ms));
        let reached = self.proofs.iter().take_while(|(index, _)| *index <= applied).count();
        self.proofs.drain(..reached.saturating_sub(1));
        if self.proofs.len() > PROOFS_MAX {
            // Keep the first proof, which may be the only one reached, and the newest, which later proofs must exceed.
            let newest = self.proofs.len() - 1;
            let mut at = 0..;
            self.proofs.retain(|_| at.next().is_some_and(|at| at % 2 == 0 || at == newest));
        }
    }

    /// An upper bound of the age of the state at this index, in milliseconds; `None` when nothing is proved.
    pub fn staleness_ms(&self, applied: u64, now_ms: u64) -> Option<u64> {
        let (_, asked_ms) = self.proofs.iter().rev().find(|(index, _)| *index <= applied)?;
        let elapsed_ms = now_ms.saturating_sub(*asked_ms);
        Some(elapsed_ms + elapsed_ms.div_ceil(DRIFT) + 1)
    }

    /// The greatest real position up to `index`, which this node first saw at `since_ms`. `None` until a proof decides.
    pub fn real_position(&self, index: u64, since_ms: u64) -> Option<u64> {
        let &(proved, asked_ms) = self.proofs.back()?;
        (index <= proved || asked_ms > since_ms).then_some(index.min(proved))
    }

    /// Whether to ask for a proof now: none was received or requested within `every_ms`.
    pub fn is_due(&self, now_ms: u64, every_ms: u64) -> bool {
        let newest_ms = self.proofs.back().map(|(_, asked_ms)| *asked_ms);
        let recent = |at_ms: Option<u64>| at_ms.is_some_and(|at_ms| now_ms < at_ms + every_ms);
        !recent(newest_ms) && !recent(self.asked_ms)
    }

    /// Records that a proof was requested.
    pub fn asked(&mut self, now_ms: u64) {
        self.asked_ms = Some(now_ms);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_state_is_as_old_as_the_question_that_it_answers() {
        let mut staleness = Staleness::default();
        assert_eq!(staleness.staleness_ms(100, 5_000), None);
        staleness.prove(10, 1_000, 9);
        staleness.prove(20, 3_000, 9);
        assert_eq!(staleness.staleness_ms(9, 3_640), None, "it has not reached what was proved");
        assert_eq!(staleness.staleness_ms(19, 1_640), Some(640 + 10 + 1));
        assert_eq!(staleness.staleness_ms(20, 3_640), Some(640 + 10 + 1));
        staleness.prove(30, 2_000, 20);
        assert_eq!(staleness.staleness_ms(20, 3_640), Some(651), "a late answer to an early question");
        staleness.prove(5, 4_000, 19);
        assert_eq!(staleness.staleness_ms(19, 4_000), Some(3_000 + 47 + 1), "an index never falls");
    }

    /// A strong read that is forwarded every millisecond proves more than this replica can have applied. If the replica
    /// is then cut off, it still knows the age of its state.
    #[test]
    fn a_replica_that_lags_behind_its_proofs_keeps_the_one_that_it_has_reached() {
        let mut staleness = Staleness::default();
        staleness.prove(100, 1_000, 100);
        for ms in 1..=1_000_u64 {
            let applied = 100 + ms.saturating_sub(50);
            staleness.prove(100 + ms, 1_000 + ms, applied);
            assert!(staleness.proofs.len() <= PROOFS_MAX);
            let staleness_ms = staleness.staleness_ms(applied, 1_000 + ms).expect("it has reached a proof");
            assert!((50.min(ms)..=200).contains(&staleness_ms), "{staleness_ms} ms at {ms} ms");
        }
    }

    #[test]
    fn proofs_are_asked_for_now_and_then() {
        let mut staleness = Staleness::default();
        assert!(staleness.is_due(1_000, PROOF_EVERY_MS));
        staleness.asked(1_000);
        assert!(!staleness.is_due(1_199, PROOF_EVERY_MS));
        assert!(staleness.is_due(1_200, PROOF_EVERY_MS));
        staleness.prove(1, 1_300, 1);
        assert!(!staleness.is_due(1_450, PROOF_EVERY_MS));
        assert!(staleness.is_due(1_500, PROOF_EVERY_MS));
    }
}
