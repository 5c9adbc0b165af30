//! The start and the end of this node's replicas, and the report of their progress.

use storage::{Store, wal::RecoveredGroup};
use types::{GroupId, topology::NodeReport};

use crate::{
    api::Fatal,
    engine::EngineContext,
    raft::{group::Group, groups::RaftGroups, replica::LocalReplica},
};

impl RaftGroups {
    /// Starts a group from its recovered log.
    pub fn start(
        &mut self,
        context: &mut EngineContext<'_>,
        name: String,
        id: GroupId,
        log: Option<RecoveredGroup>,
    ) -> Result<(), Fatal> {
        let mut replica = LocalReplica::recover(context, name, id, log)?;
        replica.recover_differing(self.differing.remove(&id));
        replica.load_clock(context)?;
        replica.frontier.load(context.store, id)?;
        let mut group = Box::new(Group::new(replica));
        group.load_parts(context)?;
        group.keep_copied_blocks(context);
        self.groups.insert(group);
        types::planted!(crate::raft::planted::lose_records(context, id, types::Planted::KeyApartFromEffect)?);
        Ok(())
    }

    /// Stops a replica whose data is to be removed. Returns whether it ran here.
    pub fn stop(&mut self, store: &Store, id: GroupId) -> Result<bool, Fatal> {
        self.forget_differing(store, id)?;
        let Some(mut group) = self.groups.remove(id) else { return Ok(false) };
        self.led.set(id, false);
        self.end_catch_ups(&mut group);
        group.replica.snapshot.abandon()?;
        self.read_index_answers.retain(|answered| answered.group() != id);
        // Drop the group's transfers without a report, since its consensus engine is gone.
        drop(self.sending.drop_where(|at, _| at == id));
        Ok(true)
    }

    /// Follows the switch of a reshard. Returns whether the group runs here.
    pub fn rename(&mut self, id: GroupId, name: &str) -> bool {
        let Some(group) = self.groups.get_mut(id) else { return false };
        group.replica.rename(name);
        group.freeze.reveal();
        true
    }

    /// The part of this node's report that is about its Raft groups. Placed shards have reports of their own.
    pub fn report(&mut self, context: &mut EngineContext<'_>) -> NodeReport {
        let mut report = NodeReport::default();
        for group in self.groups.values() {
            if !group.goal(context).is_placed() {
                report.groups += 1;
                report.groups_caught_up += u32::from(group.is_caught_up(context));
                report.groups_settled += u32::from(group.is_settled(context));
            }
            report.missing_bytes = report.missing_bytes.saturating_add(group.missing_bytes());
            report.is_pacing |= group.is_pacing_for_learner();
        }
        report
    }
}

impl Group {
    /// Whether this replica is a current member, and has all its data.
    pub(crate) fn is_caught_up(&self, context: &EngineContext<'_>) -> bool {
        self.is_current(context) && !self.is_replaced() && self.has_all_blocks(context)
    }
}
