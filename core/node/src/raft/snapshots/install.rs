//! Snapshots of this node's groups, from the announcement by the consensus engine to the installed state.

use raft_group::{GroupReady, RaftGroup};
use storage::{DiskError, InstallDone, ReadRows, Store, StoreError, segments::Block};
use types::{GroupId, LogPosition, NodeId, ReplicaId};
use wire::{
    PeerBody,
    message::{RaftKind, RaftMessage, SnapshotAck, SnapshotChunk},
};

use super::transfer::{ChunkStep, IncomingSnapshot, Silence, TransferLimits, TransferResult};
use crate::{
    api::{Fatal, NodeEvent, Output, long_jobs::LoadedChunk},
    engine::{Effect, EngineContext},
    problems,
    raft::{RaftGroups, group::Group, streams::copies::MissingBlocks},
};

/// Number of incoming snapshots from which a node refuses those for its learners. Each has an open file. A majority may
/// need a voter, so a voter's snapshot never waits, nor does that of the meta group. The senders
/// [share](RaftGroups::has_used_share) this number, so a refusal needs transfers that their senders have abandoned.
const INCOMING_MAX: usize = 64;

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
}

impl Group {
    /// Whether the sender of the snapshot being received is unreachable, and may still lead when it returns.
    fn awaits_sender(&self, context: &EngineContext<'_>) -> bool {
        self.snapshot.receiving.as_ref().is_some_and(|&IncomingSnapshot { from, .. }| {
            !context.peers.seems_there(context.now, from)
                && self.raft.leader().is_none_or(|leader| leader == from)
        })
    }

    /// Gives up the snapshot being received if its sender has fallen silent.
    pub(in crate::raft) fn tick_snapshot(&mut self, context: &EngineContext<'_>) -> Result<(), StoreError> {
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
        let usage = store.usage().and_then(|usage| usage.get(&self.id()));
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

impl RaftGroups {
    /// The engine wants a follower to get a snapshot instead of entries.
    pub(in crate::raft) fn start_sending(
        &mut self,
        context: &mut EngineContext<'_>,
        group: &mut Group,
        to: NodeId,
        announce: RaftMessage,
    ) -> Result<(), Fatal> {
        if context.space.keeps_snapshot_back(context.now, group.id(), to) {
            types::mark!("snapshot_kept_back");
            // The engine asks again with the next heartbeat.
            group.raft.report_snapshot(to, false);
            return Ok(());
        }
        if self.has_used_share(group, to) {
            // Nothing is sent and no pause grows, so the first heartbeat after the end of a transfer starts the next.
            group.raft.report_snapshot(to, false);
            return Ok(());
        }
        let reader = context.store.open_snapshot(group.id(), context.config.limits.snapshot_chunk_bytes)?;
        let position = reader.position();
        // The checkpoint may have moved on since the engine last heard of it. The announcement names the earlier
        // members, so the engine has to ask again if they have changed.
        if group.members_at(position.index).index > announce.snapshot_index {
            group.raft.report_snapshot(to, false);
            return Ok(());
        }
        let announce =
            RaftMessage { snapshot_index: position.index, snapshot_term: position.term, ..announce };
        let is_paced = group.id() != GroupId::META && !group.raft.members().is_voter(to);
        let move_rate = context.config.limits.move_bytes_per_s;
        // The receiver may share its rate among all its snapshots.
        let slowest_s = group.stored_bytes(context.store) / (move_rate / INCOMING_MAX as u64).max(1);
        let limits = TransferLimits {
            bytes_per_s: is_paced.then_some(move_rate),
            work_ms: slowest_s.saturating_mul(1_000),
        };
        self.sending.start(context.now.mono_ms, group.id(), to, announce, reader, limits);
        self.load_next_chunk(context, group.id(), to);
        self.catch_ups.begin(context, group, to, position.index);
        let event = NodeEvent::SnapshotSending { group: group.id(), to, index: position.index };
        context.event(event);
        Ok(())
    }

    fn load_next_chunk(&mut self, context: &mut EngineContext<'_>, id: GroupId, to: NodeId) {
        if let Some(job) = self.sending.next_job(context.now.mono_ms, id, to) {
            context.effects.push(Effect::Output(Output::LongJob(job)));
        }
    }

    /// Sends the chunk that a job has read.
    pub(in crate::raft) fn on_chunk_loaded(
        &mut self,
        context: &mut EngineContext<'_>,
        id: GroupId,
        loaded: LoadedChunk,
    ) {
        let to = loaded.to;
        if let Some(chunk) = self.sending.on_loaded(context.now.mono_ms, id, loaded) {
            context.send(id, to, PeerBody::SnapshotChunk(chunk));
            self.load_next_chunk(context, id, to);
        }
    }

    /// Whether a learner's snapshot waits for this node's other transfers to that node. Each voter may lead groups, and
    /// has an equal share of [`INCOMING_MAX`]. One place is left for the meta group.
    fn has_used_share(&self, group: &Group, to: NodeId) -> bool {
        let members = group.raft.members();
        let share = (INCOMING_MAX - 1) / members.voter_count().max(1) as usize;
        group.id() != GroupId::META && !members.is_voter(to) && self.sending.count_to(to) >= share.max(1)
    }

    /// Ends the transfers to a node whose disk is gone.
    pub fn end_snapshots_to(&mut self, peer: NodeId) {
        let ended = self.sending.drop_where(|_, to| to == peer);
        self.report_ended(ended);
    }

    pub(in crate::raft) fn report_ended(&mut self, ended: impl IntoIterator<Item = TransferResult>) {
        for TransferResult { group, to, ok } in ended {
            if let Some(group) = self.groups.get_mut(group) {
                group.raft.report_snapshot(to, ok);
            }
        }
    }

    pub(in crate::raft) fn on_snapshot_chunk(
        &mut self,
        context: &mut EngineContext<'_>,
        from: NodeId,
        id: GroupId,
        chunk: SnapshotChunk,
    ) -> Result<(), Fatal> {
        let transfer = chunk.transfer;
        let group = self.groups.get_mut(id).expect("the caller found it");
        // Once the engine has accepted the snapshot, the staged file must stay as it is.
        if group.raft.is_installing() {
            let installing = group.snapshot.installing.as_ref();
            if let Some(last) =
                installing.filter(|at| at.from == from && at.transfer == transfer).map(|at| at.last)
            {
                types::mark!("snapshot_chunk_while_installing");
                // Keeps the sender waiting: it repeats the last chunk until the installation is done.
                context.send(id, from, PeerBody::SnapshotAck(ack(transfer, last)));
            }
            return Ok(());
        }
        let announce = chunk.announce.as_ref().filter(|announce| announce.kind == RaftKind::Snapshot as i32);
        let Some(announce) = announce.cloned() else {
            context.disconnect(from, "a snapshot chunk without its announcement");
            return Ok(());
        };
        if ReplicaId::from_field(announce.to_replica, context.config.node) != group.own().id
            && !types::has_bug!(context.has_bug(types::Planted::ReplicaIdReused))
        {
            // The chunk is for an earlier replica on this node.
            return Ok(());
        }
        if announce.term < group.raft.term() {
            types::mark!("snapshot_of_deposed_leader");
            // The chunk is from a deposed leader: the engine would not accept it.
            return Ok(());
        }
        match IncomingSnapshot::step(group.snapshot.receiving.as_ref(), context.now.mono_ms, from, &chunk) {
            ChunkStep::Ignore => return Ok(()),
            ChunkStep::Lost => {
                context.send(
                    id,
                    from,
                    PeerBody::SnapshotAck(SnapshotAck { failed: true, ..ack(transfer, 0) }),
                );
                return Ok(());
            }
            ChunkStep::Repeat(next) => {
                // A sender repeats its newest chunk while it reads the next.
                if let Some(receiving) = &mut group.snapshot.receiving
                    && (!receiving.blocks.is_empty() || next.checked_sub(1) == Some(chunk.number))
                {
                    receiving.silence = Silence::since(context.now.mono_ms);
                }
                let pauses =
                    group.snapshot.receiving.as_ref().is_some_and(|receiving| receiving.paused_at.is_some());
                context.send(id, from, PeerBody::SnapshotAck(SnapshotAck { pauses, ..ack(transfer, next) }));
                return Ok(());
            }
            ChunkStep::Begin => {
                group.snapshot.abandon()?;
                // The sender of a snapshot without room tries again at growing intervals.
                let may_wait = id != GroupId::META && !group.raft.is_voter();
                let borrows = context.space.borrows_for_snapshot(id);
                let has_room = context.space.has_room_for_snapshot(0) || borrows;
                if !has_room || may_wait && self.incoming() >= INCOMING_MAX {
                    return self.refuse_snapshot(context, id, from, transfer, DiskError::NoSpace.into());
                }
                let group = self.groups.get_mut(id).expect("the caller found it");
                let begin = if borrows { Store::begin_small_staging } else { Store::begin_staging };
                let staging = match begin(context.store, id) {
                    Ok(staging) => staging,
                    Err(error) => return self.refuse_snapshot(context, id, from, transfer, error),
                };
                group.snapshot.receiving = Some(IncomingSnapshot {
                    from,
                    transfer,
                    next: 0,
                    paused_at: None,
                    silence: Silence::since(context.now.mono_ms),
                    staging,
                    blocks: MissingBlocks::from(from),
                    announce: None,
                });
            }
            ChunkStep::Append => {}
        }
        let group = self.groups.get_mut(id).expect("the caller found it");
        let receiving = group.snapshot.receiving.as_mut().expect("a transfer is under way");
        if let Err(error) = receiving.staging.append(&chunk.data) {
            return self.fail_snapshot(context, id, error);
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
            return self.fail_snapshot(context, id, DiskError::NoSpace.into());
        }
        let is_paced = id != GroupId::META && !group.raft.is_voter();
        let bytes_per_s = is_paced.then_some(context.config.limits.move_bytes_per_s);
        receiving.pace(context.now.mono_ms, &chunk, &mut self.rows_budget, bytes_per_s);
        if !chunk.last {
            let ack = SnapshotAck { pauses: receiving.paused_at.is_some(), ..ack(transfer, receiving.next) };
            context.send(id, from, PeerBody::SnapshotAck(ack));
            return Ok(());
        }
        let announced = LogPosition { index: announce.snapshot_index, term: announce.snapshot_term };
        if !receiving.staging.is_complete() || receiving.staging.position() != Some(announced) {
            group.snapshot.abandon()?;
            context.disconnect(from, "a snapshot is not what its announcement says");
            return Ok(());
        }
        receiving.announce = Some(announce);
        self.offer_snapshot(context, id)
    }

    /// Requests the next chunks of a group's staged snapshot, and the blocks that it lacks.
    pub(in crate::raft) fn continue_snapshot(
        &mut self,
        context: &mut EngineContext<'_>,
        id: GroupId,
    ) -> Result<(), Fatal> {
        let group = self.groups.get_mut(id).expect("the caller found it");
        if group.awaits_sender(context) {
            return Ok(());
        }
        let is_learner = !group.snapshot.is_idle() && group.is_copying(context);
        let Some(receiving) = &mut group.snapshot.receiving else { return Ok(()) };
        if self.rows_budget.has_room(context.now.mono_ms) && receiving.paused_at.take().is_some() {
            context.send(id, receiving.from, PeerBody::SnapshotAck(ack(receiving.transfer, receiving.next)));
        }
        if receiving.blocks.request(context, id, is_learner, &mut self.move_budget) {
            return self.offer_snapshot(context, id);
        }
        let reason = "no replica has sent one of its blocks".to_owned();
        self.fail_snapshot(context, id, StoreError::BadSnapshot { group: id, reason })
    }

    /// Stores a peer's block, if a group's staged snapshot lacks it.
    pub(in crate::raft) fn on_snapshot_block(
        &mut self,
        context: &mut EngineContext<'_>,
        from: NodeId,
        id: GroupId,
        block: Block,
        data: &[u8],
    ) -> Result<(), Fatal> {
        let group = self.groups.get_mut(id).expect("the caller found it");
        let Some(receiving) = &mut group.snapshot.receiving else { return Ok(()) };
        if !receiving.blocks.receive(context.now.mono_ms, from, block, data) {
            return Ok(());
        }
        types::mark!("block_copied_for_snapshot");
        receiving.silence = Silence::since(context.now.mono_ms);
        let required_bytes = receiving.staging.required_bytes(context.store.file_bytes())
            + context.config.limits.disk_free_bytes_min;
        if !context.space.has_room_for_rest(
            context.now,
            id,
            receiving.staging.received_bytes(),
            required_bytes,
        ) {
            return self.fail_snapshot(context, id, DiskError::NoSpace.into());
        }
        let restored = context.store.segments().restore(id, block, data);
        restored.or_else(|error| self.fail_snapshot(context, id, error.into()))
    }

    /// Number of snapshots that are being received or installed. Their groups are never idle.
    fn incoming(&self) -> usize {
        self.groups.active().filter(|group| !group.snapshot.is_idle()).count()
    }

    /// Gives the announcement to the consensus engine, if the staged snapshot is whole and all its blocks are here.
    fn offer_snapshot(&mut self, context: &mut EngineContext<'_>, id: GroupId) -> Result<(), Fatal> {
        let group = self.groups.get_mut(id).expect("the caller found it");
        let Some(receiving) =
            group.snapshot.receiving.as_mut().filter(|receiving| receiving.blocks.is_empty())
        else {
            return Ok(());
        };
        let Some(announce) = receiving.announce.take() else { return Ok(()) };
        let IncomingSnapshot { from, transfer, next, .. } = *receiving;
        if self.list_uncommitted(context, id) {
            types::mark!("snapshot_waits_for_lost_list");
            let group = self.groups.get_mut(id).expect("the caller found it");
            group.snapshot.abandon()?;
            let ack = SnapshotAck { failed: true, ..ack(transfer, 0) };
            context.send(id, from, PeerBody::SnapshotAck(ack));
            return Ok(());
        }
        let group = self.groups.get_mut(id).expect("the caller found it");
        // The snapshot is complete, so the engine may see it. If the engine accepts it, the next poll begins the
        // installation.
        if let Err(error) = group.raft.step(context.now.mono_ms, from, announce) {
            group.snapshot.abandon()?;
            context.disconnect(from, error.to_string());
        } else if !group.raft.is_installing() {
            types::mark!("snapshot_not_needed");
            group.snapshot.abandon()?;
            let ack = SnapshotAck { done: true, ..ack(transfer, next) };
            context.send(id, from, PeerBody::SnapshotAck(ack));
        }
        Ok(())
    }

    /// Gives up the snapshot that is being received, and notifies its sender.
    fn fail_snapshot(
        &mut self,
        context: &mut EngineContext<'_>,
        id: GroupId,
        error: StoreError,
    ) -> Result<(), Fatal> {
        let group = self.groups.get_mut(id).expect("the caller found it");
        let Some(IncomingSnapshot { from, transfer, .. }) = group.snapshot.receiving else { return Ok(()) };
        group.snapshot.abandon()?;
        self.refuse_snapshot(context, id, from, transfer, error)
    }

    /// Handles a chunk that could not be staged. Damage comes from the sender or the network, so the sender may try
    /// again. A disk failure is this node's, and stops it.
    fn refuse_snapshot(
        &mut self,
        context: &mut EngineContext<'_>,
        id: GroupId,
        from: NodeId,
        transfer: u64,
        error: StoreError,
    ) -> Result<(), Fatal> {
        match error {
            StoreError::Disk(DiskError::NoSpace) | StoreError::BadSnapshot { .. } => {
                let no_space = matches!(error, StoreError::Disk(_));
                let ack = SnapshotAck { failed: true, no_space, ..ack(transfer, 0) };
                context.send(id, from, PeerBody::SnapshotAck(ack));
                Ok(())
            }
            error => Err(error.into()),
        }
    }

    /// The engine accepted the staged snapshot.
    ///
    /// # Panics
    /// When nothing is staged: the engine only ever sees announcements of whole snapshots.
    pub(in crate::raft) fn begin_install(
        &mut self,
        context: &mut EngineContext<'_>,
        group: &mut Group,
        position: LogPosition,
    ) -> Result<(), Fatal> {
        let receiving = group.snapshot.receiving.take().expect("an accepted snapshot was staged first");
        for id in group.proposals.give_up() {
            if !self.retry_repeatable(context, id) {
                self.refuse(context, id, problems::replaced_by_snapshot());
            }
        }
        context.effects.push(Effect::LogSkipped { group: group.id() });
        group.forwarded_programs = crate::raft::programs::ForwardedPrograms::after(position.index);
        let IncomingSnapshot { from, transfer, next, staging, .. } = receiving;
        let staged_bytes = staging.received_bytes();
        group.snapshot.installing =
            Some(Installation { position, from, transfer, last: next - 1, staged_bytes, held: Vec::new() });
        let job = context.store.begin_install(group.id(), staging, position)?;
        context.effects.push(Effect::Output(Output::Install(Box::new(job))));
        Ok(())
    }

    /// Handles an installed snapshot. Returns whether its group still runs.
    pub fn on_install_done(
        &mut self,
        context: &mut EngineContext<'_>,
        done: InstallDone,
    ) -> Result<bool, Fatal> {
        let id = done.group();
        context.store.finish_install(done);
        types::planted!(crate::raft::planted::lose_records(
            context,
            id,
            types::Planted::SnapshotWithoutKeys
        )?);
        let Some(group) = self.groups.get_mut(id) else { return Ok(false) };
        let installing = group.snapshot.installing.take().expect("an installation was begun");
        assert_eq!(
            context.store.state(id).applied_index,
            installing.position.index,
            "the snapshot is of another index"
        );
        for write in installing.held {
            context.log.push(write);
        }
        group.wake_fetches();
        group.counts = keyspace::KeyCounts::default();
        group.load_clock(context)?;
        group.load_freeze(context)?;
        group.members_installed(context)?;
        group.frontier.load(context.store, id)?;
        group.frontier.shorten(context.directory);
        group.early.load(context.store, id)?;
        group.holds.commits.refresh(context.store, id)?;
        let ack = SnapshotAck { done: true, ..ack(installing.transfer, 0) };
        context.send(id, installing.from, PeerBody::SnapshotAck(ack));
        let event = NodeEvent::SnapshotInstalled { group: id, index: installing.position.index };
        context.event(event);
        self.state_replaced(context, id)?;
        if id == GroupId::META {
            context.effects.push(Effect::KeyspacesChanged);
        }
        Ok(true)
    }

    /// A receiver acknowledges chunks, or the whole snapshot.
    pub(in crate::raft) fn on_snapshot_ack(
        &mut self,
        context: &mut EngineContext<'_>,
        from: NodeId,
        id: GroupId,
        ack: SnapshotAck,
    ) {
        if ack.no_space {
            context.space.snapshot_refused(context.now, id, from);
        }
        let ended = self.sending.on_ack(context.now.mono_ms, id, from, ack);
        self.report_ended(ended);
        self.load_next_chunk(context, id, from);
    }

    /// Repeats chunks, continues paced transfers, and gives up transfers whose receivers are silent.
    pub(in crate::raft) fn tick_snapshots(&mut self, context: &mut EngineContext<'_>) {
        let (sends, ended) =
            self.sending.on_tick(context.now.mono_ms, |to| !context.peers.seems_there(context.now, to));
        for (group, to, body) in sends {
            context.send(group, to, body);
        }
        for (group, to) in self.sending.paced() {
            self.load_next_chunk(context, group, to);
        }
        self.report_ended(ended);
        self.tick_catch_ups(context);
    }
}
