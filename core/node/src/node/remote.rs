//! Requests to shards that no replica serves here: the sender's choice of a node, and the reads that a replica serves
//! for such a sender (`core/node/PLACEMENT.md`).

use std::sync::Arc;

use storage::ReadRows;
use types::{GroupId, NodeId, Now, Phase, Role, contract::Read};

use super::Node;
use crate::{
    api::{Fatal, Op, Request, replica::ReplicaOp},
    leaderless::is_for_one_shard,
    problems,
    raft::reads::Replicas,
    request::{Origin, Place},
    request_path::RequestPath,
    router::forwarding::{Hop, Via},
};

impl Node {
    /// Forwards a request to a Raft shard by the leaders' lists.
    pub(super) fn route_without_replica(&mut self, now: Now, id: u64, group: GroupId) {
        self.follow_route(now, group);
        let Some(waiting) = self.router.get(id) else { return };
        let (request, attempts, leader) = (waiting.request.clone(), waiting.attempts, self.leader_of(group));
        if matches!(waiting.origin, Origin::Peer(_)) {
            return self.answer(id, Err(problems::not_leader(leader.map(|(node, _)| node))));
        }
        if request.op.is_for_fallback() && !request.op.is_query() {
            return self.answer(id, Err(problems::no_replica_for_reservations(self.config.node)));
        }
        let is_read = matches!(&request.op, Op::Query(_))
            || matches!(&request.op, Op::Redis(op) if op.as_read().is_some());
        let level = if is_read && waiting.may_read_anywhere() {
            self.directory.read_level(&request)
        } else {
            Read::Strong
        };
        let commit_index = self.peers.leader_lists().leader(group).map_or(0, |listed| listed.commit_index);
        let commit_index = commit_index.max(self.relayed_index(group));
        let term = leader.map_or(0, |(_, term)| term);
        let leader = leader
            .map(|(node, _)| node)
            .filter(|node| *node != self.config.node && self.peers.seems_there(now, *node));
        let via = match level {
            _ if request.op.is_for_replica() => Via::AnyReplica { bound_ms: None },
            Read::Eventual | Read::Causal => Via::AnyReplica { bound_ms: None },
            Read::Bounded(bound_ms) if attempts == 1 || leader.is_none() => {
                Via::AnyReplica { bound_ms: Some(bound_ms) }
            }
            Read::Bounded(_) | Read::Strong => Via::LeaderList { commit_index },
        };
        let needs_leader =
            matches!(via, Via::LeaderList { .. }) || matches!(request.op, Op::Replica(ReplicaOp::Search(_)));
        let replicas = if needs_leader { Vec::new() } else { self.reachable_replicas(now, group) };
        if leader.is_none() && attempts as usize > replicas.len() {
            self.refuse_if_no_leader(now, id, group);
        }
        let Some(to) = self.choose_replica(leader, replicas, attempts) else { return };
        // As at a local replica, a fetch never goes back, and a watch begins after the writes that were answered.
        match request.op {
            Op::Fetch(_) => self.raise_session(id, group, commit_index),
            Op::Replica(ReplicaOp::Changes(_)) if leader.is_some() => {
                self.raise_session(id, group, commit_index)
            }
            _ => {}
        }
        self.router.send(now, id, group, Hop { to, term, via }, &mut self.outbox);
    }

    /// Highest index of a shard in the answers of other nodes that this node has relayed.
    fn relayed_index(&self, group: GroupId) -> u64 {
        self.router.routes.get(group).map_or(0, |route| route.relayed_index)
    }

    fn raise_session(&mut self, id: u64, group: GroupId, index: u64) {
        if let Some(waiting) =
            self.router.get(id).filter(|waiting| waiting.request.options.session.seen(group) < index)
        {
            let mut request = Request::clone(&waiting.request);
            request.options.session.see(group, index);
            self.router.replace(id, request);
        }
    }

    fn reachable_replicas(&self, now: Now, group: GroupId) -> Vec<NodeId> {
        let mut nodes = self.directory.replica_nodes(group);
        // The primary side never asks the distant copies.
        let (own, goal) = (self.config.node, self.directory.goal(group));
        let may_ask = |node| self.directory.topology().is_standby(own) || !goal.is_standby(node);
        nodes.retain(|node| *node != own && may_ask(*node) && self.peers.is_in_touch(now, *node));
        nodes
    }

    /// The first attempt goes to the leader, unless only another replica is in this node's zone. Every second attempt
    /// goes to the leader, and the others take turns among the replicas.
    fn choose_replica(
        &self,
        leader: Option<NodeId>,
        mut replicas: Vec<NodeId>,
        attempts: u32,
    ) -> Option<NodeId> {
        let nodes = &self.directory.topology().nodes;
        let zone_of = |node: NodeId| nodes.get(&node).and_then(|record| record.addresses.zone.as_deref());
        let is_near = |node: NodeId| zone_of(node).is_some() && zone_of(node) == zone_of(self.config.node);
        let side_of = |node: NodeId| self.directory.topology().is_standby(node);
        replicas.sort_by_key(|node| {
            (side_of(*node) != side_of(self.config.node), !is_near(*node), Some(*node) != leader)
        });
        let turn = match leader {
            Some(_) if attempts.is_multiple_of(2) => return leader,
            Some(_) => attempts / 2,
            None => attempts.saturating_sub(1),
        };
        (turn as usize).checked_rem(replicas.len()).map(|at| replicas[at]).or(leader)
    }

    /// Forwards a request for superseded writes to a node with the requested shards, unless this node serves them.
    /// Returns whether it has done so.
    pub(super) fn forward_superseded(&mut self, now: Now, id: u64, group: GroupId, after: &[u8]) -> bool {
        let Some(waiting) = self.router.get(id) else { return true };
        let name = &waiting.request.keyspace;
        // Data nodes and tasks exist only at cluster versions at which every peer accepts their forwards.
        let may_forward = match waiting.origin {
            Origin::Peer(_) => false,
            Origin::Task { .. } => true,
            _ => self.directory.topology().is_data(self.config.node),
        };
        let Some(keyspace) = self.directory.get(name).filter(|_| may_forward) else { return false };
        let shards = || keyspace.groups().filter(|shard| *shard == group || !is_for_one_shard(after));
        if shards().all(|shard| self.engines.leaderless.serves(shard)) {
            return false;
        }
        let has_all = |node: &NodeId| {
            *node != self.config.node
                && self.peers.is_in_touch(now, *node)
                && shards().all(|shard| self.directory.holders(shard).contains(*node))
        };
        let holders = self.directory.holders(group).all().filter(has_all).collect();
        let Some(to) = self.choose_replica(None, holders, waiting.attempts) else { return false };
        let hop = Hop { to, term: 0, via: Via::AnyReplica { bound_ms: None } };
        self.router.send(now, id, group, hop, &mut self.outbox);
        true
    }

    /// Prepares an operation [for a replica](Op::is_for_replica) that serves here. Returns true if the request continues
    /// on the usual path. Otherwise it has ended, waits for changes, or is routed again in the next poll.
    pub(super) fn take_at_replica(&mut self, now: Now, id: u64, group: GroupId) -> bool {
        let (Some(waiting), Some(replica)) = (self.router.get(id), self.engines.raft.get(group)) else {
            return false;
        };
        let (request, came_ms, deadline_ms) =
            (Arc::clone(&waiting.request), waiting.came_ms, waiting.deadline_ms);
        let (is_peers, leads) =
            (matches!(waiting.origin, Origin::Peer(_)), replica.raft().role() == Role::Leader);
        if !is_peers && !matches!(request.op, Op::Replica(_)) {
            if matches!(request.op, Op::Fetch(_)) && replica.raft().leader().is_some() {
                // Another replica may have served the fetch before.
                self.raise_session(id, group, self.relayed_index(group));
            }
            return true;
        }
        let known_index = replica.known_index();
        let (state, seen) = (self.disk.store().state(group), request.options.session.seen(group));
        let is_elsewhere = match request.op {
            Op::Replica(ReplicaOp::Search(_)) => !leads,
            Op::Provisional(_) => false,
            _ => !leads && seen > replica.raft().last_index(),
        };
        if is_elsewhere || replica.is_new() || replica.differs().is_some() {
            self.route_without_replica(now, id, group);
            return false;
        }
        match (&request.op, replica.real_position(seen, came_ms)) {
            (Op::Provisional(_), _) => return true,
            (_, None) if now.mono_ms > came_ms => {
                self.with_engines(now, |engines, context| engines.raft.ask_for_end(context, group));
            }
            (_, None) => {}
            (_, Some(real)) if real < seen => {
                let mut request = Request::clone(&request);
                request.options.session.lower(group, real);
                self.router.replace(id, request);
            }
            (Op::Replica(ReplicaOp::Search(search)), _) if state.applied_term > search.term => {
                let (body, facts) = replica.search_program(*search);
                self.answer_with(id, body, facts);
            }
            (Op::Replica(ReplicaOp::Changes(read)), _)
                if seen.max(if read.from.is_none() { known_index } else { 0 }) <= state.applied_index =>
            {
                let (config, directory) = (&self.config, &self.directory);
                let replicas =
                    Replicas { config, directory, store: self.disk.store(), raft: &self.engines.raft };
                match self.change_reads.insert(now, replicas, (id, deadline_ms), group, read) {
                    Ok(()) => self.router.place(id, Place::Changes, Phase::Wait),
                    Err(problem) => self.answer(id, Err(problem)),
                }
            }
            (Op::Replica(_), _) => {}
            _ => return true,
        }
        false
    }

    /// Serves this node's watches, and the reads for the watches of other nodes.
    pub(super) fn serve_watches(&mut self, now: Now) -> Result<(), Fatal> {
        let (config, directory, out) = (&self.config, &self.directory, &mut self.outbox);
        let replicas = Replicas { config, directory, store: self.disk.store(), raft: &self.engines.raft };
        self.watches.serve(now, replicas, &mut self.clock, &mut |token, event| out.notify(token, event))?;
        let mut effects = self.change_reads.serve(now, replicas, &mut self.clock)?;
        self.carry_out(now, &mut effects);
        for read in self.watches.serve_remote(now, &mut self.outbox) {
            let group = read.group.expect("a watch has a shard");
            let id = self.router.insert(read);
            self.route_to_group(now, id, group)?;
        }
        Ok(())
    }
}
