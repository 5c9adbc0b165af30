//! Strong reads of one group, from their arrival to their answer.
//!
//! A read first waits for a confirmation of the leader: by a round (`read_index`), by the leader's lease
//! (`read_leases`), or by a follower's request (`follower_reads`). It then waits until the state has reached the
//! confirmed index. A read of a lock or an election may also wait for a condition (`blocked_reads`).

pub(crate) mod blocked_reads;
pub(crate) mod follower_reads;
#[cfg(feature = "planted")]
mod planted;
mod read_index;
mod read_leases;

use std::{
    collections::{BTreeMap, VecDeque},
    mem::take,
};

use self::blocked_reads::BlockedReads;
use crate::raft::requests::ConfirmedReads;

/// Strong reads, by stage. A stage may still have the number of a request that was answered meanwhile.
///
/// Invariants: only a leader has rounds. Rounds and ReadIndex requests stay within their limits, and no request has a
/// number that a later request could get.
#[derive(Debug, Default)]
pub(crate) struct StrongReads {
    /// Reads that wait for the next ReadIndex round.
    waiting: Vec<u64>,
    /// Reads that wait for a majority to confirm a ReadIndex round: start time and requests, by the round's number.
    rounds: BTreeMap<u64, (u64, Vec<u64>)>,
    /// Time at which a late round was last repeated.
    repeated_ms: u64,
    /// Duration of the last confirmed round.
    last_round_ms: u64,
    /// Reads at a follower that wait for the next ReadIndex request to the leader.
    for_read_index: Vec<u64>,
    /// Reads that wait for the leader's answer to a ReadIndex request: send time and reads, by the request's number.
    read_index: BTreeMap<u64, (u64, Vec<u64>)>,
    /// Number of the last ReadIndex request.
    last_read_index: u64,
    /// Confirmed reads that wait for the state to reach an index.
    confirmed: VecDeque<ConfirmedReads>,
    blocked: BlockedReads,
}

impl StrongReads {
    /// Lets reads at the leader wait for the next round.
    pub fn await_round(&mut self, ids: impl IntoIterator<Item = u64>) {
        self.waiting.extend(ids);
    }

    /// Takes back confirmed reads that have waited for an entry. They are answered next.
    pub fn resume(&mut self, reads: ConfirmedReads) {
        self.confirmed.push_front(reads);
    }

    /// Removes the reads that cannot continue under another leader.
    pub fn take_unconfirmed(&mut self) -> impl Iterator<Item = u64> {
        let sent = take(&mut self.rounds).into_values().chain(take(&mut self.read_index).into_values());
        let unsent = self.waiting.drain(..).chain(self.for_read_index.drain(..));
        unsent.chain(sent.flat_map(|(_, ids)| ids)).chain(self.blocked.drain())
    }

    /// Removes the reads that wait only for this replica's state.
    pub fn take_confirmed(&mut self) -> Vec<u64> {
        self.confirmed.drain(..).flat_map(|confirmed| confirmed.ids).collect()
    }

    /// Whether no round is under way, and all reads are blocked.
    pub fn is_idle(&self) -> bool {
        self.waiting.is_empty()
            && self.rounds.is_empty()
            && self.for_read_index.is_empty()
            && self.read_index.is_empty()
            && self.confirmed.is_empty()
    }

    /// Forgets the requests that no longer wait, if the stages have more than `count_max` requests. The stages would
    /// otherwise grow for as long as nothing is confirmed or applied.
    fn purge(&mut self, count_max: usize, waits: impl Fn(&u64) -> bool) {
        if self.lists().map(|ids| ids.len()).sum::<usize>() > count_max {
            self.lists().for_each(|ids| ids.retain(&waits));
            self.confirmed.retain(|confirmed| !confirmed.ids.is_empty());
        }
    }

    /// The lists of all reads that are not blocked.
    fn lists(&mut self) -> impl Iterator<Item = &mut Vec<u64>> {
        let sent = self.rounds.values_mut().chain(self.read_index.values_mut()).map(|(_, ids)| ids);
        let confirmed = self.confirmed.iter_mut().map(|confirmed| &mut confirmed.ids);
        sent.chain(confirmed).chain([&mut self.waiting, &mut self.for_read_index])
    }

    pub fn check_invariants(&self, may_lead: bool) {
        assert!(may_lead || self.rounds.is_empty(), "a round outlives its leadership");
        assert!(self.rounds.len() <= read_index::READ_ROUNDS_MAX);
        assert!(self.read_index.len() <= follower_reads::REQUESTS_MAX);
        assert!(self.read_index.keys().all(|number| *number <= self.last_read_index));
    }
}
