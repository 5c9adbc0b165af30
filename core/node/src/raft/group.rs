//! One Raft group on this node: its replica, and the list of its parts.

use std::ops::Deref;

use keyspace::{KeyCounts, commit::CommitState};
use storage::{Store, StoreError};
use types::Role;

use super::{
    parts::{
        cuts::DecisionPauses,
        early_acks::EarlyWrites,
        freeze::Freeze,
        history_retention::HistoryRetention,
        holds::Holds,
        idempotency::IdempotencyTimers,
        large_entries::Backlog,
        leases::Leases,
        lost_writes::LostOfGroup,
        pending_acks::PendingAcks,
        programs::{Programs, search::ForwardedPrograms},
        proposals::Proposals,
        standby::DependentPause,
        streams::{Streams, pace::Pace},
        strong_reads::StrongReads,
    },
    replica::LocalReplica,
};
use crate::{
    api::{ReplyBody, redis::RedisStatus, replica::ProgramSearch},
    engine::{EngineContext, ReceiptFacts},
    request::forwards_seen::ReplicaForwards,
};

/// A replica with its parts. Each field's own data is private to the module that defines it. The driver can name the
/// fields, so that a turn can borrow several at once.
#[derive(Debug)]
pub(crate) struct Group {
    pub(super) replica: LocalReplica,
    pub(super) backlog: Backlog,
    pub(super) forwarded_programs: ForwardedPrograms,
    pub(super) proposals: Proposals,
    pub(super) decision_pauses: DecisionPauses,
    pub(super) dependent_pause: DependentPause,
    pub(super) holds: Holds,
    pub(super) freeze: Freeze,
    pub(super) pending_acks: PendingAcks,
    pub(super) early: EarlyWrites,
    pub(super) lost: LostOfGroup,
    pub(super) reads: StrongReads,
    pub(super) programs: Programs,
    pub(super) forwards: ReplicaForwards,
    pub(super) leases: Leases,
    pub(super) retention: HistoryRetention,
    pub(super) idempotency: IdempotencyTimers,
    pub(super) counts: KeyCounts,
    pub(super) streams: Streams,
    pub(super) pace: Pace,
}

/// A group reads as its replica. A change has to name the field `replica`.
impl Deref for Group {
    type Target = LocalReplica;

    #[inline]
    fn deref(&self) -> &LocalReplica {
        &self.replica
    }
}

impl Group {
    pub(super) fn new(replica: LocalReplica) -> Group {
        Group {
            backlog: Backlog::new(replica.raft.commit_index()),
            forwarded_programs: ForwardedPrograms::after(replica.raft.applied_index()),
            replica,
            proposals: Proposals::default(),
            decision_pauses: DecisionPauses::default(),
            dependent_pause: DependentPause::default(),
            holds: Holds::default(),
            freeze: Freeze::default(),
            pending_acks: PendingAcks::default(),
            early: EarlyWrites::default(),
            lost: LostOfGroup::default(),
            reads: StrongReads::default(),
            programs: Programs::default(),
            forwards: ReplicaForwards::default(),
            leases: Leases::default(),
            retention: HistoryRetention::default(),
            idempotency: IdempotencyTimers::default(),
            counts: KeyCounts::default(),
            streams: Streams::default(),
            pace: Pace::default(),
        }
    }

    /// Lets the parts continue from the replica's rows, after a start or a snapshot.
    pub(super) fn load_parts(&mut self, context: &EngineContext<'_>) -> Result<(), StoreError> {
        let id = self.id();
        self.streams.wake_fetches();
        self.counts = KeyCounts::default();
        self.freeze.load(context, &self.replica)?;
        self.early.load(context.store, id)?;
        self.holds.commits_mut().refresh(context.store, id)
    }

    /// Checks that the parts agree with the consensus engine and the store at the end of a turn. The check reads only
    /// the ends of queues, so its time does not grow with the load.
    pub(super) fn check_invariants(&self, store: &Store) {
        // A deposed leader keeps its requests until the change of its role is followed.
        let may_lead = self.raft.role() == Role::Leader || self.has_new_role();
        self.replica.check_invariants(store);
        self.proposals.check_invariants(&self.raft, may_lead);
        self.pending_acks.check_invariants(self.raft.commit_index());
        self.reads.check_invariants(may_lead);
        self.leases.check_invariants();
    }

    /// Whether the group needs no turn until it gets a request, a message, a report of the disk or a tick. Timers, such
    /// as those of leases, need only the ticks. Proposed commands and blocked reads wait for an entry, and so for a
    /// message or the disk. Other requests may wait for the clock or for memory.
    pub(super) fn is_idle(&self) -> bool {
        let queued = self.proposals.queued() + self.programs.queued();
        let has_requests = queued > 0 || !self.pending_acks.is_empty() || !self.reads.is_idle();
        let has_own_work = self.replica.has_work()
            || self.leases.has_work()
            || self.freeze.is_closed()
            || self.retention.has_work()
            || self.streams.has_work();
        !has_requests && !has_own_work
    }

    /// Removes and returns every request that has left no trace in the log, and so can be retried elsewhere.
    pub(super) fn take_unstarted(&mut self) -> Vec<u64> {
        let ids = self
            .holds
            .take_unstarted()
            .chain(self.proposals.take_queued())
            .chain(self.reads.take_unconfirmed());
        ids.chain(self.programs.take_unstarted(self.replica.raft.last_index())).collect()
    }

    /// Commands that wait to enter the log.
    pub(crate) fn commands_waiting(&self) -> usize {
        self.proposals.queued()
    }

    /// The parts and decisions of transactions in this replica's applied rows.
    pub(crate) fn commits(&self) -> &CommitState {
        self.holds.commits()
    }

    /// Number of requests that wait for held keys.
    pub(crate) fn hold_waiters(&self) -> usize {
        self.holds.waiters()
    }

    /// Whether this replica of a new shard may still lack part of the copy.
    pub(crate) fn is_partial_copy(&self) -> bool {
        self.freeze.is_partial_copy()
    }

    pub(crate) fn is_installing(&self) -> bool {
        self.snapshot.is_installing()
    }

    /// Whether this node leads the group, and slows its writes down for a learner.
    pub(crate) fn is_pacing_for_learner(&self) -> bool {
        self.pace.is_limited() && self.raft.role() == Role::Leader
    }

    /// The counts of the Redis API for the status.
    pub(crate) fn redis_status(&self, store: &Store) -> RedisStatus {
        self.programs.status(store, self.id())
    }

    /// Answers a search for a forwarded program. This replica must have applied an entry of a later term.
    pub(crate) fn search_program(&self, search: ProgramSearch) -> (ReplyBody, ReceiptFacts) {
        self.forwarded_programs.search(&self.replica, search)
    }
}
