//! A group's writes that wait for the log, or for their entry to be applied.

use std::collections::{BTreeMap, VecDeque};

use raft_group::RaftGroup;

use crate::{
    api::Op,
    disk::pacing::{PACED_WRITES_MAX, PacedBacklog},
    engine::EngineContext,
    problems,
    raft::requests::{Requests, Stage},
};

/// A group's writes, from their arrival at the leader until their index is applied.
///
/// Invariants: only a leader has a queue. Each write in the log has an index that is not applied yet, and a term that
/// this node has reached.
#[derive(Debug, Default)]
pub(crate) struct Proposals {
    /// Commands that wait to enter the log.
    queue: VecDeque<u64>,
    /// Writes in the log here, by index and the term in which they entered. If another term's entry is applied at the
    /// index, the write was replaced and never happens. Until then several terms can claim an index.
    in_log: BTreeMap<(u64, u64), u64>,
    paced: PacedBacklog,
}

impl Proposals {
    pub fn enqueue(&mut self, id: u64) {
        self.queue.push_back(id);
    }

    /// Takes back a command that has waited, or that others have passed. It enters the log next.
    pub fn resume(&mut self, id: u64) {
        self.queue.push_front(id);
    }

    /// Number of commands that wait to enter the log.
    pub fn queued(&self) -> usize {
        self.queue.len()
    }

    /// Notes that a write has entered the log, and so may take effect.
    pub fn entered_log(&mut self, requests: &mut Requests, id: u64, index: u64, term: u64) {
        let earlier = self.in_log.insert((index, term), id);
        debug_assert!(earlier.is_none(), "a term has two writes at index {index}");
        requests.place(id, Stage::Proposed(index));
    }

    /// The writes in the log after one index, and up to another.
    pub fn between(&self, after: u64, last: u64) -> impl Iterator<Item = u64> {
        self.in_log
            .range((after + 1, 0)..)
            .take_while(move |((index, _), _)| *index <= last)
            .map(|(_, id)| *id)
    }

    /// Removes the commands that have not entered the log.
    pub fn take_queued(&mut self) -> impl Iterator<Item = u64> {
        self.queue.drain(..)
    }

    /// Removes the writes that claim an index. Returns the term and the request of each.
    pub fn take_at(&mut self, index: u64) -> impl Iterator<Item = (u64, u64)> {
        self.in_log.extract_if((index, 0)..=(index, u64::MAX), |_, _| true).map(|((_, term), id)| (term, id))
    }

    /// Removes the chosen writes of the terms before `term`.
    pub fn take_before(&mut self, term: u64, is_chosen: impl Fn(u64) -> bool) -> Vec<u64> {
        self.in_log.extract_if(.., |(_, of), id| *of < term && is_chosen(*id)).map(|(_, id)| id).collect()
    }

    /// Removes all writes in the log. Their outcome is unknown.
    pub fn give_up(&mut self) -> impl Iterator<Item = u64> + use<> {
        std::mem::take(&mut self.in_log).into_values()
    }

    pub fn check_invariants(&self, raft: &RaftGroup, may_lead: bool) {
        assert!(may_lead || self.queue.is_empty(), "commands wait at a follower");
        if let Some(&(index, term)) = self.in_log.keys().next() {
            assert!(index > raft.applied_index(), "the write at the applied index {index} still waits");
            assert!(term <= raft.term());
        }
    }

    /// The command that enters the log next.
    pub fn first(&self) -> Option<u64> {
        self.queue.front().copied()
    }

    /// Removes that command from the queue.
    pub fn pop(&mut self) -> Option<u64> {
        self.queue.pop_front()
    }

    /// Refuses the end of a queue that has waited too long for checkpoints. `keeps_place` exempts a command.
    pub fn refuse_backlog(
        &mut self,
        context: &mut EngineContext<'_>,
        requests: &mut Requests,
        keeps_place: impl Fn(&Op) -> bool,
    ) {
        let Proposals { queue, paced, .. } = self;
        let Some((&first, &last)) = queue.front().zip(queue.back()) else { return };
        if !paced.is_overloaded(context.now, first, last) || queue.len() <= PACED_WRITES_MAX {
            return;
        }
        for id in queue.split_off(PACED_WRITES_MAX) {
            if requests.get(id).is_some_and(|waiting| keeps_place(&waiting.request.op)) {
                queue.push_back(id);
            } else {
                requests.refuse(context, id, problems::checkpoints_behind());
            }
        }
    }
}
