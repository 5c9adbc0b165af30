//! Blocks on their way between replicas. A replica requests a block by position and checksum, so any peer can send it.
//!
//! The receiver of a snapshot requests the blocks that it lacks before it accepts the snapshot. A replica that fails
//! to read a block requests it in the same way.

use std::collections::{BTreeMap, BTreeSet};

use storage::{
    DiskError, StoreError,
    segments::{Block, file_name},
};
use types::{GroupId, NodeId, Role};
use wire::{PeerBody, message::SegmentBlock};

use crate::{
    api::{Fatal, NodeEvent},
    engine::Host,
    raft::RaftGroups,
};

/// Limits on the number and the bytes of requested blocks. At either limit, further requests wait until some blocks
/// arrive.
const IN_FLIGHT: (usize, u64) = (256, 4 * 1024 * 1024);
/// Most queued blocks. At this limit a snapshot's next chunk waits, and a damaged block is queued only when a later
/// read reports it again.
const WANTED_MAX: usize = 32_768;
/// Time without any block after which the next peer is asked.
const SILENCE_MS: u64 = 1_000;
/// Pause before the next peer is asked for a block that a peer lacks.
const LACKING_MS: u64 = 100;
/// Requests to each peer after which a block is given up.
const ROUNDS: usize = 3;
/// Largest block that a peer may request: more than a full block and the largest batch, and less than a frame.
const BLOCK_BYTES_MAX: u32 = 6 * 1024 * 1024;

/// Blocks that this replica needs.
#[derive(Debug, Default)]
pub(crate) struct MissingBlocks {
    queued: BTreeSet<Block>,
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
    /// Whether the snapshot's sender has answered that its own copy is damaged.
    sender_lacks: bool,
}

impl MissingBlocks {
    pub fn from(source: NodeId) -> MissingBlocks {
        MissingBlocks { source: Some(source), sender: Some(source), ..MissingBlocks::default() }
    }

    /// Adds a block. Returns whether it was not wanted yet.
    pub fn add(&mut self, block: Block) -> bool {
        !self.requested.contains_key(&block) && self.queued.insert(block)
    }

    pub fn is_empty(&self) -> bool {
        self.queued.is_empty() && self.requested.is_empty()
    }

    pub fn is_full(&self) -> bool {
        self.queued.len() >= WANTED_MAX
    }

    /// Sends the requests that are due. Returns false if a block was given up. A block that the snapshot's sender lacks
    /// too counts as damaged instead, since one lost block must not keep a replica out of the majority.
    pub fn request(&mut self, host: &mut Host<'_>, group: GroupId) -> bool {
        let mut bytes: u64 = self.requested.keys().map(|block| u64::from(block.bytes)).sum();
        for _ in self.requested.len()..IN_FLIGHT.0 {
            let Some(block) = (bytes < IN_FLIGHT.1).then(|| self.queued.pop_first()).flatten() else { break };
            bytes += u64::from(block.bytes);
            if !host.store.segments().adopt(group, block) {
                self.requested.insert(block, BlockRequest::default());
            }
        }
        let (config, now_ms, mut continues) = (host.config, host.now.mono_ms, true);
        self.requested.retain(|block, requested| {
            if requested.again_ms > now_ms {
                return true;
            }
            if requested.tries == ROUNDS * config.members.len() {
                if requested.sender_lacks {
                    host.event(NodeEvent::BlockDamaged {
                        file: file_name(group, block.file),
                        position: block.position,
                    });
                }
                continues &= requested.sender_lacks;
                return false;
            }
            let next = requested.peer.map_or(self.source, |last| config.peers().find(|peer| *peer > last));
            let peer = next.or(config.peers().next());
            *requested = BlockRequest {
                peer,
                tries: requested.tries + 1,
                again_ms: now_ms + SILENCE_MS,
                ..*requested
            };
            if let Some(peer) = peer {
                let Block { file, position, bytes, checksum } = *block;
                host.send(
                    group,
                    peer,
                    PeerBody::Block(SegmentBlock { file, position, bytes, checksum, data: None }),
                );
            }
            true
        });
        continues
    }

    /// Takes a peer's response. Returns whether it has a requested block.
    fn receive(&mut self, now_ms: u64, from: NodeId, block: Block, data: &[u8]) -> bool {
        let Some(requested) = self.requested.get_mut(&block) else { return false };
        if !block.matches(&[data]) {
            requested.sender_lacks |= self.sender == Some(from);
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

impl RaftGroups {
    /// Takes a peer's request for a block, or its response.
    pub(in crate::raft) fn on_block(
        &mut self,
        host: &mut Host<'_>,
        from: NodeId,
        id: GroupId,
        message: SegmentBlock,
    ) -> Result<(), Fatal> {
        let SegmentBlock { file, position, bytes, checksum, .. } = message;
        if bytes > BLOCK_BYTES_MAX || position > u32::MAX.into() {
            host.disconnect(from, "a block lies outside the limits of a segment");
            return Ok(());
        }
        let (block, now_ms) = (Block { file, position, bytes, checksum }, host.now.mono_ms);
        let Some(data) = message.data else {
            // A follower may just be behind, while a leader has to repair its copy.
            let (read, leads) = (host.store.block(id, block), self.groups[id].raft.role() == Role::Leader);
            let data = if leads { read.load().ok() } else { read.try_load() }.unwrap_or_default().concat();
            host.send(id, from, PeerBody::Block(SegmentBlock { data: Some(data.into()), ..message }));
            return Ok(());
        };
        let group = self.groups.get_mut(id).expect("the caller found it");
        if group.streams.repairs.receive(now_ms, from, block, &data) && host.store.has_segment(id, file)? {
            match host.store.segments().restore(id, block, &data) {
                Ok(()) => {
                    types::mark!("block_repaired");
                    host.event(NodeEvent::BlockRepaired { file: file_name(id, file), position, from });
                }
                // The next read reports the block again.
                Err(DiskError::NoSpace) => {}
                Err(error) => return Err(StoreError::from(error).into()),
            }
        }
        if let Some(receiving) = &mut group.receiving
            && receiving.blocks.receive(now_ms, from, block, &data)
        {
            types::mark!("block_copied_for_snapshot");
            receiving.heard_ms = now_ms;
            let required_bytes = receiving.staging.required_bytes(host.store.file_bytes());
            let restored = match host
                .space
                .has_room_for_snapshot(required_bytes + host.config.limits.disk_free_bytes_min)
            {
                true => host.store.segments().restore(id, block, &data),
                false => Err(DiskError::NoSpace),
            };
            return restored.or_else(|error| self.fail_snapshot(host, id, error.into()));
        }
        Ok(())
    }

    /// Begins to repair the blocks whose read has failed.
    pub(in crate::raft) fn find_damage(&mut self, host: &mut Host<'_>) -> Result<(), StoreError> {
        for (id, block) in host.store.segments().take_damaged() {
            let Some(repairs) = self.groups.get_mut(id).map(|group| &mut group.streams.repairs) else {
                continue;
            };
            if !repairs.is_full() && host.store.has_segment(id, block.file)? && repairs.add(block) {
                host.event(NodeEvent::BlockDamaged {
                    file: file_name(id, block.file),
                    position: block.position,
                });
            }
        }
        Ok(())
    }

    /// Requests the blocks that a group needs.
    pub(in crate::raft) fn request_blocks(&mut self, host: &mut Host<'_>, id: GroupId) -> Result<(), Fatal> {
        let group = self.groups.get_mut(id).expect("the caller found it");
        if !group.streams.repairs.is_empty() {
            group.streams.repairs.request(host, id);
        }
        let Some(receiving) = &mut group.receiving else { return Ok(()) };
        if receiving.blocks.request(host, id) {
            return self.offer_snapshot(host, id);
        }
        let reason = "no replica has sent one of its blocks".to_owned();
        self.fail_snapshot(host, id, StoreError::BadSnapshot { group: id, reason })
    }
}
