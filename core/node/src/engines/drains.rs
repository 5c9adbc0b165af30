//! Drains: a Raft replica that leaves first hands over the data that only it has.

use types::GroupId;

use super::Engines;
use crate::{
    api::{Fatal, participation::Participation, space_level::SpaceLevel},
    degrade::Fallback,
    engine::EngineContext,
};

impl Engines {
    /// Continues to drain the unplaced Raft groups of a leaving node. Returns whether they are drained, and all placed
    /// shards have moved away.
    pub fn are_shards_drained(&mut self, context: &mut EngineContext<'_>) -> Result<bool, Fatal> {
        let mut are_drained = true;
        for group in self.raft.ids() {
            are_drained &= !context.goal(group).is_placed() && self.hand_over(context, group)?;
        }
        Ok(are_drained)
    }

    /// Continues to drain a replica that leaves a placed shard. Returns whether it is drained.
    ///
    /// The replica need not be current: an abandoned target may never catch up, and a full disk cannot store the entries
    /// that lead to its demotion. The result stays true even if the replica leads later, since a leaving replica
    /// acknowledges no write early.
    pub fn drain_replica(&mut self, context: &mut EngineContext<'_>, group: GroupId) -> Result<bool, Fatal> {
        let raft = self.raft.get(group).expect("the caller found it").raft();
        let is_stuck = context.room() < SpaceLevel::Following && raft.leader() != Some(context.config.node);
        if raft.is_voter() && !is_stuck {
            return Ok(false);
        }
        Ok(self.hand_over(context, group)? && !self.raft.list_uncommitted(context, group))
    }

    /// Returns whether a replica has no pending write, reservation or block of a stream left that would be lost with it.
    fn hand_over(&mut self, context: &mut EngineContext<'_>, group: GroupId) -> Result<bool, Fatal> {
        let are_blocks_verified = self.raft.hand_over_blocks(context, group)?;
        // A shard without a fallback has no provisional log, and so no reservation for this disk.
        let is_released = !self.has_fallback(group)
            || self.with_fallback(context, Participation::Member, group, Fallback::drain)?;
        Ok(are_blocks_verified && is_released)
    }
}
