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

use super::Streams;
use crate::{
    engine::EngineContext,
    raft::replica::{
        LocalReplica,
        blocks::{IN_FLIGHT_BLOCKS_MAX, IN_FLIGHT_BYTES_MAX, SILENCE_MS, request_for},
        byte_budget::ByteBudget,
    },
};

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
            self.queued = context.store.next_blocks(&mut self.cursor, IN_FLIGHT_BLOCKS_MAX)?.into();
        }
        let mut bytes: u64 = self.requested.keys().map(|block| u64::from(block.bytes)).sum();
        while self.requested.len() < IN_FLIGHT_BLOCKS_MAX
            && bytes < IN_FLIGHT_BYTES_MAX
            && budget.has_room(now_ms)
        {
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
pub(crate) fn is_removed(context: &EngineContext<'_>, group: GroupId, file: u64) -> Result<bool, StoreError> {
    Ok(!context.store.has_segment(group, file)?
        && stream::has_assigned_file(&*context.store, group, file)?
        && !types::has_bug!(context.has_bug(types::Planted::RemovedBlockAwaited)))
}

impl Streams {
    /// Whether the check has begun, and if so, whether it is complete.
    pub fn is_handover_complete(&self) -> Option<bool> {
        self.handover.as_ref().map(Handover::is_complete)
    }

    /// Forgets the check of a replica that stays after all.
    pub fn cancel_handover(&mut self) {
        self.handover = None;
    }

    /// Continues the check of a leaving replica's blocks. Returns whether it is complete.
    pub fn continue_handover(
        &mut self,
        context: &mut EngineContext<'_>,
        replica: &LocalReplica,
        budget: &mut ByteBudget,
    ) -> Result<bool, StoreError> {
        // The store shows an earlier state during an installation.
        if replica.snapshot.is_installing() {
            return Ok(false);
        }
        let id = replica.id();
        let leader = replica.raft.leader().filter(|leader| context.goal(id).stays(*leader));
        let handover = match &mut self.handover {
            Some(handover) => handover,
            unstarted => unstarted.insert(Handover {
                cursor: context.store.block_cursor(id)?,
                queued: VecDeque::new(),
                requested: BTreeMap::new(),
            }),
        };
        if let Some(leader) = leader {
            handover.request(context, (id, leader), budget)?;
        }
        Ok(handover.is_complete())
    }

    /// Takes a peer's response about a block, which the peer has intact or lacks. Returns whether it ends that block's
    /// check.
    pub fn on_block_checked(
        &mut self,
        context: &EngineContext<'_>,
        from: NodeId,
        id: GroupId,
        block: Block,
        is_intact: bool,
    ) -> Result<bool, StoreError> {
        let Some(handover) =
            self.handover.as_mut().filter(|handover| handover.requested.contains_key(&block))
        else {
            return Ok(false);
        };
        if is_intact && context.goal(id).stays(from) {
            types::mark!("block_handed_over");
        } else if context.store.has_segment(id, block.file)?
            && context.store.block(id, block).try_load().is_some()
        {
            // The leader has to repair its copy first.
            return Ok(false);
        }
        handover.requested.remove(&block);
        Ok(true)
    }
}
