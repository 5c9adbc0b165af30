//! The inputs of a group other than requests: messages of peers, reports of the disk, and results of jobs.

use types::{GroupId, NodeId, Phase};
use wire::message::{RaftKind, RaftMessage, SegmentBlock, SnapshotAck, SnapshotChunk};

use crate::{
    api::{
        Fatal,
        long_jobs::{JobResult, LongJobDone},
    },
    engine::EngineContext,
    raft::{groups::RaftGroups, parts::streams::appends},
};

/// A message of another node's engine.
pub(crate) enum Message {
    Raft(RaftMessage),
    Chunk(SnapshotChunk),
    Ack(SnapshotAck),
    Block(SegmentBlock),
}

impl RaftGroups {
    /// Takes a peer's message for a group that runs here.
    pub fn step(
        &mut self,
        context: &mut EngineContext<'_>,
        from: NodeId,
        id: GroupId,
        message: Message,
    ) -> Result<(), Fatal> {
        match message {
            Message::Raft(raft) => self.on_raft(context, from, id, raft),
            Message::Chunk(chunk) => self.on_snapshot_chunk(context, from, id, &chunk)?,
            Message::Block(block) => self.on_block(context, from, id, block)?,
            Message::Ack(ack) => self.on_snapshot_ack(context, from, id, ack),
        }
        Ok(())
    }

    fn on_raft(&mut self, context: &mut EngineContext<'_>, from: NodeId, id: GroupId, mut raft: RaftMessage) {
        if raft.kind == RaftKind::Snapshot as i32 {
            return context.disconnect(from, "a snapshot was announced without its data");
        }
        let is_append = raft.kind == RaftKind::Append as i32 && !raft.entries.is_empty();
        let has_room = context.may_follow(id) && !appends::is_tail_full(context, id);
        if is_append && self.list_before_append(context, id, &raft) {
            types::mark!("append_waits_for_lost_list");
            return;
        }
        let group = self.groups.get_mut(id).expect("the caller found it");
        group.replica.note_message(context, from, &raft);
        let can_accept = has_room && group.raft.can_accept_entries();
        let held = if is_append { group.raft.held_of(&raft) } else { 0 };
        let taken = if can_accept { context.entries_taken((id, &group.raft), &raft, held) } else { held };
        if is_append && taken < raft.entries.len() {
            // New entries stay unacknowledged, so the leader sends them again when there is room. The rest of the
            // append is answered, even if the answer only says where this log ends. A leader that does not know the end
            // never reports that this log's last entry is committed, and then nothing makes room.
            types::mark!("append_refused_for_room");
            raft.entries.truncate(taken);
        }
        if let Err(error) = group.replica.raft.step(context.now.mono_ms, from, raft) {
            context.disconnect(from, error.to_string());
        }
    }

    /// The write-ahead log has a group's writes up to this one on disk. Returns whether the group runs here.
    pub fn written(&mut self, context: &mut EngineContext<'_>, id: GroupId, ready: u64) -> bool {
        let Some(group) = self.groups.get_mut(id) else { return false };
        let before = group.raft.persisted_index();
        group.replica.raft.persisted(ready);
        let after = before.max(group.raft.commit_index());
        group
            .proposals
            .between(after, group.raft.persisted_index())
            .for_each(|id| context.enter(id, Phase::Quorum));
        true
    }

    /// Sends a job's chunk, or keeps its result for the group's next turn.
    pub fn on_long_job_done(
        &mut self,
        context: &mut EngineContext<'_>,
        done: LongJobDone,
    ) -> Result<(), Fatal> {
        match (done.result?, self.groups.get_mut(done.group)) {
            (JobResult::Spool(result), _) => self.on_spool_job_done(context, done.group, result),
            (JobResult::Snapshot(loaded), _) => self.sending.on_chunk_loaded(context, done.group, loaded),
            (JobResult::Program(member, run), Some(group)) if member == group.own().id => {
                group.programs.on_job_done(run)
            }
            (JobResult::Entry(member, entry), Some(group)) if member == group.own().id => {
                group.backlog.on_job_done(entry)
            }
            (JobResult::Scrub(_), _) => unreachable!("the node takes the results of its scrub"),
            // The job has outlasted an erased replica.
            (JobResult::Program(..) | JobResult::Entry(..), _) => {}
        }
        Ok(())
    }

    /// The connection to a peer was lost: messages either way may be lost with it.
    pub fn on_peer_down(&mut self, peer: NodeId) {
        self.groups.values_mut().for_each(|group| {
            group.replica.on_peer_down(peer);
            group.programs.on_peer_down(peer);
        });
        let ended = self.sending.on_peer_down(peer);
        self.report_ended(ended);
    }
}
