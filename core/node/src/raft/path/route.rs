//! The first step of a request in its group: this node keeps it, answers it, or names the leader.

use keyspace::Query;
use storage::StoreError;
use types::{GroupId, NodeId, Phase, Problem, Role, contract::Read};
use wire::message::Forward;

use crate::{
    api::{Fatal, Op, locks::needs_leader, redis::RedisOp},
    engine::EngineContext,
    problems,
    raft::{
        group::Group,
        groups::RaftGroups,
        parts::freeze,
        requests::{ActiveRequest, NextStep, RoutedRequest, Stage},
    },
    request::forwards_seen::ReplicaForwards,
};

impl RaftGroups {
    /// Handles a request: keeps it, answers it from this replica, or returns where to send it.
    pub fn take(
        &mut self,
        context: &mut EngineContext<'_>,
        group_id: GroupId,
        id: u64,
        asked: &RoutedRequest,
    ) -> Result<NextStep, Fatal> {
        types::planted!(if super::planted::keep_alive(self, context, group_id, id, asked)? {
            return Ok(NextStep::Done);
        });
        if group_id != GroupId::META {
            self.key_use.note(context.now.mono_ms, &asked.request.op);
        }
        let group = &self.groups[group_id];
        if group.freeze.is_paused_for(context, group, &asked.request)? {
            context.refuse(id, problems::keyspace_paused(group.name()));
            return Ok(NextStep::Done);
        }
        if let Op::Fetch(fetch) = &asked.request.op {
            let streams = &mut self.groups.get_mut(group_id).expect("a keyspace's group runs").streams;
            return Ok(streams.take_fetch(context, &mut self.requests, group_id, id, asked, fetch.wait_ms));
        }
        if group.differs().is_some() {
            return Ok(self.route_around(context, id, group_id, asked));
        }
        if asked.may_read_here && self.read_here(context, id, group_id, &asked.request)? {
            return Ok(NextStep::Done);
        }
        self.take_by_role(context, group_id, id, asked)
    }

    /// Handles a request that needs the leader.
    fn take_by_role(
        &mut self,
        context: &mut EngineContext<'_>,
        group_id: GroupId,
        id: u64,
        asked: &RoutedRequest,
    ) -> Result<NextStep, Fatal> {
        let asks_leader = self.may_read_at_follower(context, asked, group_id);
        let group = self.groups.get_mut(group_id).expect("a keyspace's group runs");
        if let Some(next) = group.holds.take_at_home(context, &group.replica, id, &asked.request)? {
            return Ok(next);
        }
        let stage = match (group.raft.role(), group.raft.leader()) {
            (Role::Leader, _) => match group.take_at_leader(context, id, asked)? {
                Some(stage) => stage,
                None => return Ok(NextStep::Done),
            },
            (_, leader) if asked.from_peer.is_some() => {
                context.refuse(id, problems::not_leader(leader));
                return Ok(NextStep::Done);
            }
            (_, Some(leader)) if group.reaches_leader(context, leader) => {
                if !asks_leader {
                    return Ok(NextStep::Forward(leader));
                }
                group.reads.await_read_index(context, id);
                Stage::ReadIndex
            }
            _ => return Ok(NextStep::NoLeader),
        };
        let phase = match stage {
            _ if matches!(asked.request.op, Op::Redis(RedisOp::Wait { .. })) => Phase::Wait,
            Stage::Queued => Phase::Admission,
            _ if !group.backlog.is_empty() => Phase::Apply,
            _ => Phase::Quorum,
        };
        self.requests.insert(context.config.lane_of(group_id), id, ActiveRequest::new(asked, stage));
        Ok(NextStep::Kept(phase))
    }

    /// Whether a read that needs the leader's confirmation can still be answered by this replica.
    fn may_read_at_follower(
        &self,
        context: &EngineContext<'_>,
        asked: &RoutedRequest,
        group: GroupId,
    ) -> bool {
        // Only the leader answers queries about lease times and lock queues, reads that may meet a due key, and reads
        // that its read lease covers.
        let is_due = |query| {
            let replica = &self.groups[group];
            replica.raft.role() != Role::Leader
                && replica.shows_due_key(context.store, query, None, context.now.mono_ms) == Ok(true)
        };
        let leaders = match &asked.request.op {
            Op::Query(query) => needs_leader(query) || matches!(query, Query::Lease(_)) || is_due(query),
            Op::Redis(op) => op.as_read().is_none(),
            _ => return false,
        };
        let leased = context.directory.get(&asked.request.keyspace).is_none_or(|at| at.contract.lease_reads);
        asked.is_first
            && !leaders
            && !leased
            && group != GroupId::META
            && !self.groups[group].is_new()
            && context.directory.read_level(&asked.request) == Read::Strong
    }

    /// Forwards a request for an out-of-service replica to the leader, refuses it, or lets it wait.
    fn route_around(
        &self,
        context: &mut EngineContext<'_>,
        id: u64,
        group_id: GroupId,
        asked: &RoutedRequest,
    ) -> NextStep {
        let group = &self.groups[group_id];
        let leader = group.raft.leader().filter(|leader| *leader != context.config.node);
        let silent_ms = group.no_leader_ms(context.now);
        match leader {
            leader if asked.from_peer.is_some() => context.refuse(id, problems::not_leader(leader)),
            Some(leader) if group.reaches_leader(context, leader) => {
                return NextStep::Forward(leader);
            }
            _ if silent_ms.is_some_and(|silent_ms| silent_ms >= context.config.timing.no_quorum_after_ms) => {
                context.refuse(id, problems::replica_differs(group.name(), context.config.node));
            }
            _ => {}
        }
        NextStep::Done
    }

    /// Whether to take a request that a peer forwarded. `None`: it is a copy, which must be dropped without an answer.
    pub fn admit_forward(
        &mut self,
        node: NodeId,
        group: GroupId,
        from: NodeId,
        forward: &Forward,
        is_command: bool,
        is_placed: bool,
    ) -> Option<Result<(), Problem>> {
        let group = self.groups.get_mut(group).expect("the caller found it");
        if !group.forwards.seen.first_time(from, forward.boot, forward.id) {
            types::mark!("forward_repeated");
            return None;
        }
        if forward.is_for_replica || group.raft.role() == Role::Leader && group.raft.term() == forward.term {
            return Some(Ok(()));
        }
        Some(Err(if is_command && group.has_restarted_since(forward.term) {
            // A duplicate of the request may have arrived before this node's restart, and be in the log.
            problems::leader_restarted(node)
        } else if is_command && is_placed && !group.forwards.covers(forward.term) {
            problems::replica_left(node)
        } else {
            problems::not_leader(group.raft.leader())
        }))
    }

    /// Takes the forwards that a replica has seen, since the replica is about to stop.
    pub fn take_forwards(&mut self, group: GroupId) -> Option<ReplicaForwards> {
        self.groups.get_mut(group).map(|group| std::mem::take(&mut group.forwards))
    }
}

impl Group {
    /// Queues a request at the leader. Returns its stage, unless it has ended or is dropped.
    fn take_at_leader(
        &mut self,
        context: &mut EngineContext<'_>,
        id: u64,
        asked: &RoutedRequest,
    ) -> Result<Option<Stage>, StoreError> {
        let stage = match &asked.request.op {
            // The reshard repeats its freeze before the switch.
            Op::Command(command) if freeze::freezes(command) && self.owed_handover().is_some() => None,
            Op::Command(command) | Op::Once(_, command) => {
                let write = (command, asked.request.options.consumes);
                let no_space = context.refuse_for_space(self.id(), self.raft.members(), write);
                let refusal =
                    match no_space.or_else(|| context.refuse_for_quota(self.name(), self.id(), write)) {
                        None => context.refuse_deletion(self.id(), command)?,
                        refusal => refusal,
                    };
                if let Some(problem) = refusal {
                    context.refuse(id, problem);
                    return Ok(None);
                }
                self.proposals.enqueue(id);
                Some(Stage::Queued)
            }
            Op::Query(_) => {
                self.holds.take_pause(context, &self.replica, &asked.request)?;
                Some(Stage::Reading)
            }
            Op::Redis(op) => self.programs.take(context, &self.replica, id, asked, op),
            _ => unreachable!("the router answers it, or turns it into others"),
        };
        if stage == Some(Stage::Reading) {
            self.reads.take(context, &self.replica, id, asked.from_peer, &asked.request);
        }
        Ok(stage)
    }
}
