//! Blocks on their way between replicas. A replica requests a block by position and checksum, so any peer can send it.
//!
//! The receiver of a snapshot requests the blocks that it lacks before it accepts the snapshot. A replica that fails
//! to read a block requests it in the same way. The sender's driver reads the block outside the event loop.

use std::collections::{BTreeMap, BTreeSet};

use storage::{
    ReadRows, StoreError,
    segments::{Block, block_key, file_name},
};
use types::{GroupId, NodeId, Role, topology::NodeState};
use wire::{PeerBody, PeerMessage, message::SegmentBlock};

use super::{LocalReplica, byte_budget::ByteBudget};
use crate::{
    api::{BlockResponse, NodeEvent, Output, blocks::BlockContent},
    engine::{Effect, EngineContext},
    goal::Goal,
};

/// Most requested blocks. Further requests wait until some blocks arrive.
pub(crate) const IN_FLIGHT_BLOCKS_MAX: usize = 256;
/// The same limit for their bytes. It bounds the delay of other messages behind the responses.
pub(crate) const IN_FLIGHT_BYTES_MAX: u64 = 4 * 1024 * 1024;
/// Most queued blocks. At this limit a snapshot's next chunk waits, and a damaged block is queued only when a later
/// read reports it again.
const WANTED_MAX: usize = 32_768;
/// Time without any block after which the next peer is asked.
pub(crate) const SILENCE_MS: u64 = 1_000;
/// Pause before the next peer is asked for a block that a peer lacks.
const LACKING_MS: u64 = 100;
/// Requests to each peer after which a block is given up.
const ROUNDS: usize = 3;
/// Largest block that a peer may request: more than a full block and the largest batch, and less than a frame.
const BLOCK_BYTES_MAX: u32 = stream::limits::LARGE_COMMAND_BYTES_MAX as u32;

/// Blocks that this replica needs.
#[derive(Debug, Default)]
pub(crate) struct MissingBlocks {
    queued: BTreeSet<Block>,
    queued_bytes: u64,
    requested: BTreeMap<Block, BlockRequest>,
    /// The peer to ask first: the last that has sent a block.
    source: Option<NodeId>,
    /// The sender of the snapshot that the blocks belong to.
    sender: Option<NodeId>,
}

#[derive(Debug, Default)]
struct BlockRequest {
    peer: Option<NodeId>,
    tries: usize,
    again_ms: u64,
    /// The peers that have answered that they lack the block.
    lacking: BTreeSet<NodeId>,
}

/// The request for a block.
pub(crate) fn request_for(Block { file, position, bytes, checksum }: Block) -> SegmentBlock {
    SegmentBlock { file, position, bytes, checksum, data: None, is_check: false }
}

/// The nodes that may have a block. The group's members would not do, because a replica that waits for its first
/// snapshot knows only the first members.
fn other_replicas(goal: Goal<'_>, own: NodeId) -> impl Iterator<Item = NodeId> {
    let others =
        goal.replicas().filter(move |(replica, state)| replica.node != own && *state != NodeState::Lost);
    others.map(|(replica, _)| replica.node)
}

impl MissingBlocks {
    pub fn from(source: NodeId) -> MissingBlocks {
        MissingBlocks { source: Some(source), sender: Some(source), ..MissingBlocks::default() }
    }

    /// Adds a block. Returns whether it was not wanted yet.
    pub fn add(&mut self, block: Block) -> bool {
        let is_new = !self.requested.contains_key(&block) && self.queued.insert(block);
        self.queued_bytes += if is_new { u64::from(block.bytes) } else { 0 };
        is_new
    }

    pub fn bytes(&self) -> u64 {
        self.queued_bytes + self.requested.keys().map(|block| u64::from(block.bytes)).sum::<u64>()
    }

    pub fn is_empty(&self) -> bool {
        self.queued.is_empty() && self.requested.is_empty()
    }

    pub fn is_full(&self) -> bool {
        self.queued.len() >= WANTED_MAX
    }

    /// Moves queued blocks to the requested ones, within the limits and a learner's budget.
    fn fill_window(
        &mut self,
        context: &mut EngineContext<'_>,
        group: GroupId,
        is_learner: bool,
        budget: &mut ByteBudget,
    ) {
        let now_ms = context.now.mono_ms;
        let mut bytes: u64 = self.requested.keys().map(|block| u64::from(block.bytes)).sum();
        for _ in self.requested.len()..IN_FLIGHT_BLOCKS_MAX {
            let has_room = bytes < IN_FLIGHT_BYTES_MAX && (!is_learner || budget.has_room(now_ms));
            let Some(block) = has_room.then(|| self.queued.pop_first()).flatten() else { break };
            bytes += u64::from(block.bytes);
            self.queued_bytes -= u64::from(block.bytes);
            if !context.store.segments().adopt(group, block) {
                self.requested.insert(block, BlockRequest::default());
                if is_learner {
                    budget.spend(now_ms, block.bytes.into(), context.config.limits.move_bytes_per_s);
                }
            }
        }
    }

    /// Sends the requests that are due. Returns false if a block was given up. A block that the snapshot's sender lacks
    /// too counts as damaged instead, since one lost block must not keep a voter out of the majority. No majority needs
    /// a learner, so a learner asks until every replica has answered that it lacks the block.
    pub fn request(
        &mut self,
        context: &mut EngineContext<'_>,
        group: GroupId,
        is_learner: bool,
        budget: &mut ByteBudget,
    ) -> bool {
        let now_ms = context.now.mono_ms;
        self.fill_window(context, group, is_learner, budget);
        let (goal, own, mut continues) = (context.goal(group), context.config.node, true);
        let peers = || other_replicas(goal, own);
        let is_patient = is_learner && !types::has_bug!(context.has_bug(types::Planted::LastBlockDeleted));
        self.requested.retain(|block, requested| {
            if requested.again_ms > now_ms {
                return true;
            }
            let awaits_peer = is_patient && peers().any(|peer| !requested.lacking.contains(&peer));
            if requested.tries >= ROUNDS * (peers().count() + 1) && !awaits_peer {
                let sender_lacks = self.sender.is_some_and(|sender| requested.lacking.contains(&sender));
                if sender_lacks {
                    context.event(NodeEvent::BlockDamaged {
                        file: file_name(group, block.file),
                        position: block.position,
                    });
                }
                continues &= sender_lacks;
                return false;
            }
            let next = requested.peer.map_or(self.source, |last| peers().find(|peer| *peer > last));
            requested.peer = next.or_else(|| peers().next());
            requested.tries += 1;
            requested.again_ms = now_ms + SILENCE_MS;
            if let Some(peer) = requested.peer {
                context.send(group, peer, PeerBody::Block(request_for(*block)));
            }
            true
        });
        continues
    }

    /// Takes a peer's response. Returns whether it has a requested block.
    pub fn receive(&mut self, now_ms: u64, from: NodeId, block: Block, data: &[u8]) -> bool {
        let Some(requested) = self.requested.get_mut(&block) else { return false };
        if !block.matches(&[data]) {
            requested.lacking.insert(from);
            requested.again_ms = requested.again_ms.min(now_ms + LACKING_MS);
            return false;
        }
        self.requested.remove(&block);
        self.source = Some(from);
        // A peer answers in order, so the later blocks are on their way.
        for (_, later) in self.requested.range_mut(block..).filter(|(_, later)| later.peer == Some(from)) {
            later.again_ms = now_ms + SILENCE_MS;
        }
        true
    }
}

impl LocalReplica {
    /// Keeps the blocks that a learner copied before its restart, for its next snapshot. No row describes them yet, so
    /// the first checkpoint would remove their files.
    pub fn keep_copied_blocks(&self, context: &EngineContext<'_>) {
        if self.id() != GroupId::META && self.is_copying(context) {
            context.store.segments().hold(self.id());
        }
    }
}

/// Whether a group's applied rows describe the bytes of a block. A leader with a slow disk can be behind its followers.
fn has_reached(rows: &dyn ReadRows, group: GroupId, block: Block) -> Result<bool, StoreError> {
    let mut last_key = None;
    rows.scan_back(
        group,
        &block_key(block.file, 0),
        &block_key(block.file.saturating_add(1), 0),
        &mut |key, _| {
            last_key = Some(key.to_vec());
            false
        },
    )?;
    let Some(key) = last_key else { return Ok(false) };
    let end = |block: Block| block.position + u64::from(block.bytes);
    let last = rows.get(group, &key)?.and_then(|row| Some(Block::of_row(&key, &row.value)?.0));
    Ok(last.is_some_and(|last| end(block) <= end(last)))
}

impl LocalReplica {
    /// Has the driver read a block, and answer a peer's request with it.
    pub fn send_block(
        &self,
        context: &mut EngineContext<'_>,
        to: NodeId,
        block: Block,
        request: SegmentBlock,
    ) -> Result<(), StoreError> {
        let id = self.id();
        let message = PeerMessage { group: id.0, body: Some(PeerBody::Block(request)), ..Default::default() };
        let is_expected = self.raft.role() == Role::Leader && has_reached(context.store, id, block)?;
        let content = BlockContent::Block { read: context.store.block(id, block), is_expected };
        context.effects.push(Effect::Output(Output::SendBlock(Box::new(BlockResponse {
            to,
            message,
            content,
        }))));
        Ok(())
    }
}

/// The block that a peer's message names; `None` if it lies outside the limits of a segment.
pub(crate) fn block_in(message: &SegmentBlock) -> Option<Block> {
    let SegmentBlock { file, position, bytes, checksum, .. } = *message;
    (bytes <= BLOCK_BYTES_MAX && position <= u32::MAX.into()).then_some(Block {
        file,
        position,
        bytes,
        checksum,
    })
}
