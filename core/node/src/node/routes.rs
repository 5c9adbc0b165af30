//! The node follows the leaders of the shards that no replica serves here, and the replicas that cease to serve.

use std::collections::BTreeSet;

use storage::ReadRows;
use types::{Applied, GroupId, NodeId, Now, contract::Replication};

use super::Node;
use crate::{
    api::NodeEvent,
    problems,
    request::{Origin, Place},
    request_path::RequestPath,
};

impl Node {
    /// Whether a replica on this node serves a Raft group. A replica of a placed shard serves only while it votes.
    pub fn has_replica(&self, group: GroupId) -> bool {
        self.replicas().serving(group).is_some()
    }

    /// A Raft group's leader and its term, from the replica that serves here, or else from the leaders' lists.
    pub fn leader_of(&self, group: GroupId) -> Option<(NodeId, u64)> {
        match self.replicas().serving(group) {
            Some(replica) => Some((replica.raft().leader()?, replica.raft().term())),
            None => {
                let listed = self.peers.leader_lists().leader(group)?;
                (listed.node != self.config.node).then_some((listed.node, listed.term))
            }
        }
    }

    /// Follows the routes that may have changed.
    pub(super) fn follow_routes(&mut self, now: Now) {
        if self.router.routes.is_sweep_due(now) {
            self.engines.raft.was_data_node |= self.directory.topology().is_data(self.config.node);
            let routed = self.directory.values().filter(|keyspace| {
                keyspace.contract.replication == Replication::Raft
                    && (keyspace.contract.is_placed()
                        || self.engines.raft.was_data_node
                        || self.engines.raft.get(keyspace.group).is_none())
            });
            let shards: BTreeSet<GroupId> = routed.flat_map(|keyspace| keyspace.groups()).collect();
            self.router.routes.sweep(now, shards);
        }
        if !self.router.routes.has_due() && !self.peers.leader_lists().has_changed_groups() {
            return;
        }
        let mut due = self.router.routes.take_due();
        let listed = self.peers.take_leader_changes();
        due.extend(listed.into_iter().filter(|group| self.router.routes.get(*group).is_some()));
        for group in due {
            self.follow_route(now, group);
        }
    }

    /// Brings a shard's route up to date, and continues the requests that waited for another leader.
    pub(super) fn follow_route(&mut self, now: Now, group: GroupId) {
        let (is_remote, leader) = (!self.has_replica(group), self.leader_of(group));
        let before = self.router.routes.set(now, group, is_remote, leader);
        let is_changed = (before.is_remote, before.leader) != (is_remote, leader);
        if (is_remote || before.is_remote) && (is_changed || !before.is_reported) {
            let term = leader.or(before.leader).map_or(0, |(_, term)| term);
            self.outbox.event(NodeEvent::RemoteLeader { group, leader: leader.map(|(node, _)| node), term });
        }
        if is_remote && !before.is_remote && self.engines.raft.get(group).is_some() {
            self.router.stop_awaiting_log(group, self.disk.store().state(group).applied_index);
        }
        if let Some((leader, term)) = leader.filter(|_| is_changed) {
            self.router.leave_others(group, leader);
            self.router.search_programs(&self.config, group, term);
        }
    }

    /// Takes all requests away from a replica of a living keyspace, which the caller then stops. The replica's watches
    /// continue at other replicas from the next poll on.
    pub(super) fn on_replica_leaving(&mut self, now: Now, group: GroupId) {
        let Some(forwards) = self.engines.raft.take_forwards(group) else { return };
        self.router.routes.keep_forwards(now, group, forwards);
        self.router.routes.on_replica_changed(group);
        self.router.stop_awaiting_log(group, self.disk.store().state(group).applied_index);
        let problem = problems::replica_left(self.config.node);
        for id in self.router.which(|waiting| waiting.place == Place::Raft(group)) {
            let effect = self.engines.raft.effect_of(id);
            self.engines.raft.forget(id);
            if effect == Applied::NotApplied {
                self.router.retry(id, 0);
            } else if !self.router.retry_repeatable(id, 0) {
                self.answer(id, Err(problem.clone()));
            }
        }
        // A later replica would take the answer to a ReadIndex request for the answer to its own request.
        let ended = self.router.which(|waiting| {
            waiting.place == Place::Provisional(group)
                || matches!(waiting.origin, Origin::ReadIndex { group: of, .. } if of == group)
        });
        for id in ended {
            self.answer(id, Err(problem.clone()));
        }
    }
}
