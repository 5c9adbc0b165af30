//! The node's part in the [comparisons](crate::raft::replica::compare) of its replicas, and the fate of the requests at
//! a replica that differs.

use storage::{Store, StoreError, differing};
use types::{GroupId, NodeId, Now};
use wire::message::Compare;

use crate::{
    api::Fatal,
    engine::{Effect, EngineContext},
    problems,
    raft::{
        group::Group,
        groups::RaftGroups,
        replica::compare::{self, ComparisonResult, Standing},
        requests::Requests,
    },
};

impl RaftGroups {
    /// The last comparison of a group.
    pub fn compared(&self, now: Now, group: GroupId) -> Option<ComparisonResult> {
        self.groups.get(group)?.comparing.last_result(now)
    }

    /// Requests a checkpoint of a group's present state, and a comparison of its replicas if the group has leaders.
    pub fn begin_verify(&mut self, context: &mut EngineContext<'_>, id: GroupId) {
        let Some(Group { replica, .. }) = self.groups.get_mut(id) else {
            // A checkpoint covers all groups.
            return self.request_checkpoint();
        };
        replica.comparing.request();
        replica.request_checkpoint();
        replica.urge(context);
    }

    /// A peer is back: its replicas may have another state than before.
    pub fn compare_anew(&mut self) {
        self.groups.values_mut().for_each(|group| group.replica.comparing.request());
    }

    /// Replaces this node's replicas of these groups by snapshots from their leaders. The rebuild is over once each
    /// replica was sent a snapshot. Logs and votes stay.
    pub fn rebuild(&mut self, groups: &[GroupId]) {
        for group in self.groups.values_mut().filter(|group| groups.contains(&group.id())) {
            group.replica.order_rebuild();
        }
    }

    /// Begins the comparisons that are due, and advances pending replacements of states.
    pub(in crate::raft) fn tick_comparisons(&mut self, context: &mut EngineContext<'_>) -> Result<(), Fatal> {
        let due =
            self.groups.awake().filter(|group| group.is_replaced() || group.is_comparison_due(context.now));
        for id in Vec::from_iter(due.map(|group| group.id())) {
            let group = self.groups.get_mut(id).expect("its number was just listed");
            if group.is_replaced() {
                group.replica.replace_state(context);
                continue;
            }
            let standing = group.replica.restart_comparison(context)?;
            group.follow_standing(context, &mut self.requests, standing);
            let standing = group.replica.request_hashes(context)?;
            group.follow_standing(context, &mut self.requests, standing);
        }
        Ok(())
    }

    /// Takes a peer's step of a comparison.
    pub fn on_compare(
        &mut self,
        context: &mut EngineContext<'_>,
        from: NodeId,
        id: GroupId,
        compare: &Compare,
    ) -> Result<(), Fatal> {
        let Some(hashes) = compare::hashes_in(context.config, compare) else {
            context.disconnect(from, "state hashes that cannot be read");
            return Ok(());
        };
        let Some(group) = self.groups.get_mut(id) else { return Ok(()) };
        let standing = group.replica.on_compare(context, from, compare, hashes)?;
        group.follow_standing(context, &mut self.requests, standing);
        Ok(())
    }

    /// Forgets that a replica differs, because its data is removed.
    pub(super) fn forget_differing(&mut self, store: &Store, id: GroupId) -> Result<(), StoreError> {
        if self.differing.remove(&id).or_else(|| self.groups.get(id)?.differs()).is_some() {
            differing::clear(&*store.files(), id)?;
        }
        Ok(())
    }
}

impl Group {
    /// Ends the requests and watches of a replica that a comparison has just taken out of service.
    pub(in crate::raft) fn follow_standing(
        &mut self,
        context: &mut EngineContext<'_>,
        requests: &mut Requests,
        standing: Standing,
    ) {
        if standing != Standing::TakenOut {
            return;
        }
        self.leave_to_others(context, requests);
        for id in self.proposals.give_up().chain(self.pending_acks.give_up()) {
            if !requests.retry_repeatable(context, id) {
                requests.refuse(context, id, problems::decided_by_differing(self.name()));
            }
        }
        let problem = problems::replica_differs(self.name(), context.config.node);
        context.effects.push(Effect::EndWatches { group: self.id(), problem });
    }

    /// Returns the waiting requests to the router, since this replica's state must not be read.
    pub(in crate::raft) fn leave_to_others(
        &mut self,
        context: &mut EngineContext<'_>,
        requests: &mut Requests,
    ) {
        let confirmed = self.reads.take_confirmed();
        for id in self.take_unstarted().into_iter().chain(confirmed) {
            requests.retry(context, id);
        }
    }
}
