//! Requests that end without an answer from their group, and the reason that they are given.

use types::{
    ErrorCode, GroupId, Now, Problem,
    contract::{Read, Replication},
};

use super::{Router, routing::group_of, waiting::PendingRequest};
use crate::{
    api::NodeConfig, directory::Directory, engines::Engines, problems, raft::RaftGroups, request::Place,
};

impl Router {
    /// Stops waiting for groups that have had no leader for too long. Routes repeatable requests again, and returns the
    /// refusals of the others.
    pub fn give_up_without_leader(
        &mut self,
        now: Now,
        config: &NodeConfig,
        directory: &Directory,
        raft: &mut RaftGroups,
    ) -> Vec<(u64, Problem)> {
        let (mut lost, limit_ms) = (Vec::new(), config.timing.no_quorum_after_ms);
        let mut groups = self.routes.without_leader(now, limit_ms);
        for (group, name, proposed) in raft.give_up_proposed(now, limit_ms) {
            lost.extend(
                proposed
                    .into_iter()
                    .map(|id| (id, self.naming_shard(directory, id, problems::no_quorum_unknown(&name)))),
            );
            // A replica that does not serve may just not hear the leader.
            groups.extend(Some(group).filter(|group| !self.routes.is_remote(*group)));
        }
        if groups.is_empty() {
            return lost;
        }
        for id in self.which(|waiting| waiting.awaited_leader().is_some_and(|group| groups.contains(&group)))
        {
            // Repeatable requests do not wait for an answer from the lost leader.
            if !self.retry_repeatable(id, 0) {
                let problem =
                    self.get(id).map(|waiting| problems::no_quorum_unknown(&waiting.request.keyspace));
                lost.extend(problem.map(|problem| (id, self.naming_shard(directory, id, problem))));
            }
        }
        lost
    }

    /// The refusal of a request whose group has had no leader for too long.
    pub fn refuse_without_leader(
        &self,
        now: Now,
        config: &NodeConfig,
        directory: &Directory,
        raft: &RaftGroups,
        id: u64,
        group: GroupId,
    ) -> Option<Problem> {
        types::planted!(if config.has_bug(types::Planted::RefusesAtDeadline) {
            return None;
        });
        let silent_ms = if self.routes.is_remote(group) {
            self.routes.no_leader_ms(now, group)
        } else {
            raft.no_leader_ms(now, group)
        };
        let (silent_ms, waiting) = (silent_ms?, self.get(id)?);
        (silent_ms >= config.timing.no_quorum_after_ms)
            .then(|| self.naming_shard(directory, id, why_no_leader(directory, waiting)))
    }

    /// Why a request is refused at its deadline, and whether it may have been applied.
    pub fn why_late(
        &self,
        config: &NodeConfig,
        directory: &Directory,
        engines: &Engines,
        id: u64,
    ) -> Problem {
        let Some(waiting) = self.get(id) else { return problems::deadline_not_applied() };
        let name = &waiting.request.keyspace;
        let raft = &engines.raft;
        let no_leader = |group: GroupId| match self.routes.get(group) {
            Some(route) if route.is_remote => route.leader.is_none(),
            _ => raft.get(group).is_none_or(|group| group.raft().leader().is_none()),
        };
        let problem = match waiting.place {
            Place::Unrouted => {
                let group = group_of(directory, &waiting.request, waiting.group).and_then(Result::ok);
                if group.and_then(|group| raft.get(group)?.differs()).is_some() {
                    problems::replica_differs(name, config.node)
                } else if no_leader(group.unwrap_or(GroupId::META))
                    && directory.contract_of(&waiting.request).replication == Replication::Raft
                {
                    why_no_leader(directory, waiting)
                } else {
                    problems::deadline_not_applied()
                }
            }
            Place::Raft(group) => raft.why_late(group, id),
            Place::Changes => problems::deadline_not_applied(),
            Place::Provisional(_) => problems::provisional_unknown(),
            Place::Proposing(group) => engines.paxos.why_late(group, id),
            Place::Leaderless(_) if waiting.is_query() => problems::deadline_not_applied(),
            Place::Home(_) | Place::Leaderless(_) => problems::deadline_unknown(),
            Place::Forwarded(group, _) => match (waiting.is_query(), no_leader(group)) {
                (true, true) => problems::read_unconfirmed(name),
                (true, false) => problems::deadline_not_applied(),
                (false, true) => problems::no_quorum_unknown(name),
                (false, false) => problems::deadline_unknown(),
            },
        };
        self.naming_shard(directory, id, problem)
    }

    /// Makes a request's `NO_QUORUM` name its shard if the keyspace has several, since the others may work. A balanced
    /// shard also names its nodes, since most other nodes may run.
    fn naming_shard(&self, directory: &Directory, id: u64, mut problem: Problem) -> Problem {
        if problem.code == ErrorCode::NoQuorum
            && let Some(waiting) = self.get(id)
            && let Some(keyspace) = directory.get(&waiting.request.keyspace)
            && let Some(group) = awaited_group(directory, waiting)
            && let Some(shard) = keyspace.groups().position(|own| own == group)
        {
            if keyspace.contract.shards > 1 {
                let whole = format!("keyspace {:?}", waiting.request.keyspace);
                problem.message = problem.message.replacen(&whole, &format!("shard {shard} of {whole}"), 1);
            }
            if keyspace.contract.is_placed() && problem.next_step == problems::RESTORE_MAJORITY {
                let mut holders = directory.replica_nodes(group);
                holders.retain(|node| !directory.goal(group).is_standby(*node));
                problem.next_step = problems::restore_majority_of(holders);
            }
            if directory.topology().standby_side().next().is_some() {
                problem.next_step += "; if the primary region is lost, `quorate status` shows how to promote the standby nodes";
            }
        }
        problem
    }
}

fn awaited_group(directory: &Directory, waiting: &PendingRequest) -> Option<GroupId> {
    match waiting.place {
        Place::Raft(group) | Place::Proposing(group) | Place::Forwarded(group, _) => Some(group),
        Place::Unrouted => group_of(directory, &waiting.request, waiting.group)?.ok(),
        _ => None,
    }
}

/// Why a request that found no leader in time is refused.
fn why_no_leader(directory: &Directory, waiting: &PendingRequest) -> Problem {
    let name = &waiting.request.keyspace;
    match directory.read_level(&waiting.request) {
        level @ (Read::Causal | Read::Bounded(_)) if waiting.is_query() => problems::too_stale(name, level),
        _ => problems::no_quorum_refused(name),
    }
}
