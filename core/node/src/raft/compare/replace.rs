//! A replica whose state differs from the majority's, or that an operator wants rebuilt: it is not read, does not lead,
//! and gets the leader's state in a snapshot.

use storage::{DiskError, Store, StoreError, differing};
use types::{GroupId, NodeId, Role};
use wire::{PeerBody, message::Compare};

use crate::{
    api::Fatal,
    engine::{Effect, EngineContext},
    problems,
    raft::{NextStep, RaftGroups, RoutedRequest, group::Group},
};

impl RaftGroups {
    /// Replaces this node's replicas of these groups by snapshots from their leaders. The rebuild is over once each
    /// replica was sent a snapshot. Logs and votes stay.
    pub fn rebuild(&mut self, groups: &[GroupId]) {
        for group in self.groups.values_mut().filter(|group| groups.contains(&group.id())) {
            group.comparing.ordered = true;
            group.raft.stand_aside(true);
        }
    }

    /// Restores whether a replica was known to differ before the last stop.
    pub(crate) fn recover_differing(&mut self, group: &mut Group) {
        group.comparing.differs = self.differing.remove(&group.id());
        group.raft.stand_aside(group.comparing.is_replaced());
    }

    /// Takes this replica out of service because it differs: nothing is answered from its state any more.
    pub(super) fn take_out(
        &mut self,
        context: &mut EngineContext<'_>,
        group: &mut Group,
        index: u64,
    ) -> Result<(), Fatal> {
        if group.comparing.differs.is_some() {
            return Ok(());
        }
        types::mark!("replica_taken_out");
        group.comparing.differs = Some(index);
        group.raft.stand_aside(true);
        match differing::note(&*context.store.files(), group.id(), index) {
            // Without disk space, a restart forgets the difference until the next comparison.
            Ok(()) | Err(DiskError::NoSpace) => {}
            Err(error) => return Err(StoreError::from(error).into()),
        }
        self.leave_to_others(context, group);
        for id in group.proposals.give_up().chain(group.pending_acks.give_up()) {
            if !self.retry_repeatable(context, id) {
                self.refuse(context, id, problems::decided_by_differing(group.name()));
            }
        }
        let problem = problems::replica_differs(group.name(), context.config.node);
        context.effects.push(Effect::EndWatches { group: group.id(), problem });
        Ok(())
    }

    /// Returns the waiting requests to the router, since this replica's state must not be read.
    pub(crate) fn leave_to_others(&mut self, context: &mut EngineContext<'_>, group: &mut Group) {
        let confirmed = group.reads.take_confirmed();
        for id in group.take_unstarted().into_iter().chain(confirmed) {
            self.retry(context, id);
        }
    }

    /// Puts this replica back into service: its state was replaced, or a comparison found it correct.
    pub(super) fn take_in(
        &mut self,
        context: &mut EngineContext<'_>,
        group: &mut Group,
    ) -> Result<(), Fatal> {
        (group.comparing.differs, group.comparing.ordered) = (None, false);
        group.raft.stand_aside(false);
        differing::clear(&*context.store.files(), group.id()).map_err(|error| StoreError::from(error).into())
    }

    /// Forgets that a replica differs, because its data is removed.
    pub(crate) fn forget_differing(&mut self, store: &Store, id: GroupId) -> Result<(), StoreError> {
        if self.differing.remove(&id).or_else(|| self.groups.get(id)?.differs()).is_some() {
            differing::clear(&*store.files(), id)?;
        }
        Ok(())
    }

    /// A snapshot replaced this replica's state: hashes of the old state no longer count.
    pub(crate) fn state_replaced(
        &mut self,
        context: &mut EngineContext<'_>,
        id: GroupId,
    ) -> Result<(), Fatal> {
        let Some(mut group) = self.groups.take(id) else { return Ok(()) };
        (group.comparing.asked, group.comparing.last_sent) = (None, None);
        let done = if group.comparing.is_replaced() {
            types::mark!("replica_rebuilt");
            if let Some(leader) = group.raft.leader() {
                context.send(id, leader, PeerBody::Compare(Compare::default()));
            }
            self.take_in(context, &mut group)
        } else {
            Ok(())
        };
        self.groups.insert(group);
        done
    }

    /// Takes the next step towards replacing the state: transfers leadership, then requests a snapshot from the leader.
    /// Unless an operator ordered the replacement, the request waits until all other voters are heard, because this
    /// replica acknowledges no writes until the snapshot arrives.
    pub(super) fn replace_state(&mut self, context: &mut EngineContext<'_>, group: &mut Group) {
        if group.raft.role() == Role::Leader {
            if let Some(to) = group.successor(context.now, context.config, context.peers, |_| true) {
                group.raft.transfer_leader(to);
            }
            return;
        }
        let is_heard =
            |node: NodeId| node == context.config.node || context.peers.seems_there(context.now, node);
        let safe = group.comparing.ordered
            || !group.raft.is_voter()
            || group.raft.members().all_voters().all(|voter| is_heard(voter.node));
        if group.comparing.leader_term != group.raft.term() {
            self.urge(context, group);
        } else if safe && group.raft.leader().is_some() {
            group.raft.request_snapshot();
        }
    }

    /// Forwards a request for an out-of-service replica to the leader, refuses it, or lets it wait.
    pub(crate) fn route_around(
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
}
