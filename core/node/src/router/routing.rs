//! Requests on their way to the engine of their group, or to the node that leads it.

use types::{GroupId, Now, Problem};

use super::{
    value_kinds,
    waiting::{Origin, Place, Waiting},
};
use crate::{
    api::{Fatal, Op},
    degrade,
    node::{META_NAME, Node},
    problems,
    raft::{Asked, Next, RaftGroups},
};

impl Node {
    /// Gives each request that is due to its engine or to the leader of its group.
    pub(crate) fn route(&mut self, now: Now) -> Result<(), Fatal> {
        for id in self.router.requests.routable(now.mono_ms, self.config.late_ms(now)) {
            self.route_one(now, id)?;
        }
        self.with_raft(now, RaftGroups::send_read_index);
        Ok(())
    }

    fn route_one(&mut self, now: Now, id: u64) -> Result<(), Fatal> {
        let Some(waiting) = self.router.requests.get(id) else { return Ok(()) };
        let name = waiting.request.keyspace.as_str();
        let own = name == META_NAME && !matches!(waiting.origin, Origin::Client { .. });
        let group = match if own { Some(Ok(GroupId::META)) } else { self.group_of(waiting) } {
            Some(Ok(group)) => group,
            Some(Err(problem)) => {
                self.answer(id, Err(problem));
                return Ok(());
            }
            // A keyspace of the configuration is about to be created; any other does not exist.
            None if name != META_NAME
                && self.config.keyspaces.iter().any(|configured| configured == name) =>
            {
                self.refuse_if_no_leader(now, id, GroupId::META);
                return Ok(());
            }
            None => {
                let problem = problems::keyspace_not_found(name);
                self.answer(id, Err(problem));
                return Ok(());
            }
        };
        if let Some(problem) = self.refuse_at_group(now, group, waiting) {
            self.answer(id, Err(problem));
            return Ok(());
        }
        let request = waiting.request.clone();
        if let Op::Superseded { .. } = request.op {
            return self.answer_superseded(id, &request);
        }
        if self.paxos.log(group).is_some() {
            self.router.requests.place(id, Place::Proposing(group));
            self.with_paxos(now, |engine, host| engine.take(host, group, id, request));
            return Ok(());
        }
        if self.router.directory.is_leaderless(&request.keyspace) {
            let deadline_ms = waiting.deadline_ms;
            self.router.requests.place(id, Place::Leaderless(group));
            return self
                .with_leaderless(now, |engine, host| engine.take(host, group, id, request, deadline_ms));
        }
        if let Op::Each(_) | Op::Copies(_) = request.op {
            self.answer(id, Err(problems::only_without_leader()));
            return Ok(());
        }
        if self.route_to_fallback(now, id, group)? { self.route_to_raft(now, id, group) } else { Ok(()) }
    }

    fn route_to_raft(&mut self, now: Now, id: u64, group: GroupId) -> Result<(), Fatal> {
        let Some(waiting) = self.router.requests.get(id) else { return Ok(()) };
        let asked = Asked {
            request: waiting.request.clone(),
            deadline_ms: waiting.deadline_ms,
            from_peer: matches!(waiting.origin, Origin::Peer { .. }),
            may_read_here: !matches!(
                waiting.origin,
                Origin::Peer { .. }
                    | Origin::KeyspaceList { .. }
                    | Origin::Probe { .. }
                    | Origin::ReadIndex { .. }
            ),
            is_first: waiting.attempts == 1 && matches!(waiting.origin, Origin::Client { .. }),
        };
        match self.with_raft(now, |engine, host| engine.take(host, group, id, &asked))? {
            Next::Kept => self.router.requests.place(id, Place::Raft(group)),
            Next::Done => {}
            Next::Forward(leader) => self.forward(now, id, group, leader),
            Next::NoLeader => self.refuse_if_no_leader(now, id, group),
        }
        Ok(())
    }

    /// The refusal of a request that its group cannot carry out, whatever its state.
    fn refuse_at_group(&self, now: Now, group: GroupId, waiting: &Waiting) -> Option<Problem> {
        let request = &waiting.request;
        let contract = self.router.directory.contract_of(request);
        let refused = self
            .refuse_other_kind(request)
            .or_else(|| value_kinds::refuse_copies(&contract, request))
            .or_else(|| degrade::refuse_by_contract(&contract, request))
            .or_else(|| self.refuse_restore(request));
        refused.or_else(|| match &request.op {
            Op::Command(command) if group == GroupId::META => self.refuse_change(now, command),
            _ => None,
        })
    }
}
