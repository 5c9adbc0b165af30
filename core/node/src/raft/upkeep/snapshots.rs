//! The node's part in [snapshots](crate::raft::replica::snapshots): the transfers and spools that its groups share, and
//! the consequences of a replaced state for the parts.

use storage::InstallDone;
use types::{GroupId, LogPosition, NodeId};
use wire::message::{SnapshotAck, SnapshotChunk};

use crate::{
    api::{Fatal, long_jobs::SpoolResult},
    engine::{Effect, EngineContext},
    problems,
    raft::{
        group::Group, groups::RaftGroups, parts::programs::search::ForwardedPrograms,
        replica::snapshots::transfer::TransferResult,
    },
};

impl RaftGroups {
    /// Ends the transfers to a node whose disk is gone.
    pub fn end_snapshots_to(&mut self, peer: NodeId) {
        let ended = self.sending.drop_where(|_, to| to == peer);
        self.report_ended(ended);
    }

    pub(super) fn report_ended(&mut self, ended: impl IntoIterator<Item = TransferResult>) {
        for TransferResult { group, to, ok } in ended {
            if let Some(group) = self.groups.get_mut(group) {
                group.replica.raft.report_snapshot(to, ok);
            }
        }
    }

    /// A receiver acknowledges chunks, or the whole snapshot.
    pub(super) fn on_snapshot_ack(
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
        self.sending.load_next_chunk(context, id, from);
    }

    /// Repeats chunks, continues paced transfers, and gives up transfers whose receivers are silent.
    pub(in crate::raft) fn tick_snapshots(&mut self, context: &mut EngineContext<'_>) {
        let (sends, ended) =
            self.sending.on_tick(context.now.mono_ms, |to| !context.peers.seems_there(context.now, to));
        for (group, to, body) in sends {
            context.send(group, to, body);
        }
        for (group, to) in self.sending.paced() {
            self.sending.load_next_chunk(context, group, to);
        }
        self.report_ended(ended);
        self.tick_catch_ups(context);
    }

    /// Takes a chunk of a snapshot for a group that runs here.
    pub(super) fn on_snapshot_chunk(
        &mut self,
        context: &mut EngineContext<'_>,
        from: NodeId,
        id: GroupId,
        chunk: &SnapshotChunk,
    ) -> Result<(), Fatal> {
        // A group that receives or installs a snapshot is never idle.
        let others =
            self.groups.active().filter(|group| group.id() != id && !group.snapshot.is_idle()).count();
        let group = self.groups.get_mut(id).expect("the caller found it");
        let is_whole =
            group.replica.on_snapshot_chunk(context, from, chunk, others, &mut self.rows_budget)?;
        if is_whole { self.offer_snapshot(context, id) } else { Ok(()) }
    }

    /// Offers a group's staged snapshot to its engine, if it is complete. The early writes that it removes from the log
    /// must be listed first.
    pub(super) fn offer_snapshot(
        &mut self,
        context: &mut EngineContext<'_>,
        id: GroupId,
    ) -> Result<(), Fatal> {
        if !self.groups[id].snapshot.is_complete() {
            return Ok(());
        }
        let keeps_log = self.list_uncommitted(context, id);
        self.groups.get_mut(id).expect("the caller found it").replica.offer_snapshot(context, keeps_log)
    }

    /// Begins to install the snapshot that the engine has accepted. The outcome of the writes in the log is lost.
    pub(in crate::raft) fn begin_install(
        &mut self,
        context: &mut EngineContext<'_>,
        group: &mut Group,
        position: LogPosition,
    ) -> Result<(), Fatal> {
        group.backlog.clear();
        for id in group.proposals.give_up() {
            if !self.requests.retry_repeatable(context, id) {
                self.requests.refuse(context, id, problems::replaced_by_snapshot());
            }
        }
        context.effects.push(Effect::LogSkipped { group: group.id() });
        group.forwarded_programs = ForwardedPrograms::after(position.index);
        group.replica.begin_install(context, position)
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
        group.replica.finish_install(context)?;
        group.load_parts(context)?;
        if id == GroupId::META {
            context.effects.push(Effect::KeyspacesChanged);
        }
        Ok(true)
    }

    /// Size of all spools. Their space returns when the copies end.
    pub fn spooled_bytes(&self) -> u64 {
        self.catch_ups.spooled_bytes()
    }

    /// Enforces the limits of the spools, and slows the groups down whose learners cannot catch up otherwise.
    fn tick_catch_ups(&mut self, context: &mut EngineContext<'_>) {
        while let Some(id) = self.catch_ups.overflowing(context) {
            self.discard_spool(id);
        }
        let mut last = None;
        while let Some(id) = self.catch_ups.next_group(last) {
            let group = self.groups.get_mut(id).expect("a group's catch-ups end when it stops");
            group.pace.limit_writes(self.catch_ups.tick(context, &mut group.replica));
            last = Some(id);
        }
        self.catch_ups.remove_unneeded(context);
    }

    /// Ends the catch-ups of a group that has stopped, or has another leader.
    pub(super) fn end_catch_ups(&mut self, group: &mut Group) {
        if self.catch_ups.end(&mut group.replica) {
            group.pace.limit_writes(None);
        }
    }

    fn discard_spool(&mut self, id: GroupId) {
        let group = self.groups.get_mut(id).expect("a group's catch-ups end when it stops");
        let ended = self.catch_ups.discard_spool(&mut group.replica, &mut self.sending);
        self.report_ended(ended);
    }

    /// Takes the result of a spool's job, which may have outlasted its spool or its group.
    pub(super) fn on_spool_job_done(
        &mut self,
        context: &mut EngineContext<'_>,
        id: GroupId,
        result: SpoolResult,
    ) {
        let has_failed = match result {
            SpoolResult::Written { file, batches } => self.catch_ups.on_written(id, file, batches),
            SpoolResult::Read { to, file, entries } => self
                .groups
                .get_mut(id)
                .is_some_and(|group| self.catch_ups.on_read(context, &mut group.replica, to, file, entries)),
            SpoolResult::Removed => false,
        };
        if has_failed {
            self.discard_spool(id);
        }
    }
}
