//! Drains: a Raft replica that leaves first hands over the data that only it has.

use types::GroupId;

use super::Engines;
use crate::{
    api::{Fatal, participation::Participation},
    degrade::Fallback,
    engine::EngineContext,
};

impl Engines {
    /// Continues to drain the unplaced Raft groups of a leaving node. Returns whether they are drained, and all placed
    /// shards have moved away.
    pub fn are_shards_drained(&mut self, context: &mut EngineContext<'_>) -> Result<bool, Fatal> {
        let mut are_drained = true;
        for group in self.raft.ids() {
            // A placed replica has drained before it became a standby replica.
            if context.goal(group).is_placed() && context.goal(group).is_standby(context.config.node) {
                continue;
            }
            let is_settled = self.raft.get(group).is_some_and(|running| running.is_settled(context));
            are_drained &= !context.goal(group).is_placed()
                && (is_settled || self.is_stuck(context, group))
                && self.hand_over(context, group)?;
        }
        Ok(are_drained)
    }

    /// Forgets the drains of the unplaced groups, on a node that stays.
    pub fn cancel_drains(&mut self, context: &EngineContext<'_>) {
        for group in self.raft.ids().into_iter().filter(|group| !context.goal(*group).is_placed()) {
            self.raft.cancel_handover(group);
        }
    }

    /// Continues to drain a replica that leaves a placed shard. Returns whether it is drained.
    ///
    /// The replica need not be current: an abandoned target may never catch up, and a full disk cannot store the entries
    /// that lead to its demotion. The result stays true even if the replica leads later, since a leaving replica
    /// acknowledges no write early.
    pub fn drain_replica(&mut self, context: &mut EngineContext<'_>, group: GroupId) -> Result<bool, Fatal> {
        let raft = self.raft.get(group).expect("the caller found it").raft();
        if raft.is_voter() && !self.is_stuck(context, group) {
            return Ok(false);
        }
        self.hand_over(context, group)
    }

    /// Whether a follower may never learn of its demotion, for lack of space. It can drain all the same: it is erased
    /// or removed only once a majority of the final voters has stored that demotion.
    fn is_stuck(&self, context: &EngineContext<'_>, group: GroupId) -> bool {
        context.space.holds_replicas_back()
            && self
                .raft
                .get(group)
                .is_some_and(|running| running.raft().leader() != Some(context.config.node))
            && !types::has_bug!(context.has_bug(types::Planted::DrainNeedsSpace))
    }

    /// Returns whether a replica has no pending or unlisted write, reservation or block that would be lost with it.
    fn hand_over(&mut self, context: &mut EngineContext<'_>, group: GroupId) -> Result<bool, Fatal> {
        let are_blocks_verified = self.raft.hand_over_blocks(context, group)?;
        // A shard without a fallback has no provisional log, and so no reservation for this disk.
        let is_released = !self.has_fallback(group)
            || self.with_fallback(context, Participation::Member, group, Fallback::drain)?;
        Ok(are_blocks_verified && is_released && !self.raft.list_uncommitted(context, group))
    }
}
