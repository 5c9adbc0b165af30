//! The group's inputs: ticks, messages, reads and completed writes. Proposals are in the `propose` module, and
//! outputs in the `ready` module.

use std::collections::{BTreeMap, VecDeque};

use raft::eraftpb::{self, MessageType};
use raft::{Config, INVALID_ID, RawNode, ReadOnlyOption, SnapshotStatus, StateRole};
use types::{Entry, GroupId, HardState, LogPosition, Members, NodeId, Replica, ReplicaId};
use wire::message::{RaftKind, RaftMessage, WireEntry};

use crate::cache::{LogCache, entry_bytes};
use crate::check::{Receiver, StepError, Verdict};
use crate::config::{GroupConfig, RecoverError, RecoveredLog};
use crate::convert::{announced_members, to_engine};
use crate::read_lease::{LeasedRead, ReadLease};
use crate::succession::{self, Succession};
use crate::timeout::ElectionTimeout;

/// Size of the entries in one append message: large enough for throughput, small enough to let other messages
/// through.
const APPEND_BYTES_MAX: u64 = 1024 * 1024;
/// Most append messages in flight to one follower.
pub(crate) const APPENDS_IN_FLIGHT_MAX: usize = 256;
/// Ticks without a write after which the commit index is written by itself: half a second by default.
pub(crate) const COMMIT_WRITTEN_AFTER_TICKS: usize = 25;
/// Most vote requests that are kept, one for each node.
const EARLY_VOTES_MAX: usize = 256;
/// Most read indexes that wait for a quorum. Each serves any number of reads, so few are needed.
pub const READS_WAITING_MAX: usize = 1_024;

/// Reasons why no read index was requested. Nothing changed, so a retry is safe.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ReadError {
    /// This node does not lead. Send the read to the leader.
    #[error("this node does not lead the group")]
    NotLeader {
        /// The leader, if known.
        leader: Option<NodeId>,
    },
    /// The leader has not committed an entry of its term yet (thesis 6.4), or
    /// [`READS_WAITING_MAX`] read indexes wait for a quorum. Retry after the next event.
    #[error("the leader cannot confirm reads yet")]
    NotReady,
}

/// One Raft group on one node. Call [`RaftGroup::poll`] after one or several other calls.
///
/// # Panics
///
/// Every method panics if the engine or this wrapper finds its own state inconsistent: the process must stop, and
/// the log on disk stays as it is. Peer messages cannot cause that.
pub struct RaftGroup {
    pub(crate) group: GroupId,
    pub(crate) own: Replica,
    /// The applied members.
    pub(crate) members: Members,
    /// The members of the last announced snapshot. They take effect if that snapshot is installed.
    pub(crate) snapshot_members: Option<Members>,
    /// Recent senders and former members that the applied members lack, oldest first.
    pub(crate) strangers: Vec<Replica>,
    pub(crate) unapplied_bytes_max: u64,
    seed: u64,
    pub(crate) engine: RawNode<LogCache>,
    timeout: ElectionTimeout,
    reads_asked: u64,
    pub(crate) read_lease: ReadLease,
    pub(crate) succession: Succession,
    /// Ticks between the campaigns of two followers that lost their leader.
    turn_ticks: usize,
    /// The last vote request of each peer that came too soon after the start, or after the leader was lost.
    pub(crate) early_votes: BTreeMap<NodeId, RaftMessage>,
    /// A `TimeoutNow` that came before this replica had applied the change that allows its campaign.
    pub(crate) postponed_transfer: Option<(NodeId, RaftMessage)>,
    pub(crate) vote_asked_term: u64,
    /// Whether this replica leaves leadership to others (`aside`).
    pub(crate) aside: bool,
    /// Position at which the log on disk must begin. Set if the first write must empty it.
    pub(crate) reset_first: Option<LogPosition>,
    /// Number of the last write that empties the log, until it is durable.
    pub(crate) reset_outstanding: Option<u64>,
    /// Hard state of the last write.
    pub(crate) written_hard_state: HardState,
    /// Term of the last durable hard state.
    pub(crate) durable_term: u64,
    /// Commit index with which this replica would restart.
    pub(crate) durable_commit: u64,
    /// Number of the engine's last output.
    pub(crate) last_ready: u64,
    /// Ticks in which the commit index was above the one on disk while nothing was being written.
    pub(crate) commit_unwritten_ticks: usize,
    /// Writes that are not durable yet, in order.
    pub(crate) outstanding: VecDeque<PendingWrite>,
    /// Messages whose writes are durable, for the next poll.
    pub(crate) released: Vec<eraftpb::Message>,
    #[cfg(feature = "planted")]
    pub(crate) planted: Option<types::Planted>,
    /// The ID under which a replica with [`types::Planted::ReplicaIdReused`] responds.
    #[cfg(feature = "planted")]
    pub(crate) addressed_as: Option<ReplicaId>,
}

/// A write that is not durable yet, and the messages that wait for it.
pub(crate) struct PendingWrite {
    pub ready: u64,
    /// Number of the engine's last output that needs no later write than this one.
    pub through: u64,
    pub hard_state: HardState,
    pub install: Option<LogPosition>,
    pub messages: Vec<eraftpb::Message>,
}

impl RaftGroup {
    /// Creates the group from a recovered log. The only voter of a group leads immediately, unless its log has a
    /// later change of the members.
    ///
    /// A log that ends before the checkpoint, or contradicts it, is caused by an interrupted installation of a
    /// snapshot. The log then begins at the checkpoint.
    ///
    /// `now_ms`, here and in every call, is the caller's monotonic clock, read after the input of the call arrived.
    pub fn new(now_ms: u64, config: GroupConfig, recovered: RecoveredLog) -> Result<RaftGroup, RecoverError> {
        config.check()?;
        let written_hard_state = recovered.hard_state;
        let newborn = recovered.is_empty();
        let log = recovered.check()?;
        let (durable_term, durable_commit) = (written_hard_state.term, log.hard_state.commit);
        let (applied, reset_first) = (log.applied, log.reset.then_some(log.start));
        let (own, members) = (Replica { node: config.node, id: config.replica }, config.members);
        let engine_config = Config {
            id: own.id.0,
            election_tick: config.election_ticks,
            heartbeat_tick: config.heartbeat_ticks,
            applied: applied.index,
            max_size_per_msg: APPEND_BYTES_MAX,
            max_inflight_msgs: APPENDS_IN_FLIGHT_MAX,
            check_quorum: true,
            pre_vote: true,
            read_only_option: ReadOnlyOption::Safe,
            max_uncommitted_size: config.unapplied_bytes_max.max(APPEND_BYTES_MAX),
            ..Config::default()
        };
        let cache = LogCache::new(members.clone(), log);
        types::planted!(let cache = cache.with(config.planted));
        let is_alone = members.all_voters().eq([own]) && cache.first_pending_change().is_none();
        let logger = slog::Logger::root(slog::Discard, slog::o!());
        let engine = match RawNode::new(&engine_config, cache, &logger) {
            Ok(engine) => engine,
            Err(error) => panic!("the engine refused a checked configuration: {error}"),
        };
        // A sole voter has no one else to vote for.
        let read_lease = ReadLease::new(config.vote_refusal_ms, now_ms, newborn || is_alone);
        types::planted!(let read_lease = read_lease.with(config.planted));
        let mut group = RaftGroup {
            group: config.group,
            own,
            members,
            snapshot_members: None,
            strangers: Vec::new(),
            unapplied_bytes_max: config.unapplied_bytes_max,
            seed: config.seed,
            engine,
            timeout: ElectionTimeout::new(config.seed, config.group, config.node, config.election_ticks),
            reads_asked: 0,
            read_lease,
            succession: Succession::default(),
            turn_ticks: config.heartbeat_ticks,
            early_votes: BTreeMap::new(),
            postponed_transfer: None,
            vote_asked_term: 0,
            aside: false,
            reset_first,
            reset_outstanding: None,
            written_hard_state,
            durable_term,
            durable_commit,
            last_ready: 0,
            commit_unwritten_ticks: 0,
            outstanding: VecDeque::new(),
            released: Vec::new(),
            #[cfg(feature = "planted")]
            planted: config.planted,
            #[cfg(feature = "planted")]
            addressed_as: None,
        };
        group.settle();
        if is_alone {
            if let Err(error) = group.engine.campaign() {
                panic!("the only voter cannot campaign: {error}");
            }
            group.settle();
        }
        Ok(group)
    }

    /// Handles one tick of the caller's clock.
    pub fn tick(&mut self, now_ms: u64) {
        if !self.early_votes.is_empty() && !self.read_lease.refuses_votes(now_ms) {
            for (from, message) in std::mem::take(&mut self.early_votes) {
                types::mark!("early_vote_counted");
                // The message is handled as if it had just arrived. It was valid then; if it is invalid now, it is
                // dropped.
                let _ = self.step(now_ms, from, message);
            }
        }
        if let Some((from, message)) = self.postponed_transfer.take()
            && (self.may_campaign() || self.has_committed_change())
        {
            let _ = self.step(now_ms, from, message);
        }
        let leads = self.engine.raft.state == StateRole::Leader;
        let waits =
            || self.read_lease.refuses_votes(now_ms) || self.leaves_campaign() || !self.may_campaign();
        if self.installing() || (!leads && waits()) {
            if self.installing() {
                types::mark!("no_campaign_while_installing");
            }
            // Time passes without a campaign, for one of these reasons: the node's entries cannot be read, the
            // leader may rely on it for its lease, it leaves leadership to others, or the members allow none.
            self.engine.raft.election_elapsed += 1;
            self.forget_silent_leader();
        } else if self.succession.tick(self.engine.raft.leader_id) {
            types::mark!("campaign_for_lost_leader");
            self.engine.raft.election_elapsed = 0;
            if let Err(error) = self.engine.campaign() {
                panic!("a follower cannot campaign: {error}");
            }
        } else {
            self.engine.tick();
        }
        self.settle();
        let behind = self.outstanding.is_empty() && self.is_commit_unwritten();
        self.commit_unwritten_ticks = if behind { self.commit_unwritten_ticks + 1 } else { 0 };
    }

    /// Handles a peer's message. After an error nothing has changed, and the peer's connection should be closed.
    ///
    /// A [`wire::message::RaftKind::Snapshot`] may be passed only when its data is staged completely. Poll then
    /// says whether to install it.
    ///
    /// A message for another replica of this node is dropped.
    pub fn step(&mut self, now_ms: u64, from: NodeId, message: RaftMessage) -> Result<(), StepError> {
        types::planted!(self.read_lease.came(now_ms));
        let addressee = ReplicaId::from_field(message.to_replica, self.own.node);
        let is_reused = types::has_bug!(self.planted == Some(types::Planted::ReplicaIdReused));
        types::planted!(if is_reused {
            self.addressed_as = Some(addressee);
        });
        if addressee != self.own.id && !is_reused {
            return Ok(());
        }
        let sender = Replica { node: from, id: ReplicaId::from_field(message.from_replica, from) };
        let installing = self.installing();
        let receiver = Receiver {
            raft: &self.engine.raft,
            node: self.own.node,
            members: &self.members,
            cannot_take_over: message.kind == RaftKind::TimeoutNow as i32 && !self.may_campaign(),
            installing,
            vote_asked_term: self.vote_asked_term,
            refuses_votes: self.read_lease.refuses_votes(now_ms),
            aside: self.aside,
        };
        let kind = match receiver.check(sender, &message)? {
            Verdict::Step(kind) => kind,
            Verdict::Ignore => return Ok(()),
            Verdict::TooSoon => {
                // A node that has heard of no leader since it started, or has lost its leader, may have the vote
                // that decides an election. Candidates do not repeat their requests, so this one is kept.
                let has_room =
                    self.early_votes.len() < EARLY_VOTES_MAX || self.early_votes.contains_key(&from);
                if has_room && (!self.read_lease.has_heard() || self.has_lost_leader()) {
                    types::mark!("vote_request_kept");
                    self.early_votes.insert(from, without_lists(message));
                }
                return Ok(());
            }
            Verdict::Postpone => {
                self.postponed_transfer = Some((from, without_lists(message)));
                return Ok(());
            }
        };
        self.remember(sender);
        let of_leader = matches!(kind, RaftKind::Append | RaftKind::Heartbeat | RaftKind::Snapshot);
        if of_leader && message.term >= self.engine.raft.term {
            self.read_lease.heard(now_ms);
            self.succession.heard();
            self.early_votes.clear();
        }
        let asks_vote = matches!(kind, RaftKind::RequestVote | RaftKind::RequestPreVote);
        if asks_vote && self.has_lost_leader() {
            // The engine would refuse to vote for an election timeout. That check is replaced by the one on the
            // clock, which has allowed this vote.
            let raft = &mut self.engine.raft;
            raft.election_elapsed = raft.election_elapsed.max(raft.election_timeout());
        }
        self.withdraw_request(message.term);
        if kind == RaftKind::Snapshot && !installing {
            self.snapshot_members = announced_members(&message).ok();
        }
        let mut message = to_engine(sender.id, kind, message);
        self.keep_next_above_matched(&mut message);
        let notice = self.commit_notice(&message);
        if let Err(error) = self.engine.step(message) {
            panic!("the engine refused a checked message: {error}");
        }
        self.drop_response_to(notice);
        self.end_outdated_campaign();
        types::planted!(self.planted_commit());
        self.settle();
        Ok(())
    }

    /// Begins a round that confirms this node's leadership. The result appears in [`crate::GroupOutput::reads`]
    /// under the returned id, which grows with every call. If leadership is lost, there is no result, so the caller
    /// must limit its wait and retry. One read index serves every read that was waiting at the time of this call.
    ///
    /// `now_ms` must not be later than the sending of the round, since a lease counts from it.
    pub fn read_index(&mut self, now_ms: u64) -> Result<u64, ReadError> {
        let raft = &self.engine.raft;
        if raft.state != StateRole::Leader {
            return Err(ReadError::NotLeader { leader: self.leader() });
        }
        if !raft.commit_to_current_term() || raft.pending_read_count() >= READS_WAITING_MAX {
            types::mark!("read_index_refused");
            return Err(ReadError::NotReady);
        }
        self.reads_asked += 1;
        types::planted!(if self.planted == Some(types::Planted::ReadContextReused) {
            self.reads_asked = 1;
        });
        self.read_lease.ask(raft.term, self.reads_asked, now_ms);
        let context = [raft.term, self.seed, self.reads_asked].map(u64::to_be_bytes).concat();
        self.engine.read_index(context);
        self.settle();
        Ok(self.reads_asked)
    }

    /// The index at which a read that arrived before `now_ms` can be served without a round, while this leader has
    /// a lease. A leader has one for a while after each of its rounds, which the caller must begin.
    pub fn read_by_lease(&self, now_ms: u64) -> Option<LeasedRead> {
        let index = self.committed_in_term()?;
        // A follower may have applied a committed change before this leader, and may now be the sole voter.
        let is_changing = self.engine.store().first_pending_change().is_some_and(|change| change <= index);
        if is_changing && !types::has_bug!(self.planted == Some(types::Planted::LeaseOutlivesChange)) {
            return None;
        }
        Some(LeasedRead { index, left_ms: self.read_lease.left_ms(self.term(), now_ms)? })
    }

    /// The commit index of a leader that has committed an entry in its term. It includes everything that earlier
    /// leaders committed.
    pub fn committed_in_term(&self) -> Option<u64> {
        let raft = &self.engine.raft;
        (raft.state == StateRole::Leader && raft.commit_to_current_term()).then_some(raft.raft_log.committed)
    }

    /// Records that the state machine has applied every entry up to `index`. Reports may repeat.
    ///
    /// # Panics
    ///
    /// If `index` was never output.
    pub fn applied(&mut self, index: u64) {
        if index <= self.engine.store().applied() || self.installing() {
            return;
        }
        self.engine.advance_apply_to(index);
        self.engine.mut_store().set_applied(index);
        self.settle();
    }

    /// Records that a checkpoint at this applied position can be streamed to followers. `members` are those at the
    /// position.
    pub fn snapshot_available(&mut self, position: LogPosition, members: &Members) {
        assert!(position.index <= self.engine.store().applied(), "a checkpoint of unapplied entries");
        self.engine.mut_store().set_snapshot(position, members);
    }

    /// Records the end of a snapshot's transfer. `ok` means that the follower has received all of it.
    pub fn report_snapshot(&mut self, to: NodeId, ok: bool) {
        if let Some(id) = self.peer_id(to) {
            let status = if ok { SnapshotStatus::Finish } else { SnapshotStatus::Failure };
            self.engine.report_snapshot(id, status);
            self.settle();
        }
    }

    /// Records that the connection to this peer was lost. A leader then determines again where the peer's log ends.
    /// A follower of this leader does not wait for an election timeout.
    pub fn report_unreachable(&mut self, to: NodeId) {
        if to != self.own.node && self.leader() == Some(to) {
            let voters: Vec<NodeId> = self.members.all_voters().map(|voter| voter.node).collect();
            let place = succession::place(&voters, to, self.own.node, self.group, self.term());
            self.succession.lose(self.engine.raft.leader_id, place * self.turn_ticks);
        }
        if let Some(id) = self.peer_id(to) {
            self.engine.report_unreachable(id);
            self.settle();
        }
    }

    /// Drops the oldest cached entries that are applied and in the available checkpoint, while the cache exceeds
    /// its limit. The limit is `lagging_bytes_max` for entries that some follower has not acknowledged to this
    /// leader yet, and `bytes_max` for the others. Returns the entries for the [spool](RaftGroup::spool_after).
    /// A follower that needs another dropped entry gets a snapshot.
    pub fn compact(&mut self, bytes_max: u64, lagging_bytes_max: u64) -> Vec<Entry> {
        let persisted = self.engine.raft.raft_log.persisted;
        let applied = self.engine.raft.raft_log.applied;
        let on_all = self.index_on_all();
        let cache = self.engine.mut_store();
        let index = applied.min(cache.snapshot_position().index).min(persisted);
        let mut spooled = cache.compact(index, lagging_bytes_max);
        spooled.extend(cache.compact(index.min(on_all), bytes_max));
        spooled
    }

    /// Index up to which every member is known to have the log. A node that does not lead has no limit, since no
    /// other node requests entries from it.
    fn index_on_all(&self) -> u64 {
        let raft = &self.engine.raft;
        if raft.state != StateRole::Leader {
            return u64::MAX;
        }
        raft.prs().iter().map(|(_, progress)| progress.matched).min().unwrap_or(0)
    }

    /// Transfers leadership to another voter (thesis 3.10), and ends this leader's leases in its term. Until the
    /// transfer succeeds, or an election timeout has passed, proposals are rejected. A follower requests the
    /// transfer from its leader if `to` is the follower itself. Any other call has no effect.
    pub fn transfer_leader(&mut self, to: NodeId) {
        let target = match self.engine.raft.state {
            StateRole::Leader if self.members.is_voter(to) => self.peer_id(to),
            StateRole::Follower if to == self.own.node && self.is_voter() => Some(self.own.id.0),
            _ => None,
        };
        if let Some(id) = target {
            self.engine.transfer_leader(id);
            self.settle();
        }
    }

    /// Whether this leader is transferring its leadership.
    pub fn is_transferring(&self) -> bool {
        self.engine.raft.state == StateRole::Leader && self.engine.raft.lead_transferee.is_some()
    }

    /// Writes the commit index to disk with the next poll, without waiting for a pause. It is for a node that is
    /// about to stop.
    pub fn write_commit(&mut self) {
        self.commit_unwritten_ticks = COMMIT_WRITTEN_AFTER_TICKS;
    }

    /// Whether a follower's backlog of unapplied entries is within its limit. If not, the caller must drop the new
    /// entries of an append ([`RaftGroup::held_of`]); the leader sends them again.
    ///
    /// A backlog without any committed entry does not count against the limit. Only further entries can end it,
    /// since entries of earlier terms are committed by an entry of the leader's own term after them (Raft, section
    /// 5.4.2). The leader's limit on proposals bounds such a backlog.
    pub fn can_accept_entries(&self) -> bool {
        let log = &self.engine.raft.raft_log;
        self.unapplied_bytes() <= self.unapplied_bytes_max || log.applied >= log.committed
    }

    /// Number of entries at the beginning of an append that this log already has. They need no space, and must be
    /// acknowledged however full the log is: until then the leader does not report them as committed, and no space
    /// becomes free.
    pub fn held_of(&self, append: &RaftMessage) -> usize {
        let (cache, committed) = (self.engine.store(), self.engine.raft.raft_log.committed);
        let held =
            |entry: &&WireEntry| entry.index <= committed || cache.term_at(entry.index) == Some(entry.term);
        append.entries.iter().take_while(held).count()
    }

    /// The entries in this node's log on disk that an append would overwrite if it were accepted: all from the
    /// first difference on. Empty for other messages, and for an append that does not connect to the log.
    pub fn overwritten_by(&self, message: &RaftMessage) -> impl Iterator<Item = &Entry> {
        let cache = self.engine.store();
        let fits = message.kind == RaftKind::Append as i32
            && message.term >= self.engine.raft.term
            && cache.term_at(message.index) == Some(message.log_term);
        let differs = |entry: &&WireEntry| cache.term_at(entry.index).is_some_and(|term| term != entry.term);
        let first = if fits { message.entries.iter().find(differs).map(|entry| entry.index) } else { None };
        self.durable_from(first.unwrap_or(u64::MAX))
    }

    /// The entries from this index on that are on this node's disk and in memory.
    pub fn durable_from(&self, index: u64) -> impl Iterator<Item = &Entry> {
        let persisted = self.engine.raft.raft_log.persisted;
        let cache = self.engine.store();
        let from = index.max(cache.start().index + 1);
        (from..=persisted).map_while(|index| cache.get(index))
    }

    /// The term of the entry at `index`, or of the position before the first entry, as of the last poll.
    pub fn term_at(&self, index: u64) -> Option<u64> {
        self.engine.store().term_at(index)
    }

    /// The entry at `index`, if it is in memory, as of the last poll.
    pub fn entry(&self, index: u64) -> Option<&Entry> {
        self.engine.store().get(index)
    }

    /// The leader of the current term, if known.
    pub fn leader(&self) -> Option<NodeId> {
        self.node_of(self.engine.raft.leader_id)
    }

    /// Size of the entries that are in the log and not applied yet.
    pub fn unapplied_bytes(&self) -> u64 {
        let unstable = self.engine.raft.raft_log.unstable_entries();
        let handed_in: u64 = unstable.iter().map(|entry| entry_bytes(entry.data.len())).sum();
        self.engine.store().unapplied_bytes() + handed_in
    }

    /// Whether an accepted snapshot is not installed yet.
    pub(crate) fn installing(&self) -> bool {
        self.engine.snap().is_some() || self.outstanding.iter().any(|write| write.install.is_some())
    }

    fn has_lost_leader(&self) -> bool {
        self.succession.has_lost(self.engine.raft.leader_id)
    }

    /// Corrects a rejection's hint. A hint below the index that the follower acknowledged in this term is late, or
    /// the follower lost its log. Neither may lower `next` to `matched` (etcd also keeps `match < next`).
    fn keep_next_above_matched(&self, message: &mut eraftpb::Message) {
        let raft = &self.engine.raft;
        let refusal = message.get_msg_type() == MessageType::MsgAppendResponse && message.reject;
        if !refusal
            || message.request_snapshot > 0
            || raft.state != StateRole::Leader
            || message.term != raft.term
        {
            return;
        }
        let Some(progress) = raft.prs().get(message.from) else { return };
        let probe = match message.log_term {
            0 => message.reject_hint,
            term => raft.raft_log.find_conflict_by_term(message.reject_hint, term).0,
        };
        if probe < progress.matched {
            types::mark!("late_refusal_dropped");
            (message.reject_hint, message.log_term) = (progress.matched, 0);
        }
    }

    /// Ends every call into the engine, and replaces its election timeout.
    pub(crate) fn settle(&mut self) {
        let raft = &mut self.engine.raft;
        let ticks = self.timeout.ticks(raft.term, raft.state);
        raft.set_randomized_election_timeout(ticks);
        if raft.state == StateRole::Leader && raft.lead_transferee.is_some() {
            self.read_lease.transfer_leadership(raft.term);
        }
        self.check_invariants();
    }

    fn check_invariants(&self) {
        let raft = &self.engine.raft;
        let log = &raft.raft_log;
        assert!(log.applied <= log.committed && log.committed <= log.last_index());
        assert!(raft.leader_id != raft.id || raft.state == StateRole::Leader || raft.leader_id == INVALID_ID);
        if cfg!(debug_assertions) && raft.state == StateRole::Leader {
            assert!(self.is_voter(), "a leader is a voter");
            assert!(raft.prs().iter().all(|(_, peer)| peer.matched < peer.next_idx), "next fell to matched");
        }
    }
}

/// Drops the fields of unlimited size that only a snapshot uses, from another message that is kept for later.
fn without_lists(message: RaftMessage) -> RaftMessage {
    RaftMessage { snapshot_voters: Vec::new(), snapshot_members: Vec::new(), ..message }
}
