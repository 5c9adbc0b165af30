//! A replica while the group's holders change.
//!
//! Guarantee G-OVERLAP holds across a move. A replica ignores reads of earlier generations, and its reports confirm no
//! copy for them. A write that a quorum acknowledged before the move is therefore in the version vector of every
//! majority of the old holders when they begin to hand over. The move ends once such a majority has handed its vectors
//! to a majority of the new holders. Until then, quorums have a majority of each set.

use types::{NodeId, Now};

use super::Replica;
use crate::{
    conditions::DiskAllowance,
    placement::{CopyCounts, Placement},
    record::Record,
    rows::{ReplicaFailure, Rows},
};

impl Replica {
    /// Whether this replica may be given clients' requests: it is a holder, and has the group's data. No other replica
    /// makes changes of its own.
    pub fn serves(&self) -> bool {
        let Placement { own, holders, is_first_holder, .. } = &self.outbox.placement;
        holders.contains(*own) && (*is_first_holder || self.state.is_filled)
    }

    /// Whether this replica has all changes that a quorum, or else every other writer, had at some time in the present
    /// placement.
    pub fn has_caught_up(&self) -> bool {
        let Placement { own, holders, writers, .. } = &self.outbox.placement;
        let is_copied = |node: NodeId| node == *own || self.fresh.is_up_to_date_with(node);
        holders.is_quorum(is_copied) || writers.iter().copied().all(is_copied)
    }

    /// Whether this replica's reports may answer a peer's questions. Answers let a new holder serve, so they wait until
    /// no crash can return this replica to a generation without that holder.
    pub(super) fn may_answer(&self, peer: NodeId) -> bool {
        let holders = &self.outbox.placement.holders;
        !holders.is_joint()
            || holders.outgoing.contains(&peer)
            || holders.generation <= self.conditions.durable_generation
    }

    /// Whether the changes that this replica had at the first call in the present placement are on the disks of a
    /// majority of the new holders, or of all that are not lost.
    pub fn has_handed_over(&mut self) -> bool {
        let target = &*self.handover.get_or_insert_with(|| self.state.seen.clone());
        let outbox = &self.outbox;
        let mut current = outbox.placement.holders.current.iter().copied();
        types::members::is_majority(current.clone(), |node| outbox.has_on_disk(node, target))
            || current.all(|node| outbox.has_on_disk(node, target) || !outbox.peers.contains_key(&node))
    }

    /// Whether this replica is no holder, has ended its requests, and every holder has all changes that it had by then.
    pub fn is_drained(&mut self) -> bool {
        let Placement { own, holders, .. } = &self.outbox.placement;
        let is_own = |(record, _): &(Record, _)| matches!(record, Record::Own { .. });
        if holders.contains(*own) || self.requests.len() > 0 || self.unwritten.iter().any(is_own) {
            return false;
        }
        let target = &*self.drain.get_or_insert_with(|| self.state.seen.clone());
        holders.all().all(|node| self.outbox.has_on_disk(node, target))
    }

    /// Follows a new placement. Waiting requests keep their levels, and count the copies of the new holders.
    pub(super) fn place<R: Rows>(
        &mut self,
        now: Now,
        placement: Placement,
        rows: &R,
    ) -> Result<(), ReplicaFailure<R::Error>> {
        if placement == self.outbox.placement {
            return Ok(());
        }
        let (from, to) = (CopyCounts::of(&self.outbox.placement.holders), CopyCounts::of(&placement.holders));
        self.outbox.place(placement);
        (self.handover, self.drain) = (None, None);
        self.fresh.begin_again(|node| self.outbox.peers.contains_key(&node));
        self.owed.retain(|node| self.outbox.peers.contains_key(node));
        let peers = &self.outbox.peers;
        if self
            .exchange
            .as_ref()
            .is_some_and(|exchange| !peers.contains_key(&exchange.with) && !exchange.awaits_log())
        {
            self.end_exchange(now);
        }
        // A copy from before a handover does not count for a quorum after it.
        let reads = std::mem::take(&mut self.requests.reading).into_values();
        self.requests.causes.extend(reads.map(|read| (read.id, read.deadline_ms, read.into_request())));
        self.requests.causes.iter_mut().for_each(|(.., request)| request.convert_copies(from, to));
        let logging = self.unwritten.iter_mut().filter_map(|(_, pending)| pending.as_mut());
        for pending in logging.chain(self.requests.copying.values_mut().map(|change| &mut change.pending)) {
            pending.copies = from.convert(pending.copies, to);
        }
        self.ask_all(now, true);
        self.copies_came();
        self.causes_came(now, rows)
    }

    /// Records that a new holder has the group's data, so that it also serves clients after a restart in a partition.
    pub(super) fn note_filled(&mut self) {
        let Placement { own, holders, .. } = &self.outbox.placement;
        let is_noted = |(record, _): &(Record, _)| matches!(record, Record::Filled);
        if !self.serves()
            && holders.contains(*own)
            && self.conditions.room > DiskAllowance::Nothing
            && self.has_caught_up()
            && !self.unwritten.iter().any(is_noted)
        {
            self.log(Record::Filled, None);
        }
    }
}
