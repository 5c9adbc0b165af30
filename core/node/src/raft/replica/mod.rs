//! This node's replica of one Raft group: the consensus engine, its role and members, and the facts about its state.
//!
//! The replica knows no request and no [part](super::parts). A decision that depends on a part, such as that to sleep,
//! gets the part's fact as an argument.

pub(super) mod blocks;
pub(super) mod byte_budget;
pub mod compare;
mod lag;
mod logged_positions;
pub(super) mod members;
mod positions;
mod preferred;
mod roles;
pub(super) mod shard_clock;
pub(super) mod sleep;
pub mod slow_log;
pub(super) mod snapshots;
pub(crate) mod staleness;
mod successor;
mod time_marks;

use raft_group::{GroupConfig, RaftGroup, RecoveredLog};
use storage::{ReadRows, Store, wal::RecoveredGroup};
use types::{
    Entry, GroupId, HardState, LogPosition, NodeId, Now, Role, limits::VOTE_REFUSAL_MS,
    members::is_members_entry,
};
use wire::{
    PeerBody,
    message::{RaftKind, RaftMessage},
};

use self::{
    compare::ComparisonState, lag::AppendTimes, logged_positions::LoggedPositions, members::Membership,
    positions::Frontier, preferred::Preference, roles::LeaderState, shard_clock::ShardClock, sleep::Sleep,
    snapshots::install::SnapshotReceiver, staleness::Staleness, time_marks::LastMark,
};
use crate::{api::Fatal, engine::EngineContext};

/// Command bytes proposed per group and poll: bounds a batch, and so the time until the next poll.
pub(crate) const PROPOSE_BYTES_MAX: usize = 2 * 1024 * 1024;

/// One group's replica on this node. The higher floors can name the first fields, whose own data is private.
#[derive(Debug)]
pub(crate) struct LocalReplica {
    pub(super) raft: RaftGroup,
    pub(super) clock: ShardClock,
    pub(super) last_mark: LastMark,
    pub(super) frontier: Frontier,
    pub(super) staleness: Staleness,
    pub(super) snapshot: SnapshotReceiver,
    pub(super) comparing: ComparisonState,
    /// The entry after the checkpoint that recovery found, if it was in the log then.
    #[cfg(feature = "planted")]
    pub(super) recovered_next: Option<u64>,

    id: GroupId,
    name: String,
    /// The connection to the leader was lost, and no leader was heard since. That node may have restarted, and know
    /// nothing of earlier requests.
    leader_down: bool,
    /// Time at which this node last heard of another leader, by its wall clock; 0 if it has not since it started.
    leader_heard_wall_ms: u64,
    /// Highest index in the leader's answers that this node has relayed. This replica may not have applied it yet.
    passed_on: u64,
    /// The term that recovery found. This node does not remember what it did as a leader up to that term.
    recovered_term: u64,
    wants_checkpoint: bool,
    membership: Membership,
    leadership: LeaderState,
    preference: Preference,
    sleep: Sleep,
    appended: AppendTimes,
    logged: LoggedPositions,
}

impl LocalReplica {
    /// Starts a replica from its checkpoint and its recovered log.
    pub fn recover(
        context: &EngineContext<'_>,
        name: String,
        id: GroupId,
        log: Option<RecoveredGroup>,
    ) -> Result<LocalReplica, Fatal> {
        let state = context.store.checkpointed(id);
        let applied = LogPosition { index: state.applied_index, term: state.applied_term };
        let recovered = match log {
            Some(log) => {
                RecoveredLog { hard_state: log.hard_state, start: log.start, entries: log.entries, applied }
            }
            None => RecoveredLog {
                hard_state: HardState { term: context.directory.first_term(&name), ..HardState::default() },
                start: LogPosition::default(),
                entries: Vec::new(),
                applied,
            },
        };
        let seed = context.config.seed;
        types::planted!(let seed = super::planted::seed(context.config, seed));
        let members = members::stored(context, id)?;
        let placed = context.directory.placement(id).and_then(|placement| placement.on(context.config.node));
        let own = placed.map_or(context.config.own(), |replica| replica.member);
        let config = GroupConfig {
            group: id,
            node: context.config.node,
            replica: own.id,
            members: members.clone(),
            election_ticks: context.config.timing.election_ticks as usize,
            heartbeat_ticks: context.config.timing.heartbeat_ticks as usize,
            unapplied_bytes_max: context.config.limits.unapplied_bytes_max,
            vote_refusal_ms: VOTE_REFUSAL_MS,
            seed,
            #[cfg(feature = "planted")]
            planted: context.config.planted,
        };
        let mut raft = RaftGroup::new(context.now.mono_ms, config, recovered)
            .map_err(|error| Fatal::Recover { group: id, reason: error.to_string() })?;
        if applied.index > 0 {
            raft.snapshot_available(applied, &members);
        }
        let membership = Membership::new(members, own);
        Ok(LocalReplica::new(id, name, raft, membership, context.now.mono_ms))
    }

    fn new(id: GroupId, name: String, raft: RaftGroup, membership: Membership, now_ms: u64) -> LocalReplica {
        types::planted!(let (applied, last) = (raft.applied_index(), raft.last_index()));
        LocalReplica {
            recovered_term: raft.term(),
            raft,
            clock: ShardClock::new(None, now_ms),
            last_mark: LastMark::default(),
            frontier: Frontier::default(),
            staleness: Staleness::default(),
            snapshot: SnapshotReceiver::default(),
            comparing: ComparisonState::default(),
            #[cfg(feature = "planted")]
            recovered_next: (0 < applied && applied < last).then_some(applied + 1),
            id,
            name,
            leader_down: false,
            leader_heard_wall_ms: 0,
            passed_on: 0,
            wants_checkpoint: false,
            membership,
            leadership: LeaderState::new(now_ms),
            preference: Preference::default(),
            sleep: Sleep::default(),
            appended: AppendTimes::default(),
            logged: LoggedPositions::default(),
        }
    }

    /// Checks that the replica agrees with the consensus engine and the store at the end of a turn.
    pub fn check_invariants(&self, store: &Store) {
        let raft = &self.raft;
        assert!(self.has_new_role() || self.leadership.has_leader() == raft.leader().is_some());
        self.snapshot.check_invariants(raft);
        // The store and the engine adopt a snapshot at different moments.
        if !raft.is_installing() {
            assert_eq!(store.state(self.id).applied_index, raft.applied_index(), "group {}", self.id);
            self.membership.check_invariants(raft.members());
        }
    }

    /// Whether the replica needs a turn for its own sake. It always does without a leader, because the timers of
    /// guarantees G-PROMPT and G-DEGRADE run then.
    pub fn has_work(&self) -> bool {
        self.raft.has_output()
            || self.wants_checkpoint
            || !self.snapshot.is_idle()
            || self.comparing.is_replaced()
            || !self.leadership.has_leader()
            || self.has_new_role()
    }

    /// Whether this follower has lost the connection to its leader, and heard no leader since.
    pub fn is_leader_down(&self) -> bool {
        self.leader_down && self.raft.role() != Role::Leader
    }

    /// Handles a peer's message, before the consensus engine does.
    pub fn note_message(&mut self, context: &EngineContext<'_>, from: NodeId, message: &RaftMessage) {
        self.follow_sleep(context, from, message);
        if message.is_manual && message.term >= self.raft.term() {
            self.preference.choose(context.config.node, message.term.saturating_add(1));
        }
        if matches!(message.kind(), RaftKind::Append | RaftKind::Heartbeat) {
            self.on_leader_heard(context.now, message);
        }
    }

    /// Sends a message of the consensus engine, with the flags that the engine does not know.
    pub fn send(&self, context: &mut EngineContext<'_>, to: NodeId, mut message: RaftMessage) {
        message.is_idle = self.signals_sleep(context, message.kind());
        message.is_manual =
            message.kind() == RaftKind::TimeoutNow && self.preference.is_chosen(to, message.term + 1);
        if !context.keeps_back((self.id, &self.raft), to, &message) {
            context.send(self.id, to, PeerBody::Raft(message));
        }
    }

    /// Handles an append or a heartbeat, before the consensus engine does.
    fn on_leader_heard(&mut self, now: Now, message: &RaftMessage) {
        self.leader_heard_wall_ms = now.wall_ms;
        self.clock.note_leader(message.term, now.mono_ms);
        self.leader_down = false;
        if message.term >= self.raft.term() {
            self.membership.catch_up.heard(message.kind(), message.commit, now.mono_ms);
        }
    }

    /// Handles a heartbeat of the leader's node that stands for a heartbeat of the group.
    fn on_leader_reachable(&mut self) {
        self.leader_down = false;
        self.raft.report_leader_reachable();
    }

    /// Handles the loss of the connection to a peer.
    pub fn on_peer_down(&mut self, peer: NodeId) {
        self.raft.report_unreachable(peer);

        self.leader_down |= self.raft.leader() == Some(peer);
    }

    /// Whether a request can be sent to the group's leader now.
    pub fn reaches_leader(&self, context: &EngineContext<'_>, leader: NodeId) -> bool {
        !self.leader_down && context.peers.seems_there(context.now, leader)
    }

    /// Requests a checkpoint. The group stays active until the checkpoint begins.
    pub fn request_checkpoint(&mut self) {
        self.wants_checkpoint = true;
    }

    /// Follows an entry that has just changed the state. `leads`: this node leads in the entry's term.
    pub fn follow_entry(
        &mut self,
        context: &mut EngineContext<'_>,
        entry: &Entry,
        leads: bool,
    ) -> Result<(), Fatal> {
        self.clock.applied(entry, leads, context.now.mono_ms);
        if is_members_entry(&entry.data) {
            self.apply_members(context, entry)?;
        }
        if let Some(seen) = keyspace::entry::seen(&entry.data) {
            self.frontier.join(&seen, context.directory);
        }
        Ok(())
    }

    /// Records whether the next checkpoint is still needed.
    pub fn set_wants_checkpoint(&mut self, is_wanted: bool) {
        self.wants_checkpoint = is_wanted;
    }

    pub fn wants_checkpoint(&self) -> bool {
        self.wants_checkpoint
    }

    /// Offers a completed checkpoint to followers as a snapshot. Returns whether it covers an applied entry.
    pub fn checkpointed(&mut self, store: &Store) -> bool {
        let state = store.checkpointed(self.id);
        // A snapshot being installed is in the checkpoint before the engine counts it as applied.
        let is_applied = state.applied_index > 0 && state.applied_index <= self.raft.applied_index();
        if is_applied {
            let position = LogPosition { index: state.applied_index, term: state.applied_term };
            self.membership.checkpointed(position.index);
            self.raft.snapshot_available(position, self.membership.at(position.index));
        }
        is_applied
    }

    /// Learns from a leader's answer that this node relays, which was served from the state at `index`. If the request
    /// was a strong read sent at `read_sent_ms`, the answer proves this replica's age.
    pub fn learn(&mut self, store: &Store, index: u64, read_sent_ms: Option<u64>) {
        if let Some(sent_ms) = read_sent_ms.filter(|_| index > 0) {
            self.staleness.prove(index, sent_ms, store.state(self.id).applied_index);
        }
        self.passed_on = self.passed_on.max(index);
    }

    /// Records the end of a leader's log, from which the lag of its followers is measured.
    pub fn note_log_end(&mut self, now: Now) {
        self.appended.note(self.raft.role(), self.raft.last_index(), now.mono_ms);
    }

    /// Follows the switch of a reshard.
    pub fn rename(&mut self, name: &str) {
        name.clone_into(&mut self.name);
    }

    /// Whether this node may have led in a term before its restart, and so has forgotten that term's requests.
    pub fn has_restarted_since(&self, term: u64) -> bool {
        term <= self.recovered_term
    }

    /// The wall time at which this node last heard of another leader; 0 if it has not since it started.
    pub fn leader_heard_wall_ms(&self) -> u64 {
        self.leader_heard_wall_ms
    }

    /// The greatest [real position](positions) up to `index`, which this node first saw at `since_ms`. `None`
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

    /// The group's part of its keyspace's quota.
    pub fn quota_bytes(&self, context: &EngineContext<'_>) -> Option<u64> {
        let contract = context.directory.get(&self.name)?.contract;
        types::planted!(let contract = super::planted::contract(context, contract, self.raft.term()));
        Some(contract.quota_bytes? / u64::from(contract.shards))
    }
}

/// The error that stops the node when an entry cannot be applied.
pub(crate) fn fatal(group: GroupId, index: u64, error: keyspace::ApplyError) -> Fatal {
    match error {
        keyspace::ApplyError::Store(error) => Fatal::Store(error),
        other => Fatal::Entry { group, index, reason: other.to_string() },
    }
}
