//! The receiver of a snapshot, from its first chunk to the installed state.

use raft_group::{GroupReady, RaftGroup};
use storage::{DiskError, ReadRows, Store, StoreError, segments::Block};
use types::{GroupId, LogPosition, NodeId, ReplicaId};
use wire::{
    PeerBody,
    message::{RaftKind, RaftMessage, SnapshotAck, SnapshotChunk},
};

use super::transfer::{ChunkStep, IncomingSnapshot, Silence};
use crate::{
    api::{Fatal, NodeEvent, Output},
    engine::{Effect, EngineContext},
    raft::replica::{LocalReplica, blocks::MissingBlocks, byte_budget::ByteBudget},
};

/// Number of incoming snapshots from which a node refuses those for its learners. Each has an open file. A majority may
/// need a voter, so a voter's snapshot never waits, nor does that of the meta group. The senders
/// [share](super::send) this number, so a refusal needs transfers that their senders have abandoned.
pub(super) const INCOMING_MAX: usize = 64;

/// The snapshot that is to replace one replica's state.
///
/// Invariant: an installation runs only after the consensus engine has accepted its snapshot, and no other snapshot is
/// received meanwhile.
#[derive(Debug, Default)]
pub(crate) struct SnapshotReceiver {
    receiving: Option<IncomingSnapshot>,
    installing: Option<Installation>,
}

/// An installation under way.
#[derive(Debug)]
struct Installation {
    position: LogPosition,
    /// Sender of the snapshot, which is notified when it is installed.
    from: NodeId,
    transfer: u64,
    /// Number of the transfer's last chunk.
    last: u64,
    /// Size of the staged file.
    staged_bytes: u64,
    /// Log writes that must wait for the installation.
    held: Vec<GroupReady>,
}

impl SnapshotReceiver {
    /// Whether no snapshot is being received or installed.
    pub fn is_idle(&self) -> bool {
        self.receiving.is_none() && self.installing.is_none()
    }

    pub fn is_installing(&self) -> bool {
        self.installing.is_some()
    }

    /// Size of the blocks that the staged snapshot lacks.
    pub fn missing_bytes(&self) -> u64 {
        self.receiving.as_ref().map_or(0, |receiving| receiving.blocks.bytes())
    }

    /// Holds a write of the log back until the installation under way has ended.
    pub fn hold(&mut self, write: GroupReady) {
        self.installing.as_mut().expect("an installation was begun").held.push(write);
    }

    /// Gives up the snapshot being received, if any, and its file.
    pub fn abandon(&mut self) -> Result<(), StoreError> {
        self.receiving.take().map_or(Ok(()), |receiving| receiving.staging.discard())
    }

    pub fn check_invariants(&self, raft: &RaftGroup) {
        assert!(self.installing.is_none() || (raft.is_installing() && self.receiving.is_none()));
    }

    /// Whether the staged snapshot is whole, has all its blocks, and was not offered to the engine yet.
    pub fn is_complete(&self) -> bool {
        self.receiving
            .as_ref()
            .is_some_and(|receiving| receiving.blocks.is_empty() && receiving.announce.is_some())
    }
}

impl LocalReplica {
    /// Whether the sender of the snapshot being received is unreachable, and may still lead when it returns.
    fn awaits_sender(&self, context: &EngineContext<'_>) -> bool {
        self.snapshot.receiving.as_ref().is_some_and(|&IncomingSnapshot { from, .. }| {
            !context.peers.seems_there(context.now, from)
                && self.raft.leader().is_none_or(|leader| leader == from)
        })
    }

    /// Gives up the snapshot being received if its sender has fallen silent.
    pub fn tick_snapshot(&mut self, context: &EngineContext<'_>) -> Result<(), StoreError> {
        let is_away = self.awaits_sender(context);
        let Some(receiving) = &mut self.snapshot.receiving else { return Ok(()) };
        // A snapshot that the engine accepted is installed in the next poll, however late that poll comes.
        if receiving.silence.is_too_long(context.now.mono_ms, is_away) && !self.raft.is_installing() {
            self.snapshot.abandon()?;
        }
        Ok(())
    }

    /// Approximate size of a snapshot with its blocks.
    pub(super) fn stored_bytes(&self, store: &Store) -> u64 {
        let usage = store.usage().get(&self.id());
        usage.map_or(store.file_bytes(), |usage| usage.state_file_bytes() + usage.segment_bytes)
    }

    /// Size of the file with the snapshot that is being received or installed.
    pub(crate) fn staged_bytes(&self) -> u64 {
        let SnapshotReceiver { receiving, installing } = &self.snapshot;
        receiving.as_ref().map_or(0, |receiving| receiving.staging.received_bytes())
            + installing.as_ref().map_or(0, |installing| installing.staged_bytes)
    }
}

/// The acknowledgement of a transfer's chunks before `next`.
fn ack(transfer: u64, next: u64) -> SnapshotAck {
    SnapshotAck { transfer, next, failed: false, done: false, no_space: false, pauses: false }
}

impl LocalReplica {
    /// Requests the next chunks of a group's staged snapshot, and the blocks that it lacks. Returns whether the
    /// snapshot continues.
    pub fn continue_snapshot(
        &mut self,
        context: &mut EngineContext<'_>,
        rows_budget: &ByteBudget,
        move_budget: &mut ByteBudget,
    ) -> Result<bool, Fatal> {
        if self.awaits_sender(context) {
            return Ok(false);
        }
        let is_learner = !self.snapshot.is_idle() && self.is_copying(context);
        let Some(receiving) = &mut self.snapshot.receiving else { return Ok(false) };
        if rows_budget.has_room(context.now.mono_ms) && std::mem::take(&mut receiving.is_paused) {
            context.send(
                self.id,
                receiving.from,
                PeerBody::SnapshotAck(ack(receiving.transfer, receiving.next)),
            );
        }
        if receiving.blocks.request(context, self.id, is_learner, move_budget) {
            return Ok(true);
        }
        let reason = "no replica has sent one of its blocks".to_owned();
        self.fail_snapshot(context, StoreError::BadSnapshot { group: self.id, reason }).map(|()| false)
    }

    /// Takes a chunk of a snapshot. Returns whether the staged snapshot has just become whole. `others` is the number
    /// of snapshots that the node's other groups receive or install.
    pub fn on_snapshot_chunk(
        &mut self,
        context: &mut EngineContext<'_>,
        from: NodeId,
        chunk: &SnapshotChunk,
        others: usize,
        rows_budget: &mut ByteBudget,
    ) -> Result<bool, Fatal> {
        let Some(announce) = self.accept_announcement(context, from, chunk) else { return Ok(false) };
        let (now_ms, transfer) = (context.now.mono_ms, chunk.transfer);
        let is_next = match IncomingSnapshot::step(self.snapshot.receiving.as_ref(), now_ms, from, chunk) {
            ChunkStep::Ignore => false,
            ChunkStep::Lost => {
                context.send(
                    self.id,
                    from,
                    PeerBody::SnapshotAck(SnapshotAck { failed: true, ..ack(transfer, 0) }),
                );
                false
            }
            ChunkStep::Repeat(next) => {
                let receiving = self.snapshot.receiving.as_mut().expect("only a transfer under way repeats");
                // A sender repeats its newest chunk while it reads the next.
                if !receiving.blocks.is_empty() || next.checked_sub(1) == Some(chunk.number) {
                    receiving.silence = Silence::since(now_ms);
                }
                let pauses = receiving.is_paused;
                context.send(
                    self.id,
                    from,
                    PeerBody::SnapshotAck(SnapshotAck { pauses, ..ack(transfer, next) }),
                );
                false
            }
            ChunkStep::Begin => self.begin_staging(context, from, transfer, others)?,
            ChunkStep::Append => true,
        };
        Ok(is_next && self.stage_chunk(context, chunk, announce, rows_budget)?)
    }

    /// A chunk's announcement, unless the chunk must not touch the staged file.
    fn accept_announcement(
        &self,
        context: &mut EngineContext<'_>,
        from: NodeId,
        chunk: &SnapshotChunk,
    ) -> Option<RaftMessage> {
        // Once the engine has accepted the snapshot, the staged file must stay as it is.
        if self.raft.is_installing() {
            let installing = self.snapshot.installing.as_ref();
            let own = installing.filter(|at| at.from == from && at.transfer == chunk.transfer)?;
            types::mark!("snapshot_chunk_while_installing");
            // Keeps the sender waiting: it repeats the last chunk until the installation is done.
            context.send(self.id, from, PeerBody::SnapshotAck(ack(chunk.transfer, own.last)));
            return None;
        }
        let announce = chunk.announce.as_ref().filter(|announce| announce.kind == RaftKind::Snapshot as i32);
        let Some(announce) = announce else {
            context.disconnect(from, "a snapshot chunk without its announcement");
            return None;
        };
        if ReplicaId::from_field(announce.to_replica, context.config.node) != self.own().id
            && !types::has_bug!(context.has_bug(types::Planted::ReplicaIdReused))
        {
            // The chunk is for an earlier replica on this node.
            return None;
        }
        if announce.term < self.raft.term() {
            types::mark!("snapshot_of_deposed_leader");
            // The chunk is from a deposed leader: the engine would not accept it.
            return None;
        }
        Some(announce.clone())
    }

    /// Opens the file of a new transfer, in place of an earlier one. Returns false if the transfer is refused.
    fn begin_staging(
        &mut self,
        context: &mut EngineContext<'_>,
        from: NodeId,
        transfer: u64,
        others: usize,
    ) -> Result<bool, Fatal> {
        self.snapshot.abandon()?;
        // The sender of a snapshot without room tries again at growing intervals.
        let may_wait = self.id != GroupId::META && !self.raft.is_voter();
        let borrows = context.space.borrows_for_snapshot(self.id);
        let has_room = context.space.has_room_for_snapshot(0) || borrows;
        if !has_room || may_wait && others >= INCOMING_MAX {
            return self.refuse_snapshot(context, from, transfer, DiskError::NoSpace.into()).map(|()| false);
        }
        let begin = if borrows { Store::begin_small_staging } else { Store::begin_staging };
        let staging = match begin(context.store, self.id) {
            Ok(staging) => staging,
            Err(error) => return self.refuse_snapshot(context, from, transfer, error).map(|()| false),
        };
        self.snapshot.receiving = Some(IncomingSnapshot {
            from,
            transfer,
            next: 0,
            is_paused: false,
            silence: Silence::since(context.now.mono_ms),
            staging,
            blocks: MissingBlocks::from(from),
            announce: None,
        });
        Ok(true)
    }

    /// Appends the transfer's next chunk to its file. Returns whether the snapshot is whole.
    fn stage_chunk(
        &mut self,
        context: &mut EngineContext<'_>,
        chunk: &SnapshotChunk,
        announce: RaftMessage,
        rows_budget: &mut ByteBudget,
    ) -> Result<bool, Fatal> {
        let receiving = self.snapshot.receiving.as_mut().expect("a transfer is under way");
        let (id, from) = (self.id, receiving.from);
        if let Err(error) = receiving.staging.append(&chunk.data) {
            return self.fail_snapshot(context, error).map(|()| false);
        }
        for block in context.store.missing_blocks(&mut receiving.staging)? {
            receiving.blocks.add(block);
        }
        receiving.next += 1;
        receiving.silence = Silence::since(context.now.mono_ms);
        let required_bytes = receiving.staging.required_bytes(context.store.file_bytes());
        let staged_bytes = receiving.staging.received_bytes();
        if !receiving.staging.is_small()
            && !context.space.has_room_for_rest(context.now, id, staged_bytes, required_bytes)
        {
            return self.fail_snapshot(context, DiskError::NoSpace.into()).map(|()| false);
        }
        let is_paced = id != GroupId::META && !self.raft.is_voter();
        let bytes_per_s = is_paced.then_some(context.config.limits.move_bytes_per_s);
        receiving.pace(context.now.mono_ms, chunk, rows_budget, bytes_per_s);
        if !chunk.last {
            let ack = SnapshotAck { pauses: receiving.is_paused, ..ack(chunk.transfer, receiving.next) };
            context.send(id, from, PeerBody::SnapshotAck(ack));
            return Ok(false);
        }
        let announced = LogPosition { index: announce.snapshot_index, term: announce.snapshot_term };
        if !receiving.staging.is_complete() || receiving.staging.position() != Some(announced) {
            self.snapshot.abandon()?;
            context.disconnect(from, "a snapshot is not what its announcement says");
            return Ok(false);
        }
        receiving.announce = Some(announce);
        Ok(true)
    }

    /// Gives the announcement of a [complete](SnapshotReceiver::is_complete) snapshot to the consensus engine. If the
    /// engine accepts it, the next poll begins the installation. While `keeps_log` is set, the snapshot is dropped
    /// instead, and its sender begins again.
    pub fn offer_snapshot(&mut self, context: &mut EngineContext<'_>, keeps_log: bool) -> Result<(), Fatal> {
        let receiving = self.snapshot.receiving.as_mut().expect("the snapshot is complete");
        let announce = receiving.announce.take().expect("a complete snapshot has its announcement");
        let IncomingSnapshot { from, transfer, next, .. } = *receiving;
        if keeps_log {
            types::mark!("snapshot_waits_for_lost_list");
            self.snapshot.abandon()?;
            context.send(
                self.id,
                from,
                PeerBody::SnapshotAck(SnapshotAck { failed: true, ..ack(transfer, 0) }),
            );
        } else if let Err(error) = self.raft.step(context.now.mono_ms, from, announce) {
            self.snapshot.abandon()?;
            context.disconnect(from, error.to_string());
        } else if !self.raft.is_installing() {
            types::mark!("snapshot_not_needed");
            self.snapshot.abandon()?;
            context.send(
                self.id,
                from,
                PeerBody::SnapshotAck(SnapshotAck { done: true, ..ack(transfer, next) }),
            );
        }
        Ok(())
    }

    /// Stores a peer's block, if a group's staged snapshot lacks it.
    pub fn on_snapshot_block(
        &mut self,
        context: &mut EngineContext<'_>,
        from: NodeId,

        block: Block,
        data: &[u8],
    ) -> Result<(), Fatal> {
        let Some(receiving) = &mut self.snapshot.receiving else { return Ok(()) };
        if !receiving.blocks.receive(context.now.mono_ms, from, block, data) {
            return Ok(());
        }
        types::mark!("block_copied_for_snapshot");
        receiving.silence = Silence::since(context.now.mono_ms);
        let required_bytes = receiving.staging.required_bytes(context.store.file_bytes())
            + context.config.limits.disk_free_bytes_min;
        if !context.space.has_room_for_rest(
            context.now,
            self.id,
            receiving.staging.received_bytes(),
            required_bytes,
        ) {
            return self.fail_snapshot(context, DiskError::NoSpace.into());
        }
        let restored = context.store.segments().restore(self.id, block, data);
        restored.or_else(|error| self.fail_snapshot(context, error.into()))
    }

    /// Gives up the snapshot that is being received, and notifies its sender.
    fn fail_snapshot(&mut self, context: &mut EngineContext<'_>, error: StoreError) -> Result<(), Fatal> {
        let Some(IncomingSnapshot { from, transfer, .. }) = self.snapshot.receiving else { return Ok(()) };
        self.snapshot.abandon()?;
        self.refuse_snapshot(context, from, transfer, error)
    }

    /// Handles a chunk that could not be staged. Damage comes from the sender or the network, so the sender may try
    /// again. A disk failure is this node's, and stops it.
    fn refuse_snapshot(
        &self,
        context: &mut EngineContext<'_>,

        from: NodeId,
        transfer: u64,
        error: StoreError,
    ) -> Result<(), Fatal> {
        match error {
            StoreError::Disk(DiskError::NoSpace | DiskError::NoHandle(_))
            | StoreError::BadSnapshot { .. } => {
                let no_space = matches!(error, StoreError::Disk(_));
                let ack = SnapshotAck { failed: true, no_space, ..ack(transfer, 0) };
                context.send(self.id, from, PeerBody::SnapshotAck(ack));
                Ok(())
            }
            error => Err(error.into()),
        }
    }

    /// The engine accepted the staged snapshot.
    ///
    /// # Panics
    /// When nothing is staged: the engine only ever sees announcements of whole snapshots.
    pub fn begin_install(
        &mut self,
        context: &mut EngineContext<'_>,
        position: LogPosition,
    ) -> Result<(), Fatal> {
        let receiving = self.snapshot.receiving.take().expect("an accepted snapshot was staged first");

        let IncomingSnapshot { from, transfer, next, staging, .. } = receiving;
        let staged_bytes = staging.received_bytes();
        self.snapshot.installing =
            Some(Installation { position, from, transfer, last: next - 1, staged_bytes, held: Vec::new() });
        let job = context.store.begin_install(self.id(), staging, position)?;
        context.effects.push(Effect::Output(Output::Install(Box::new(job))));
        Ok(())
    }

    /// Follows an installation that the store has finished: releases the held writes, and notifies the sender.
    pub fn finish_install(&mut self, context: &mut EngineContext<'_>) -> Result<(), Fatal> {
        let Installation { position, from, transfer, held, .. } =
            self.snapshot.installing.take().expect("an installation was begun");
        assert_eq!(
            context.store.state(self.id).applied_index,
            position.index,
            "the snapshot is of another index"
        );
        held.into_iter().for_each(|write| context.log.push(write));
        self.load_clock(context)?;
        self.members_installed(context)?;
        self.frontier.load(context.store, self.id)?;
        self.frontier.shorten(context.directory);
        context.send(self.id, from, PeerBody::SnapshotAck(SnapshotAck { done: true, ..ack(transfer, 0) }));
        context.event(NodeEvent::SnapshotInstalled { group: self.id, index: position.index });
        self.state_replaced(context)
    }
}
