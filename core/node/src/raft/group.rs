//! One Raft group on this node, with the requests that depend on it.

use keyspace::KeyCounts;
use raft_group::RaftGroup;
use storage::{ReadRows, Store, StoreError};
use types::{GroupId, LogPosition, NodeId, Now, Problem, Role, SessionToken};
use wire::message::{Forward, RaftMessage};

use super::{
    RaftGroups, compare::ComparisonState, cuts::DecisionPauses, early_acks::EarlyWrites, freeze::Freeze,
    history_retention::HistoryRetention, holds::Holds, idempotency::IdempotencyTimers, lag::AppendTimes,
    large_entries::Backlog, leases::Leases, logged_positions::LoggedPositions, lost_writes::LostOfGroup,
    members::Membership, pending_acks::PendingAcks, positions::Frontier, preferred::Preference,
    programs::ForwardedPrograms, programs::Programs, propose::Proposals, roles::LeaderState,
    shard_clock::ShardClock, sleep::Sleep, snapshots::SnapshotReceiver, staleness::Staleness,
    standby::DependentPause, streams::Streams, streams::pace::Pace, strong_reads::StrongReads,
    time_marks::LastMark,
};
use crate::{engine::EngineContext, problems, request::forwards_seen::ReplicaForwards};

/// A group and the requests that wait on it.
///
/// Plain data is private to this file. Each other field is a part, whose own data is private to the module that defines
/// it. The folder can name the parts, so that a turn can borrow several at once.
#[derive(Debug)]
pub(crate) struct Group {
    id: GroupId,
    name: String,
    /// The connection to the leader was lost, and no leader was heard since. That node may have restarted, and know
    /// nothing of earlier requests.
    leader_down: bool,
    /// Highest index in the leader's answers that this node has relayed. This replica may not have applied it yet.
    passed_on: u64,
    /// The term that recovery found. This node does not remember what it did as a leader up to that term.
    recovered_term: u64,
    wants_checkpoint: bool,

    pub(super) raft: RaftGroup,
    pub(super) membership: Membership,
    pub(super) leadership: LeaderState,
    pub(super) preference: Preference,
    pub(super) sleep: Sleep,
    pub(super) logged: LoggedPositions,
    pub(super) proposals: Proposals,
    pub(super) decision_pauses: DecisionPauses,
    pub(super) dependent_pause: DependentPause,
    pub(super) backlog: Backlog,
    pub(super) holds: Holds,
    pub(super) freeze: Freeze,
    pub(super) pending_acks: PendingAcks,
    pub(super) early: EarlyWrites,
    pub(super) lost: LostOfGroup,
    pub(super) appended: AppendTimes,
    pub(super) reads: StrongReads,
    pub(super) programs: Programs,
    pub(super) forwarded_programs: ForwardedPrograms,
    pub(super) forwards: ReplicaForwards,
    pub(super) clock: ShardClock,
    pub(super) last_mark: LastMark,
    pub(super) leases: Leases,
    pub(super) snapshot: SnapshotReceiver,
    pub(super) staleness: Staleness,
    pub(super) frontier: Frontier,
    pub(super) retention: HistoryRetention,
    pub(super) idempotency: IdempotencyTimers,
    pub(super) counts: KeyCounts,
    pub(super) comparing: ComparisonState,
    pub(super) streams: Streams,
    pub(super) pace: Pace,
    /// The entry after the checkpoint that recovery found, if it was in the log then.
    #[cfg(feature = "planted")]
    pub(super) recovered_next: Option<u64>,
}

impl Group {
    pub(crate) fn new(
        id: GroupId,
        name: String,
        raft: RaftGroup,
        membership: Membership,
        now_ms: u64,
    ) -> Group {
        types::planted!(let (applied, last) = (raft.applied_index(), raft.last_index()));
        Group {
            id,
            name,
            leader_down: false,
            forwards: ReplicaForwards::default(),
            forwarded_programs: ForwardedPrograms::after(raft.applied_index()),
            passed_on: 0,
            recovered_term: raft.term(),
            wants_checkpoint: false,
            backlog: Backlog::new(raft.commit_index()),
            raft,
            membership,
            leadership: LeaderState::new(now_ms),
            preference: Preference::default(),
            sleep: Sleep::default(),
            logged: LoggedPositions::default(),
            proposals: Proposals::default(),
            decision_pauses: DecisionPauses::default(),
            dependent_pause: DependentPause::default(),
            pending_acks: PendingAcks::default(),
            holds: Holds::default(),
            freeze: Freeze::default(),
            early: EarlyWrites::default(),
            lost: LostOfGroup::default(),
            appended: AppendTimes::default(),
            reads: StrongReads::default(),
            programs: Programs::default(),
            clock: ShardClock::new(None, now_ms),
            last_mark: LastMark::default(),
            leases: Leases::default(),
            snapshot: SnapshotReceiver::default(),
            staleness: Staleness::default(),
            frontier: Frontier::default(),
            retention: HistoryRetention::default(),
            idempotency: IdempotencyTimers::default(),
            counts: KeyCounts::default(),
            comparing: ComparisonState::default(),
            streams: Streams::default(),
            pace: Pace::default(),
            #[cfg(feature = "planted")]
            recovered_next: (0 < applied && applied < last).then_some(applied + 1),
        }
    }

    /// Checks that the parts agree with the consensus engine and the store at the end of a turn. The check reads only
    /// the ends of queues, so its time does not grow with the load.
    pub(super) fn check_invariants(&self, store: &Store) {
        let raft = &self.raft;
        // A deposed leader keeps its requests until the change of its role is followed.
        let may_lead = raft.role() == Role::Leader || self.has_new_role();
        assert!(self.has_new_role() || self.leadership.has_leader() == raft.leader().is_some());
        self.proposals.check_invariants(raft, may_lead);
        self.pending_acks.check_invariants(raft.commit_index());
        self.reads.check_invariants(may_lead);
        self.snapshot.check_invariants(raft);
        // The store and the engine adopt a snapshot at different moments.
        if !raft.is_installing() {
            assert_eq!(store.state(self.id).applied_index, raft.applied_index(), "group {}", self.id);
            self.membership.check_invariants(raft.members());
        }
    }

    /// Advances the group's timers, and requests a check of its history and its streams.
    pub(super) fn tick(&mut self, context: &EngineContext<'_>) -> Result<(), StoreError> {
        self.tick_consensus(context);
        self.follow_catch_up(context);
        self.move_members(context);
        self.pace.tick(context);
        self.holds.tick(context);
        self.retention.request_check();
        self.streams.request_check();
        self.programs.cleanup.request_check();
        self.programs.waiters.tick();
        self.counts.catch_up(context.store, self.id)?;
        self.tick_snapshot(context)
    }

    /// Whether the group needs no turn until it gets a request, a message, a report of the disk or a tick. Timers, such
    /// as those of leases, need only the ticks. Proposed commands and blocked reads wait for an entry, and so for a
    /// message or the disk. Other requests may wait for the clock or for memory.
    ///
    /// A group without a leader is never idle, because the timers of guarantees G-PROMPT and G-DEGRADE run then.
    pub(super) fn is_idle(&self) -> bool {
        let queued = self.proposals.queued() + self.programs.queued();
        let has_requests = queued > 0 || !self.pending_acks.is_empty() || !self.reads.is_idle();
        let has_own_work = self.raft.has_output()
            || self.wants_checkpoint
            || !self.snapshot.is_idle()
            || self.comparing.is_replaced()
            || self.leases.has_work()
            || self.freeze.is_closed()
            || self.retention.has_work()
            || self.streams.has_work();
        !has_requests && !has_own_work && self.leadership.has_leader() && !self.has_new_role()
    }

    /// Whether a lane can run the group. Other parts of the node read the meta group, and a snapshot or a repair of
    /// blocks needs the whole store. While the leader is down, requests wait in the node, and a lane's newer requests
    /// must not overtake them when the leader returns.
    pub(crate) fn may_be_lent(&self) -> bool {
        self.id != GroupId::META
            && self.snapshot.is_idle()
            && !self.streams.is_repairing()
            && (!self.leader_down || self.raft.role() == Role::Leader)
    }

    /// Handles an append or a heartbeat, before the consensus engine does.
    pub(super) fn on_leader_heard(&mut self, now: Now, message: &RaftMessage) {
        self.lost.heard(now);
        self.clock.note_leader(message.term, now.mono_ms);
        self.leader_down = false;
        if message.term >= self.raft.term() {
            self.membership.catch_up.heard(message.kind(), message.commit, now.mono_ms);
        }
    }

    /// Handles a heartbeat of the leader's node that stands for a heartbeat of the group.
    pub(super) fn on_leader_reachable(&mut self) {
        self.leader_down = false;
        self.raft.report_leader_reachable();
    }

    /// Handles the loss of the connection to a peer.
    pub(super) fn on_peer_down(&mut self, peer: NodeId) {
        self.raft.report_unreachable(peer);
        self.programs.waiters.remove_node(peer);
        self.leader_down |= self.raft.leader() == Some(peer);
    }

    /// Whether a request can be sent to the group's leader now.
    pub(super) fn reaches_leader(&self, context: &EngineContext<'_>, leader: NodeId) -> bool {
        !self.leader_down && context.peers.seems_there(context.now, leader)
    }

    /// Requests a checkpoint. The group stays active until the checkpoint begins.
    pub(super) fn request_checkpoint(&mut self) {
        self.wants_checkpoint = true;
    }

    /// The greatest [real position](super::positions) up to `index`, which this node first saw at `since_ms`. `None`
    /// until a proof decides.
    pub(crate) fn real_position(&self, index: u64, since_ms: u64) -> Option<u64> {
        if index <= self.raft.last_index().max(self.passed_on) {
            return Some(index);
        }
        self.staleness.real_position(index, since_ms)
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
        if self.leadership.has_leader() { self.passed_on } else { 0 }
    }

    /// Commands that wait to enter the log.
    pub(crate) fn commands_waiting(&self) -> usize {
        self.proposals.queued()
    }

    /// Removes and returns every request that has left no trace in the log, and so can be retried elsewhere.
    pub(crate) fn take_unstarted(&mut self) -> Vec<u64> {
        let ids = self
            .holds
            .take_unstarted()
            .chain(self.proposals.take_queued())
            .chain(self.reads.take_unconfirmed());
        ids.chain(self.programs.take_unstarted(self.raft.last_index())).collect()
    }
}

impl RaftGroups {
    /// Whether to take a request that a peer forwarded. `None`: it is a copy, which must be dropped without an answer.
    pub fn admit_forward(
        &mut self,
        node: NodeId,
        group: GroupId,
        from: NodeId,
        forward: &Forward,
        is_command: bool,
        is_placed: bool,
    ) -> Option<Result<(), Problem>> {
        let group = self.groups.get_mut(group).expect("the caller found it");
        if !group.forwards.seen.first_time(from, forward.boot, forward.id) {
            types::mark!("forward_repeated");
            return None;
        }
        if forward.is_for_replica || group.raft.role() == Role::Leader && group.raft.term() == forward.term {
            return Some(Ok(()));
        }
        Some(Err(if is_command && forward.term <= group.recovered_term {
            // A duplicate of the request may have arrived before this node's restart, and be in the log.
            problems::leader_restarted(node)
        } else if is_command && is_placed && !group.forwards.covers(forward.term) {
            problems::replica_left(node)
        } else {
            problems::not_leader(group.raft.leader())
        }))
    }

    /// Follows the switch of a reshard. Returns whether the group runs here.
    pub fn rename(&mut self, id: GroupId, name: &str) -> bool {
        let Some(group) = self.groups.get_mut(id) else { return false };
        name.clone_into(&mut group.name);
        group.freeze.reveal();
        true
    }

    /// Takes the forwards that a replica has seen, since the replica is about to stop.
    pub fn take_forwards(&mut self, group: GroupId) -> Option<ReplicaForwards> {
        self.groups.get_mut(group).map(|group| std::mem::take(&mut group.forwards))
    }

    /// Learns from a leader's answer to a forwarded request, which was served from this state. If the request was a
    /// strong read sent at `read_sent_ms`, the answer proves this replica's age.
    pub fn learn(&mut self, rows: &Store, group: GroupId, read_sent_ms: Option<u64>, state: &SessionToken) {
        let Some(group) = self.groups.get_mut(group) else {
            if let Some((proofs, sent_ms)) =
                self.remote_ends.get_mut(&group).zip(read_sent_ms).filter(|_| state.seen(group) > 0)
            {
                proofs.prove(state.seen(group), sent_ms, u64::MAX);
            }
            return;
        };
        let index = state.seen(group.id);
        if let Some(sent_ms) = read_sent_ms.filter(|_| index > 0) {
            let applied = rows.state(group.id).applied_index;
            group.staleness.prove(index, sent_ms, applied);
        }
        group.passed_on = group.passed_on.max(index);
    }

    /// Requests a checkpoint, which covers the states of all groups.
    pub fn request_checkpoint(&mut self) {
        self.groups.get_mut(GroupId::META).expect("the meta group always runs").wants_checkpoint = true;
    }

    /// Whether a checkpoint was asked for since the last one began.
    pub fn wants_checkpoint(&self) -> bool {
        self.groups.active().any(|group| group.wants_checkpoint)
    }

    /// Whether a group that this node leads has asked for a checkpoint since the last one began.
    pub fn leader_wants_checkpoint(&self) -> bool {
        self.groups.active().any(|group| group.wants_checkpoint && group.raft.role() == Role::Leader)
    }

    /// A checkpoint begins.
    pub fn checkpoint_begins(&mut self) {
        self.applied_bytes = 0;
        self.groups.values_mut().for_each(|group| group.wants_checkpoint = false);
    }

    /// A checkpoint was not written, so it is still needed.
    pub fn checkpoint_failed(&mut self) {
        self.groups.values_mut().for_each(|group| group.wants_checkpoint = true);
    }

    /// Entry bytes that were applied since the last checkpoint began.
    pub fn bytes(&self) -> u64 {
        self.applied_bytes
    }

    /// Handles a completed checkpoint: followers can be sent the newer snapshot, and cached entries before it are
    /// freed. `bytes_max` bounds the entries that each group keeps in memory. The second limit applies while a follower
    /// lags.
    pub fn checkpointed(&mut self, store: &Store, (bytes_max, lagging_bytes_max): (u64, u64)) {
        for group in self.groups.values_mut() {
            let state = store.checkpointed(group.id());
            // A snapshot being installed is in the checkpoint before the engine counts it as applied.
            if state.applied_index > 0 && state.applied_index <= group.raft.applied_index() {
                let position = LogPosition { index: state.applied_index, term: state.applied_term };
                group.membership.checkpointed(position.index);
                group.raft.snapshot_available(position, group.membership.at(position.index));
                self.catch_ups.compact(group, bytes_max, lagging_bytes_max);
                group.forwarded_programs.compact(&group.raft);
            }
        }
    }
}
