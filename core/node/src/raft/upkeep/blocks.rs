//! The node's part in the blocks of streams. A block can belong to a repair, a snapshot or a leaving replica's check,
//! and these share one budget.

use storage::StoreError;
use types::{GroupId, NodeId};
use wire::{PeerBody, message::SegmentBlock};

use crate::{
    api::Fatal,
    engine::EngineContext,
    raft::{group::Group, groups::RaftGroups, parts::streams::handover, replica::blocks::block_in},
};

impl Group {
    /// Bytes of the blocks that this replica is known to lack.
    pub(crate) fn missing_bytes(&self) -> u64 {
        self.streams.damaged_bytes() + self.snapshot.missing_bytes()
    }

    /// Whether this replica waits for no block that another replica may have.
    pub(super) fn has_all_blocks(&self, context: &EngineContext<'_>) -> bool {
        // A voter's repair is no part of a move.
        !self.is_copying(context)
            || self.missing_bytes() == 0
            || types::has_bug!(context.has_bug(types::Planted::LastBlockDeleted))
    }
}

impl RaftGroups {
    /// Takes a peer's request for a block, or its response.
    pub(super) fn on_block(
        &mut self,
        context: &mut EngineContext<'_>,
        from: NodeId,
        id: GroupId,
        message: SegmentBlock,
    ) -> Result<(), Fatal> {
        let Some(block) = block_in(&message) else {
            context.disconnect(from, "a block lies outside the limits of a segment");
            return Ok(());
        };
        let Some(data) = message.data.clone() else {
            if message.is_check && handover::is_removed(context, id, block.file)? {
                let confirmation = SegmentBlock { data: Some(Vec::new().into()), ..message };
                context.send(id, from, PeerBody::Block(confirmation));
                return Ok(());
            }
            return Ok(self.groups[id].send_block(context, from, block, message)?);
        };
        if data.is_empty() {
            let streams = &mut self.groups.get_mut(id).expect("the caller found it").streams;
            if streams.on_block_checked(context, from, id, block, message.is_check)? {
                self.hand_over_blocks(context, id)?;
            }
            if message.is_check {
                return Ok(());
            }
        }
        let group = self.groups.get_mut(id).expect("the caller found it");
        group.streams.repair(context, from, id, block, &data)?;
        group.replica.on_snapshot_block(context, from, block, &data)
    }

    /// Begins to repair the blocks whose read has failed.
    pub(in crate::raft) fn find_damage(&mut self, context: &mut EngineContext<'_>) -> Result<(), StoreError> {
        for (id, block) in context.store.segments().take_damaged() {
            if let Some(group) = self.groups.get_mut(id) {
                group.streams.on_damage(context, id, block)?;
            }
        }
        Ok(())
    }

    /// Requests the blocks and the chunks that a group needs.
    pub(in crate::raft) fn request_blocks(
        &mut self,
        context: &mut EngineContext<'_>,
        id: GroupId,
    ) -> Result<(), Fatal> {
        let group = self.groups.get_mut(id).expect("the caller found it");
        group.streams.request_repairs(context, &group.replica, &mut self.move_budget);
        let continues = group.replica.continue_snapshot(context, &self.rows_budget, &mut self.move_budget)?;
        if continues { self.offer_snapshot(context, id) } else { Ok(()) }
    }

    /// Forgets the check of a replica that stays after all.
    pub fn cancel_handover(&mut self, id: GroupId) {
        if self.groups[id].streams.is_handover_complete().is_some() {
            self.groups.get_mut(id).expect("it was just found").streams.cancel_handover();
        }
    }

    /// Continues the check of a leaving replica's blocks in a group. Returns whether it is complete.
    pub fn hand_over_blocks(
        &mut self,
        context: &mut EngineContext<'_>,
        id: GroupId,
    ) -> Result<bool, StoreError> {
        if types::has_bug!(context.has_bug(types::Planted::LastBlockDeleted))
            || self.groups[id].streams.is_handover_complete() == Some(true)
        {
            return Ok(true);
        }
        let group = self.groups.get_mut(id).expect("the caller found it");
        group.streams.continue_handover(context, &group.replica, &mut self.move_budget)
    }
}
