//! One Raft group on this node, with the requests that depend on it.

use std::collections::{BTreeMap, VecDeque};

use keyspace::KeyCounts;
use raft_group::{GroupReady, RaftGroup};
use storage::StoreError;
use types::{Acks, GroupId, LogPosition, NodeId, Now, ReadLease, Role, SessionToken};

use crate::{
    directory::Directory,
    engine::{EngineContext, ReceiptFacts},
    raft::{
        blocked_reads::BlockedReads, compare::ComparisonState, early_acks::EarlyWrites,
        history_retention::HistoryRetention, lag::AppendTimes, leases::Leases, lost_writes::LostOfGroup,
        members::Membership, pending_acks::PendingAck, positions::FrontierAudit, programs::Programs,
        shard_clock::ShardClock, snapshots::IncomingSnapshot, staleness::Staleness, streams::Streams,
    },
    request::forwards_seen::ForwardsSeen,
};

/// A group and the requests that wait on it.
#[derive(Debug)]
pub(crate) struct Group {
    pub(super) id: GroupId,
    pub(super) name: String,
    pub(super) raft: RaftGroup,
    pub(super) membership: Membership,
    /// Commands that wait to enter the log.
    pub(super) proposing: VecDeque<u64>,
    /// Commands in the log here, by index and the term in which they entered. If another term's
    /// entry is applied at the index, the command was replaced and never happens. Until then several
    /// terms can claim an index.
    pub(super) proposed: BTreeMap<(u64, u64), u64>,
    /// Applied commands that wait for every replica.
    pub(super) pending_acks: VecDeque<PendingAck>,
    /// Writes that are acknowledged before they are committed.
    pub(super) early: EarlyWrites,
    /// Early-acknowledged writes that are lost, until they are listed.
    pub(super) lost: LostOfGroup,
    /// Times at which entries entered this leader's log.
    pub(super) appended: AppendTimes,
    pub(super) reads: Reads,
    /// Reads that wait for a condition that the state does not meet yet.
    pub(super) blocked: BlockedReads,
    pub(super) programs: Programs,
    pub(super) clock: ShardClock,
    /// The time of leases, while this node leads.
    pub(super) leases: Leases,
    /// A snapshot being received.
    pub(super) receiving: Option<IncomingSnapshot>,
    /// A snapshot being installed; the group's log writes wait for it.
    pub(super) installing: Option<Installation>,
    /// Time since which this node has known no leader.
    pub(super) no_leader_since_ms: Option<u64>,
    /// The connection to the leader was lost, and no leader was heard since. That node may have restarted, and know
    /// nothing of earlier requests.
    pub(super) leader_down: bool,
    /// Role, term and leader in the last role event.
    pub(super) reported_role: Option<(Role, u64, Option<NodeId>)>,
    pub(super) forwards: ForwardsSeen,
    /// Proofs of how old this replica's state is.
    pub(super) staleness: Staleness,
    /// State of other groups that this replica's state depends on.
    pub(super) frontier: SessionToken,
    /// Whether `frontier` lacks stored groups that this node did not know.
    pub(super) is_frontier_partial: bool,
    pub(super) audit: FrontierAudit,
    /// Highest index in the leader's answers that this node has relayed. This replica may not have applied it yet.
    pub(super) passed_on: u64,
    /// The term that recovery found. This node does not remember what it did as a leader up to that term.
    pub(super) recovered_term: u64,
    /// The entry after the checkpoint that recovery found, if it was in the log then.
    #[cfg(feature = "planted")]
    pub(super) recovered_next: Option<u64>,
    /// Term in which this node leads, and when it last stamped the time on an entry with an idempotency key.
    pub(super) once_stamped: Option<(u64, u64)>,
    /// Term in which this node leads, and its clocks when it last proposed a [time mark](super::time_marks).
    pub(super) marked: Option<(u64, Now)>,
    /// Time from which this node, as leader, may transfer leadership because its log is slow.
    pub(super) settled_at_ms: u64,
    pub(super) wants_checkpoint: bool,
    /// Age of the group's history, while this node leads.
    pub(super) retention: HistoryRetention,
    /// Counts of large ranges in this replica's rows.
    pub(super) counts: KeyCounts,
    /// Comparison of this replica with the others.
    pub(super) comparing: ComparisonState,
    pub(super) streams: Streams,
    pub(super) pace: super::streams::pace::Pace,
}

/// Strong reads, by stage. There are three stages at the leader, and three at a follower.
#[derive(Debug, Default)]
pub(crate) struct Reads {
    /// Reads that wait for the next ReadIndex round.
    pub waiting: Vec<u64>,
    /// Reads that wait for a majority to confirm a ReadIndex round: start time and requests, by the round's number.
    pub asked: BTreeMap<u64, (u64, Vec<u64>)>,
    /// Time at which a late round was last repeated.
    pub repeated_ms: u64,
    /// Duration of the last confirmed round.
    pub last_round_ms: u64,
    /// Reads at a follower that wait for the next ReadIndex request to the leader.
    pub for_read_index: Vec<u64>,
    /// Reads that wait for the leader's answer to a ReadIndex request: send time and reads, by the request's number.
    pub read_index: BTreeMap<u64, (u64, Vec<u64>)>,
    /// Number of the last ReadIndex request.
    pub last_read_index: u64,
    /// Confirmed reads that wait for the state to reach an index.
    pub confirmed: VecDeque<ConfirmedReads>,
}

/// Reads whose leader is confirmed.
#[derive(Debug)]
pub(crate) struct ConfirmedReads {
    /// Index that the state must have applied.
    pub index: u64,
    /// The term that was confirmed.
    pub term: u64,
    /// Start of the round.
    pub asked_ms: u64,
    /// The waiting requests.
    pub ids: Vec<u64>,
    /// Confirmation of the leader.
    pub backing: ReadEvidence,
}

/// Evidence that the state that serves a read includes every acknowledged write.
#[derive(Clone, Copy, Debug)]
pub(crate) enum ReadEvidence {
    /// A majority confirmed this leader.
    Majority(Acks),
    /// This leader had a lease.
    Lease(ReadLease),
    /// A majority confirmed the leader that this follower had asked.
    ReadIndex {
        /// Time of the answer.
        answered_ms: u64,
        /// The confirmations that the leader reported.
        acks: Acks,
    },
}

impl Reads {
    /// Number of requests in all stages, including those that were answered meanwhile.
    pub(crate) fn len(&self) -> usize {
        let asked: usize = self.asked.values().map(|(_, ids)| ids.len()).sum();
        let questions: usize = self.read_index.values().map(|(_, ids)| ids.len()).sum();
        let confirmed: usize = self.confirmed.iter().map(|confirmed| confirmed.ids.len()).sum();
        self.waiting.len() + asked + self.for_read_index.len() + questions + confirmed
    }

    /// Whether no stage has a request or a round.
    fn is_empty(&self) -> bool {
        self.waiting.is_empty()
            && self.asked.is_empty()
            && self.for_read_index.is_empty()
            && self.read_index.is_empty()
            && self.confirmed.is_empty()
    }

    /// Forgets the requests that no longer wait. The stages would otherwise grow for as long as
    /// nothing is confirmed or applied.
    pub(crate) fn keep(&mut self, waits: impl Fn(u64) -> bool) {
        self.waiting.retain(|id| waits(*id));
        self.for_read_index.retain(|id| waits(*id));
        let rounds = self.asked.values_mut().chain(self.read_index.values_mut());
        rounds.for_each(|(_, ids)| ids.retain(|id| waits(*id)));
        self.confirmed.iter_mut().for_each(|confirmed| confirmed.ids.retain(|id| waits(*id)));
        self.confirmed.retain(|confirmed| !confirmed.ids.is_empty());
    }
}

/// An installation under way.
#[derive(Debug)]
pub(crate) struct Installation {
    pub position: LogPosition,
    /// Sender of the snapshot, which is notified when it is installed.
    pub from: NodeId,
    pub transfer: u64,
    /// Number of the transfer's last chunk.
    pub last: u64,
    /// Log writes that must wait for the installation.
    pub held: Vec<GroupReady>,
}

impl Group {
    pub(crate) fn new(
        id: GroupId,
        name: String,
        raft: RaftGroup,
        membership: Membership,
        now_ms: u64,
    ) -> Group {
        let recovered_term = raft.term();
        types::planted!(let (applied, last) = (raft.applied_index(), raft.last_index()));
        Group {
            id,
            name,
            raft,
            membership,
            proposing: VecDeque::new(),
            proposed: BTreeMap::new(),
            pending_acks: VecDeque::new(),
            early: EarlyWrites::default(),
            lost: LostOfGroup::default(),
            appended: AppendTimes::default(),
            reads: Reads::default(),
            blocked: BlockedReads::default(),
            programs: Programs::default(),
            clock: ShardClock::new(None, now_ms),
            leases: Leases::default(),
            receiving: None,
            installing: None,
            no_leader_since_ms: Some(now_ms),
            leader_down: false,
            reported_role: None,
            forwards: ForwardsSeen::default(),
            staleness: Staleness::default(),
            frontier: SessionToken::default(),
            is_frontier_partial: false,
            audit: FrontierAudit::default(),
            passed_on: 0,
            recovered_term,
            #[cfg(feature = "planted")]
            recovered_next: (0 < applied && applied < last).then_some(applied + 1),
            once_stamped: None,
            marked: None,
            settled_at_ms: 0,
            wants_checkpoint: false,
            retention: HistoryRetention::default(),
            counts: KeyCounts::default(),
            comparing: ComparisonState::default(),
            streams: Streams::default(),
            pace: Default::default(),
        }
    }

    /// Advances the group's timers, and requests a check of its history and its streams.
    pub(super) fn tick(&mut self, context: &EngineContext<'_>) -> Result<(), StoreError> {
        self.raft.tick(context.now.mono_ms);
        self.follow_catch_up(context);
        self.move_members(context);
        self.pace.tick(context);
        self.retention.request_check();
        self.streams.request_check();
        self.programs.cleanup.request_check();
        self.programs.waiters.tick();
        self.counts.catch_up(context.store, self.id)?;
        let stale = self.receiving.as_ref().is_some_and(|receiving| receiving.is_stale(context.now.mono_ms));
        // A snapshot that the engine accepted is installed in the next poll, however late that poll comes.
        if stale && !self.raft.is_installing() {
            self.abandon_snapshot()?;
        }
        Ok(())
    }

    /// Whether the group needs no turn until it gets a request, a message, a report of the disk or a tick. Timers, such
    /// as those of leases, need only the ticks. Proposed commands and blocked reads wait for an entry, and so for a
    /// message or the disk. Other requests may wait for the clock or for memory.
    ///
    /// A group without a leader is never idle, because the timers of guarantees G-PROMPT and G-DEGRADE run then.
    pub(super) fn is_idle(&self) -> bool {
        let has_requests =
            !(self.proposing.is_empty() && self.pending_acks.is_empty() && self.reads.is_empty())
                || self.programs.queued() > 0;
        let has_own_work = self.raft.has_output()
            || self.wants_checkpoint
            || self.receiving.is_some()
            || self.installing.is_some()
            || self.comparing.is_replaced()
            || self.leases.has_work()
            || self.retention.has_work()
            || self.streams.has_work();
        !has_requests && !has_own_work && self.no_leader_since_ms.is_none() && !self.has_new_role()
    }

    /// Whether commands wait to enter the log.
    pub fn has_commands_waiting(&self) -> bool {
        !self.proposing.is_empty()
    }

    /// Keeps a changed frontier within the limit of a session token, and schedules its audit.
    pub(super) fn shorten_frontier(&mut self, directory: &Directory) {
        self.is_frontier_partial |= directory.shorten(&mut self.frontier);
        self.audit.is_due = true;
    }

    /// Adds to the facts of an answer that it comes from this replica's state at an index. Facts of the cluster are
    /// always read strongly, so the meta group adds nothing.
    pub(super) fn facts_at(&self, index: u64, facts: ReceiptFacts) -> ReceiptFacts {
        if self.id == GroupId::META {
            return facts;
        }
        let mut seen = self.frontier.clone();
        seen.join(&self.audit.doubted);
        seen.see(self.id, index);
        ReceiptFacts { shard: Some(self.id), seen, ..facts }
    }

    /// The engine's view of the group, for status and checks.
    pub(crate) fn raft(&self) -> &RaftGroup {
        &self.raft
    }

    /// Log index at which this replica was found to differ from the others. While there is one, nothing is read from
    /// it.
    pub(crate) fn differs(&self) -> Option<u64> {
        self.comparing.differs()
    }

    pub(crate) fn id(&self) -> GroupId {
        self.id
    }

    /// Name of the group's keyspace.
    pub(crate) fn name(&self) -> &str {
        &self.name
    }

    /// Milliseconds for which a replica that holds everything up to `matched` has lacked the next entry, if this node
    /// leads.
    pub(crate) fn lag_ms(&self, matched: u64, now: Now) -> u64 {
        self.appended.lag_ms(matched, self.raft.last_index(), now.mono_ms)
    }

    /// Upper bound of the age of this replica's state at an index.
    pub(crate) fn staleness_ms(&self, applied: u64, now: Now) -> Option<u64> {
        self.staleness.staleness_ms(applied, now.mono_ms)
    }

    /// Whether a snapshot is to replace this replica's state.
    pub(crate) fn is_replaced(&self) -> bool {
        self.comparing.is_replaced()
    }

    /// Highest index of the leader's state that this node's clients have seen; 0 without a leader. This replica may be
    /// behind it.
    pub(crate) fn known_index(&self) -> u64 {
        if self.no_leader_since_ms.is_none() { self.passed_on } else { 0 }
    }

    /// Commands that wait to enter the log.
    pub(crate) fn commands_waiting(&self) -> usize {
        self.proposing.len()
    }

    /// Gives up the snapshot being received, if any, and its file.
    ///
    /// # Errors
    /// When the disk fails.
    pub(crate) fn abandon_snapshot(&mut self) -> Result<(), StoreError> {
        self.receiving.take().map_or(Ok(()), |receiving| receiving.staging.discard())
    }

    /// Removes and returns every request that has left no trace in the log, and so can be retried elsewhere.
    pub(crate) fn take_unstarted(&mut self) -> Vec<u64> {
        let mut ids: Vec<u64> = self.proposing.drain(..).collect();
        ids.append(&mut self.reads.waiting);
        ids.append(&mut self.reads.for_read_index);
        let asked = std::mem::take(&mut self.reads.asked).into_values();
        let asked = asked.chain(std::mem::take(&mut self.reads.read_index).into_values());
        ids.extend(asked.flat_map(|(_, ids)| ids));
        ids.extend(self.blocked.drain());
        ids.extend(self.programs.take_unstarted());
        ids
    }
}
