//! The check that a leaving replica does not have the last good copy of a block.
//!
//! Damage may be newer than the last scrub. The leaving node therefore requests the leader, which stays, to verify
//! each block. A leader that finds damage repairs it from the other replicas, among them the leaving node. Later
//! segments need no check, since every voter writes them from its own log. A restart begins the check again.
//!
//! A replica on a full disk lags, and can have segments that the group has removed. The leader confirms these too.

use std::collections::{BTreeMap, VecDeque};

use storage::{
    StoreError,
    segments::{Block, BlockCursor},
};
use types::{GroupId, NodeId};
use wire::{PeerBody, message::SegmentBlock};

use super::{
    budget::ByteBudget,
    copies::{IN_FLIGHT, SILENCE_MS, request_for},
};
use crate::{engine::EngineContext, raft::RaftGroups};

/// The blocks of a group that the leader has not confirmed yet.
#[derive(Debug)]
pub(super) struct Handover {
    /// The blocks that were not listed yet.
    cursor: BlockCursor,
    queued: VecDeque<Block>,
    /// Requested blocks, each with the time at which its request is repeated.
    requested: BTreeMap<Block, u64>,
}

impl Handover {
    fn is_complete(&self) -> bool {
        self.cursor.is_at_end() && self.queued.is_empty() && self.requested.is_empty()
    }

    /// Sends the requests that are due.
    fn request(
        &mut self,
        context: &mut EngineContext<'_>,
        (group, leader): (GroupId, NodeId),
        budget: &mut ByteBudget,
    ) -> Result<(), StoreError> {
        let now_ms = context.now.mono_ms;
        if self.queued.is_empty() {
            self.queued = context.store.next_blocks(&mut self.cursor, IN_FLIGHT.0)?.into();
        }
        let mut bytes: u64 = self.requested.keys().map(|block| u64::from(block.bytes)).sum();
        while self.requested.len() < IN_FLIGHT.0 && bytes < IN_FLIGHT.1 && budget.has_room(now_ms) {
            let Some(block) = self.queued.pop_front() else { break };
            bytes += u64::from(block.bytes);
            budget.spend(now_ms, block.bytes.into(), context.config.limits.move_bytes_per_s);
            self.requested.insert(block, now_ms);
        }
        for (block, again_ms) in self.requested.iter_mut().filter(|(_, again_ms)| **again_ms <= now_ms) {
            *again_ms = now_ms + SILENCE_MS;
            context.send(
                group,
                leader,
                PeerBody::Block(SegmentBlock { is_check: true, ..request_for(*block) }),
            );
        }
        Ok(())
    }
}

/// Whether committed entries have removed a segment, as opposed to one that this replica has not reached yet.
/// A compaction's file has no blocks at first, and passes too: this replica will write them from its own log.
pub(super) fn is_removed(context: &EngineContext<'_>, group: GroupId, file: u64) -> Result<bool, StoreError> {
    Ok(!context.store.has_segment(group, file)?
        && stream::has_assigned_file(&*context.store, group, file)?
        && !types::has_bug!(context.has_bug(types::Planted::RemovedBlockAwaited)))
}

impl RaftGroups {
    /// Forgets the check of a replica that stays after all.
    pub fn cancel_handover(&mut self, id: GroupId) {
        if self.groups[id].streams.handover.is_some() {
            self.groups.get_mut(id).expect("it was just found").streams.handover = None;
        }
    }

    /// Continues the check of a leaving replica's blocks in a group. Returns whether it is complete.
    pub fn hand_over_blocks(
        &mut self,
        context: &mut EngineContext<'_>,
        id: GroupId,
    ) -> Result<bool, StoreError> {
        if types::has_bug!(context.has_bug(types::Planted::LastBlockDeleted))
            || self.groups[id].streams.handover.as_ref().is_some_and(Handover::is_complete)
        {
            return Ok(true);
        }
        let group = self.groups.get_mut(id).expect("the caller found it");
        // The store shows an earlier state during an installation.
        if group.snapshot.is_installing() {
            return Ok(false);
        }
        let leader = group.raft.leader().filter(|leader| context.goal(id).stays(*leader));
        let handover = match &mut group.streams.handover {
            Some(handover) => handover,
            unstarted => unstarted.insert(Handover {
                cursor: context.store.block_cursor(id)?,
                queued: VecDeque::new(),
                requested: BTreeMap::new(),
            }),
        };
        if let Some(leader) = leader {
            handover.request(context, (id, leader), &mut self.move_budget)?;
        }
        Ok(handover.is_complete())
    }

    /// Takes a peer's response about a block, which the peer has intact or lacks.
    pub(super) fn on_block_checked(
        &mut self,
        context: &mut EngineContext<'_>,
        from: NodeId,
        id: GroupId,
        (block, is_intact): (Block, bool),
    ) -> Result<(), StoreError> {
        let handover = self.groups.get_mut(id).and_then(|group| group.streams.handover.as_mut());
        let Some(handover) = handover.filter(|handover| handover.requested.contains_key(&block)) else {
            return Ok(());
        };
        if is_intact && context.goal(id).stays(from) {
            types::mark!("block_handed_over");
        } else if context.store.has_segment(id, block.file)?
            && context.store.block(id, block).try_load().is_some()
        {
            // The leader has to repair its copy first.
            return Ok(());
        }
        handover.requested.remove(&block);
        self.hand_over_blocks(context, id).map(drop)
    }
}
