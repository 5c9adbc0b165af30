//! The sender of a snapshot: whether a transfer begins, and the jobs that read its chunks.

use types::{GroupId, NodeId};
use wire::{PeerBody, message::RaftMessage};

use super::{
    catch_up::CatchUps,
    install::INCOMING_MAX,
    transfer::{OutgoingSnapshots, TransferLimits},
};
use crate::{
    api::{Fatal, NodeEvent, Output, long_jobs::LoadedChunk},
    engine::{Effect, EngineContext},
    raft::replica::LocalReplica,
};

impl OutgoingSnapshots {
    /// Begins a transfer to a follower for which the engine wants a snapshot, unless the transfer has to wait.
    pub fn begin(
        &mut self,
        context: &mut EngineContext<'_>,
        replica: &mut LocalReplica,
        to: NodeId,
        announce: RaftMessage,
        catch_ups: &mut CatchUps,
    ) -> Result<(), Fatal> {
        if context.space.keeps_snapshot_back(context.now, replica.id(), to) {
            types::mark!("snapshot_kept_back");
            // The engine asks again with the next heartbeat.
            replica.raft.report_snapshot(to, false);
            return Ok(());
        }
        if self.has_used_share(replica, to) {
            // Nothing is sent and no pause grows, so the first heartbeat after the end of a transfer starts the next.
            replica.raft.report_snapshot(to, false);
            return Ok(());
        }
        let reader = context.store.open_snapshot(replica.id(), context.config.limits.snapshot_chunk_bytes)?;
        let position = reader.position();
        // The checkpoint may have moved on since the engine last heard of it. The announcement names the earlier
        // members, so the engine has to ask again if they have changed.
        if replica.members_at(position.index).index > announce.snapshot_index {
            replica.raft.report_snapshot(to, false);
            return Ok(());
        }
        let announce =
            RaftMessage { snapshot_index: position.index, snapshot_term: position.term, ..announce };
        let is_paced = replica.id() != GroupId::META && !replica.raft.members().is_voter(to);
        let move_rate = context.config.limits.move_bytes_per_s;
        // The receiver may share its rate among all its snapshots.
        let slowest_s = replica.stored_bytes(context.store) / (move_rate / INCOMING_MAX as u64).max(1);
        let limits = TransferLimits {
            bytes_per_s: is_paced.then_some(move_rate),
            work_ms: slowest_s.saturating_mul(1_000),
        };
        self.start(context.now.mono_ms, replica.id(), to, announce, reader, limits);
        self.load_next_chunk(context, replica.id(), to);
        catch_ups.begin(context, replica, to, position.index);
        let event = NodeEvent::SnapshotSending { group: replica.id(), to, index: position.index };
        context.event(event);
        Ok(())
    }

    pub fn load_next_chunk(&mut self, context: &mut EngineContext<'_>, id: GroupId, to: NodeId) {
        if let Some(job) = self.next_job(context.now.mono_ms, id, to) {
            context.effects.push(Effect::Output(Output::LongJob(job)));
        }
    }

    /// Sends the chunk that a job has read.
    pub fn on_chunk_loaded(&mut self, context: &mut EngineContext<'_>, id: GroupId, loaded: LoadedChunk) {
        let to = loaded.to;
        if let Some(chunk) = self.on_loaded(context.now.mono_ms, id, loaded) {
            context.send(id, to, PeerBody::SnapshotChunk(chunk));
            self.load_next_chunk(context, id, to);
        }
    }

    /// Whether a learner's snapshot waits for this node's other transfers to that node. Each voter may lead groups, and
    /// has an equal share of [`INCOMING_MAX`]. One place is left for the meta group.
    fn has_used_share(&self, replica: &LocalReplica, to: NodeId) -> bool {
        let members = replica.raft.members();
        let share = (INCOMING_MAX - 1) / members.voter_count().max(1) as usize;
        replica.id() != GroupId::META && !members.is_voter(to) && self.count_to(to) >= share.max(1)
    }
}
