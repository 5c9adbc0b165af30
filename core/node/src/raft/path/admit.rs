//! Admission: whether a command may enter the log now. [`Group::admit`] has one line for each part with a say.

use keyspace::{Command, IdempotencyKey, LeaseCommand, restore::Restore};
use types::{GroupId, Problem};

use super::due_keys::depends_on_keys;
use crate::{
    api::{Op, Request},
    disk::pacing::COMMAND_BYTES_MIN,
    engine::EngineContext,
    problems,
    raft::{group::Group, parts::streams::appends},
};

/// The reason for which a command stays out of a batch.
pub(super) enum Objection {
    /// The command never enters the log.
    Refuse(Problem),
    /// The command waits for the end of a pause. Later commands pass it.
    Pause,
    /// An append waits for room. Later commands pass it.
    AwaitRoom,
    /// The batch ends until this leader may read the shard's clock.
    AwaitClock,
    /// The batch ends until a checkpoint has made room.
    AwaitCheckpoint,
    /// The batch ends, and the command begins a later batch.
    EndBatch,
}

impl Objection {
    fn when(self, applies: bool) -> Result<(), Objection> {
        if applies { Err(self) } else { Ok(()) }
    }

    pub(in crate::raft) fn refuse(problem: Option<Problem>) -> Result<(), Objection> {
        problem.map_or(Ok(()), |problem| Err(Objection::Refuse(problem)))
    }
}

/// The times that a command's entry carries.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Clocks {
    None,
    /// The shard's clock, if the leader may read it. A grant need not wait, since the leader records the end of an
    /// unstamped lease afterwards.
    ShardIfReadable,
    Shard,
    ShardAndWall,
}

/// A command at the front of the queue, with its needs.
pub(super) struct Candidate<'a> {
    pub request: &'a Request,
    pub command: &'a Command,
    /// The idempotency key that the client has named.
    pub key: Option<&'a IdempotencyKey>,
    pub clocks: Clocks,
    /// Whether the entry needs the shards and the rules of streams.
    pub is_of_streams: bool,
    /// Whether the command may carry many bytes for segments.
    pub is_bulk: bool,
}

impl Candidate<'_> {
    pub fn of(request: &Request) -> Candidate<'_> {
        let (command, key) = match &request.op {
            Op::Command(command) => (command, None),
            Op::Once(key, command) => (command, Some(key)),
            _ => unreachable!("only commands are proposed"),
        };
        let is_grant = matches!(
            command.inner(),
            Command::Lease(LeaseCommand::Grant { .. } | LeaseCommand::GrantToKeys { .. })
        );
        // The match has no wildcard, so a new command does not compile until it states its needs.
        let (clocks, is_of_streams) = match command {
            Command::Stream(_) | Command::StreamTxn { .. } => (Clocks::ShardAndWall, true),
            Command::Restore { restore: Restore::Pass(_), .. } => (Clocks::ShardAndWall, true),
            Command::Step { step, .. } if step.needs_clocks() => (Clocks::ShardAndWall, true),
            Command::Txn(txn) if txn.sets_deadlines() => (Clocks::ShardAndWall, false),
            Command::Rewind(rewind) if rewind.restores_deadlines => (Clocks::ShardAndWall, false),
            Command::Restore { restore: Restore::Keys(_), .. } => (Clocks::Shard, false),
            _ if is_grant => (Clocks::ShardIfReadable, false),
            Command::Put { .. }
            | Command::Delete { .. }
            | Command::Operate { .. }
            | Command::Txn(_)
            | Command::Compact { .. }
            | Command::CompactBefore { .. }
            | Command::Reclaim { .. }
            | Command::Program(_)
            | Command::ReclaimPages { .. }
            | Command::Lease(_)
            | Command::Restore { .. }
            | Command::Rewind(_)
            | Command::Provisional(_)
            | Command::Step { .. } => (Clocks::None, false),
        };
        Candidate { request, command, key, clocks, is_of_streams, is_bulk: appends::is_bulk(command) }
    }
}

/// The commands that a batch has so far.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct BatchSize {
    pub commands: usize,
    /// Bytes of the bulk commands, and of all others.
    pub bulk_bytes: usize,
    pub key_bytes: usize,
    /// Whether the batch has passed an append that waits for room.
    pub has_passed_append: bool,
}

impl Group {
    /// Whether a command enters a batch of this size. The first objection decides. The command has passed the holds
    /// before, since a wait for held keys takes it out of the queue.
    pub(super) fn admit(
        &mut self,
        context: &EngineContext<'_>,
        size: BatchSize,
        candidate: &Candidate<'_>,
    ) -> Result<(), Objection> {
        let Candidate { request, command, key, clocks, is_bulk, .. } = *candidate;
        let (replica, now_ms) = (&self.replica, context.now.mono_ms);
        // A closed shard refuses at once, since no wait would open it.
        Objection::refuse(
            self.freeze.refuses(&request.op).then(|| problems::keyspace_paused(replica.name())),
        )?;
        // Pauses precede the waits that end the batch, so that a paused command never stops the commands behind it.
        Objection::Pause.when(self.decision_pauses.delay(now_ms, command))?;
        Objection::Pause.when(self.dependent_pause.delays(now_ms, command))?;
        // Only the clock tells which keys have expired.
        let needs_clock =
            clocks >= Clocks::Shard || replica.id() != GroupId::META && depends_on_keys(command);
        Objection::AwaitClock.when(needs_clock && replica.awaits_clock(context))?;
        // Appends have limits of their own, and keys pass them. The end of a producer's transaction must not.
        let has_room = || {
            !context.is_memory_full()
                && self.pace.has_room(context, replica.raft.unapplied_bytes(), size.bulk_bytes)
        };
        Objection::AwaitRoom.when(is_bulk && !has_room())?;
        Objection::AwaitRoom.when(size.has_passed_append && appends::follows_appends(command))?;
        let paced_bytes = size.key_bytes as u64 + COMMAND_BYTES_MIN * size.commands as u64;
        Objection::AwaitCheckpoint.when(!is_bulk && !context.may_write(replica.id(), paced_bytes))?;
        // These refusals depend on state that can change during the waits above.
        Objection::refuse(crate::degrade::refuse_reservation(replica.raft.members(), command))?;
        Objection::refuse(self.leases.refuse_outdated_expiry(command))?;
        Objection::refuse(
            key.and_then(|key| self.idempotency.refuse_key_for_space(context, replica, key, command.inner())),
        )?;
        // A learner's rate comes last, since a refused command uses none of it.
        Objection::EndBatch.when(!is_bulk && !self.pace.has_room_for_keys(size.key_bytes))
    }
}
