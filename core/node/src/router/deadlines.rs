//! Requests that end without an answer from their group, and the reason that they are given.

use types::{GroupId, Now, Problem, contract::Read};

use super::waiting::{Place, Waiting};
use crate::{node::Node, problems};

impl Node {
    /// Answers the requests whose time is up, and those that nothing can help any more.
    pub(crate) fn expire(&mut self, now: Now) {
        for id in self.router.requests.due(self.config.late_ms(now)) {
            types::planted!(if self.planted_forgets(raft_group::Planted::LateUnanswered) {
                self.router.requests.remove(id);
                continue;
            });
            let problem = self.why_late(id);
            self.answer(id, Err(problem));
        }
        let (mut lost, mut repeatable) = (Vec::new(), Vec::new());
        let limit_ms = self.config.timing.no_quorum_after_ms;
        for (group, name, proposed) in self.raft.give_up_proposed(now, limit_ms) {
            let problem = problems::no_quorum_unknown(&name);
            let forwarded = self.router.requests.forwarded_for_good(group);
            lost.extend(proposed.into_iter().chain(forwarded).map(|id| (id, problem.clone())));
            // What may be sent again is not left to wait for an answer of the leader that is gone.
            repeatable.extend(
                self.router.requests.at(|place| matches!(place, Place::Forwarded(of, _) if of == group)),
            );
        }
        for id in repeatable {
            self.router.requests.retry_repeatable(id, 0);
        }
        for (id, problem) in lost {
            self.answer(id, Err(problem));
        }
    }

    /// Refuses a request whose group has had no leader for too long.
    pub(super) fn refuse_if_no_leader(&mut self, now: Now, id: u64, group: GroupId) {
        let silent_ms = self.raft.no_leader_ms(now, group);
        types::planted!(let silent_ms = self.planted_no_leader(silent_ms));
        if silent_ms.is_some_and(|silent_ms| silent_ms >= self.config.timing.no_quorum_after_ms)
            && let Some(waiting) = self.router.requests.get(id)
        {
            let problem = self.why_no_leader(waiting);
            self.answer(id, Err(problem));
        }
    }

    /// Why a request that found no leader in time is refused.
    fn why_no_leader(&self, waiting: &Waiting) -> Problem {
        let name = &waiting.request.keyspace;
        match self.router.directory.read_level(&waiting.request) {
            level @ (Read::Causal | Read::Bounded(_)) if waiting.is_query() => {
                problems::too_stale(name, level)
            }
            _ => problems::no_quorum_refused(name),
        }
    }

    /// Why a request is refused at its deadline, and whether it may have been applied.
    fn why_late(&self, id: u64) -> Problem {
        let Some(waiting) = self.router.requests.get(id) else { return problems::deadline_not_applied() };
        let name = &waiting.request.keyspace;
        let no_leader =
            |group: GroupId| self.raft.get(group).is_none_or(|group| group.raft().leader().is_none());
        match waiting.place {
            Place::Unrouted => {
                let group = self.group_of(waiting).and_then(Result::ok);
                if group.and_then(|group| self.raft.get(group)?.differs()).is_some() {
                    problems::replica_differs(name, self.config.node)
                } else if no_leader(group.unwrap_or(GroupId::META)) {
                    self.why_no_leader(waiting)
                } else {
                    problems::deadline_not_applied()
                }
            }
            Place::Raft(group) => self.raft.why_late(&self.config, group, id),
            Place::Provisional(_) => problems::provisional_unknown(),
            Place::Proposing(group) => self.paxos.why_late(group, id),
            Place::Leaderless(_) if self.router.requests.get(id).is_some_and(Waiting::is_query) => {
                problems::deadline_not_applied()
            }
            Place::Leaderless(_) => problems::deadline_unknown(),
            Place::Forwarded(group, _) => match (waiting.is_query(), no_leader(group)) {
                (true, true) => problems::read_unconfirmed(name),
                (true, false) => problems::deadline_not_applied(),
                (false, true) => problems::no_quorum_unknown(name),
                (false, false) => problems::deadline_unknown(),
            },
        }
    }
}
