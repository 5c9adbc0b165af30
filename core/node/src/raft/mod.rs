//! Keyspaces with `replication = raft`, and the meta group: a leader orders the writes of each group.
//!
//! A write enters the leader's log (`propose`), becomes durable once a majority has it on disk, and is then applied and
//! answered (`apply`). `turn` has the order of these steps. `reads` says which replica answers a read, and
//! `strong_reads` how its leader is confirmed. `members` moves each group towards its goal. The consensus
//! algorithm itself is in the crate `raft_group`.

mod apply;
pub mod compare;
pub mod cuts;
pub mod early_acks;
mod freeze;
pub mod group;
mod groups;
mod history_retention;
mod holds;
pub(crate) mod idempotency;
mod lag;
mod large_entries;
mod lease_ends;
mod leases;
mod lend;
mod logged_positions;
pub mod lost_writes;
mod members;
mod no_leader;
mod pending_acks;
#[cfg(feature = "planted")]
pub mod planted;
mod positions;
mod preferred;
mod programs;
mod propose;
pub mod read_proof;
pub mod reads;
mod renewals;
mod requests;
mod roles;
mod shard_clock;
pub mod shared_keep_alives;
mod sleep;
pub mod slow_log;
mod snapshots;
pub mod staleness;
mod standby;
pub mod streams;
mod strong_reads;
mod time_marks;
mod transfer;
mod turn;

use std::{collections::BTreeMap, sync::Arc};

use keyspace::{Command, LeaseCommand, codec::encode_command};
use raft_group::{GroupConfig, GroupOutput, RaftGroup, RecoveredLog};
use storage::{ReadRows, Store, wal::RecoveredGroup};
use types::{
    Applied, GroupId, HardState, LogPosition, NodeId, Now, Phase, Problem, Role, limits::VOTE_REFUSAL_MS,
};
use wire::message::{RaftKind, RaftMessage, SegmentBlock, SnapshotAck, SnapshotChunk};

use crate::{
    api::{
        Fatal, NodeConfig, Op, Request,
        long_jobs::{JobResult, LongJobDone},
        redis::RedisOp,
    },
    engine::{EngineContext, ReceiptFacts},
    problems,
    request::ForwardId,
};
use group::Group;
use groups::Groups;
use lost_writes::LostSummary;
use members::Membership;
pub(crate) use programs::refusal as program_refusal;
use programs::{ScriptEngines, WorkBudget};
use requests::{ActiveRequest, Requests, Stage};
use slow_log::LeadershipTransfers;
use snapshots::{CatchUps, OutgoingSnapshots};
use strong_reads::ReadIndexAnswer;

/// All Raft groups of a node, the meta group included.
#[derive(Debug)]
pub(crate) struct RaftGroups {
    groups: Groups,
    led: sleep::Leaderships,
    /// Proofs of the ends of the logs that this node has asked about, and of which it has no replica.
    remote_ends: BTreeMap<GroupId, staleness::Staleness>,
    requests: Requests,
    lost: LostSummary,
    sending: OutgoingSnapshots,
    catch_ups: CatchUps,
    /// Answers of leaders to ReadIndex requests, until their groups' turns.
    read_index_answers: Vec<ReadIndexAnswer>,
    /// Replicas that were found to differ before the last stop, with the index, until their groups start.
    differing: BTreeMap<GroupId, u64>,
    /// Entry bytes applied since the last checkpoint began.
    applied_bytes: u64,
    /// The output of a finished turn. It is empty, and the next turn reuses its buffers.
    spare_output: Option<Box<GroupOutput>>,
    /// `Some` on a lane, which sends no snapshots: the snapshots that its groups' followers need.
    postponed_snapshots: Option<Vec<(GroupId, NodeId, RaftMessage)>>,
    slow_log: LeadershipTransfers,
    key_use: streams::pace::KeyUse,
    budget: WorkBudget,
    scripts: ScriptEngines,
    time: Option<Arc<dyn redis::TimeSource>>,
    /// Limits the blocks that this node copies or verifies while it joins or leaves.
    move_budget: streams::budget::ByteBudget,
    /// Limits the rows that this node's learners get. If they shared `move_budget`, rows or blocks could starve.
    rows_budget: streams::budget::ByteBudget,
    /// While the disk is full: when this node next tries to transfer the leadership of its groups.
    transfer_not_before_ms: u64,
    /// Whether this node has been a data node since its start.
    pub was_data_node: bool,
    pub forks: cuts::Forks,
}

/// A client's request, and the ways in which it may be handled.
pub(crate) struct RoutedRequest {
    pub request: Arc<Request>,
    pub deadline_ms: u64,
    /// The peer that forwarded it, in a term in which this node led when it arrived. It is not forwarded again.
    pub from_peer: Option<ForwardId>,
    /// Whether a read may be answered by this replica though it does not lead.
    pub may_read_here: bool,
    /// Whether it comes from a client of this node, and was not tried before.
    pub is_first: bool,
}

/// The next step with a request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum NextStep {
    /// The engine works on it, in this phase.
    Kept(Phase),
    /// A task of this node carries the request out.
    AtHome,
    /// The request was answered or refused, or has to wait.
    Done,
    /// The given node leads the group: forward the request to it.
    Forward(NodeId),
    /// No leader is known that can be reached.
    NoLeader,
}

/// A message of another node's engine.
pub(crate) enum Message {
    Raft(RaftMessage),
    Chunk(SnapshotChunk),
    Ack(SnapshotAck),
    Block(SegmentBlock),
}

impl RaftGroups {
    pub fn new(now: Now, differing: BTreeMap<GroupId, u64>) -> RaftGroups {
        RaftGroups {
            groups: Groups::default(),
            led: sleep::Leaderships::default(),
            remote_ends: BTreeMap::new(),
            requests: Requests::default(),
            lost: LostSummary { dirty: true, ..LostSummary::default() },
            sending: OutgoingSnapshots::new(now.wall_ms << 16),
            catch_ups: CatchUps::default(),
            read_index_answers: Vec::new(),
            differing,
            applied_bytes: 0,
            spare_output: None,
            postponed_snapshots: None,
            was_data_node: false,
            forks: cuts::Forks::default(),
            slow_log: LeadershipTransfers::default(),
            key_use: streams::pace::KeyUse::default(),
            budget: WorkBudget::default(),
            scripts: ScriptEngines::default(),
            time: None,
            move_budget: streams::budget::ByteBudget::default(),
            rows_budget: streams::budget::ByteBudget::default(),
            transfer_not_before_ms: 0,
        }
    }

    /// Starts a group from its recovered log.
    pub fn start(
        &mut self,
        context: &mut EngineContext<'_>,
        name: String,
        id: GroupId,
        log: Option<RecoveredGroup>,
    ) -> Result<(), Fatal> {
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
        types::planted!(let seed = planted::seed(context.config, seed));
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
        let mut group = Group::new(id, name, raft, membership, context.now.mono_ms);
        self.recover_differing(&mut group);
        group.load_clock(context)?;
        group.load_freeze(context)?;
        group.frontier.load(context.store, id)?;
        group.early.load(context.store, id)?;
        group.holds.commits.refresh(context.store, id)?;
        group.keep_copied_blocks(context);
        self.groups.insert(Box::new(group));
        types::planted!(planted::lose_records(context, id, types::Planted::KeyApartFromEffect)?);
        Ok(())
    }

    /// Stops a replica whose data is to be removed. Returns whether it ran here.
    pub fn stop(&mut self, store: &Store, id: GroupId) -> Result<bool, Fatal> {
        self.forget_differing(store, id)?;
        let Some(mut group) = self.groups.remove(id) else { return Ok(false) };
        self.led.set(id, false);
        self.catch_ups.end(&mut group);
        group.snapshot.abandon()?;
        self.read_index_answers.retain(|answered| answered.group != id);
        // Drop the group's transfers without a report, since its consensus engine is gone.
        drop(self.sending.drop_where(|at, _| at == id));
        Ok(true)
    }

    /// Handles a request: keeps it, answers it from this replica, or returns where to send it.
    pub fn take(
        &mut self,
        context: &mut EngineContext<'_>,
        group_id: GroupId,
        id: u64,
        asked: &RoutedRequest,
    ) -> Result<NextStep, Fatal> {
        types::planted!(if planted::keep_alive(self, context, group_id, id, asked)? {
            return Ok(NextStep::Done);
        });
        if group_id != GroupId::META {
            self.key_use.note(context.now.mono_ms, &asked.request.op);
        }
        let group = &self.groups[group_id];
        if group.is_paused_for(context, &asked.request)? {
            context.refuse(id, problems::keyspace_paused(group.name()));
            return Ok(NextStep::Done);
        }
        if let Op::Fetch(fetch) = &asked.request.op {
            return Ok(self.take_fetch(context, group_id, id, asked, fetch.wait_ms));
        }
        if group.differs().is_some() {
            return Ok(self.route_around(context, id, group_id, asked));
        }
        if asked.may_read_here && self.read_here(context, id, group_id, &asked.request)? {
            return Ok(NextStep::Done);
        }
        let asks_leader = self.may_read_at_follower(context, asked, group_id);
        let group = self.groups.get_mut(group_id).expect("a keyspace's group runs");
        if let Some(next) = group.take_at_home(context, id, &asked.request)? {
            return Ok(next);
        }
        let stage = match (group.raft.role(), group.raft.leader()) {
            (Role::Leader, _) => match &asked.request.op {
                // The reshard repeats its freeze before the switch.
                Op::Command(command) if freeze::freezes(command) && group.owed_handover().is_some() => {
                    return Ok(NextStep::Done);
                }
                Op::Command(command) | Op::Once(_, command) => {
                    let no_space = context.refuse_for_space(group_id, group.raft.members(), command);
                    if let Some(problem) =
                        no_space.or_else(|| context.refuse_for_quota(group.name(), group_id, command))
                    {
                        context.refuse(id, problem);
                        return Ok(NextStep::Done);
                    }
                    group.proposals.enqueue(id);
                    Stage::Queued
                }
                Op::Query(_) => {
                    group.take_pause(context, &asked.request)?;
                    group.take_read(context, id, asked.from_peer, &asked.request);
                    Stage::Reading
                }
                Op::Redis(op) => match group.take_redis(context, id, asked, op) {
                    Some(stage) => stage,
                    None => return Ok(NextStep::Done),
                },
                _ => unreachable!("the router answers it, or turns it into others"),
            },
            (_, leader) if asked.from_peer.is_some() => {
                context.refuse(id, problems::not_leader(leader));
                return Ok(NextStep::Done);
            }
            (_, Some(leader)) if group.reaches_leader(context, leader) => {
                if !asks_leader {
                    return Ok(NextStep::Forward(leader));
                }
                group.reads.await_read_index(context, id);
                Stage::ReadIndex
            }
            _ => return Ok(NextStep::NoLeader),
        };
        let phase = match stage {
            _ if matches!(asked.request.op, Op::Redis(RedisOp::Wait { .. })) => Phase::Wait,
            Stage::Queued => Phase::Admission,
            _ if !group.backlog.is_empty() => Phase::Apply,
            _ => Phase::Quorum,
        };
        self.requests.insert(context.config.lane_of(group_id), id, ActiveRequest::new(asked, stage));
        Ok(NextStep::Kept(phase))
    }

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
            Message::Chunk(chunk) => self.on_snapshot_chunk(context, from, id, chunk)?,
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
        let has_room = context.may_follow(id) && !streams::appends::is_tail_full(context, id);
        if is_append && self.list_before_append(context, id, &raft) {
            types::mark!("append_waits_for_lost_list");
            return;
        }
        let group = self.groups.get_mut(id).expect("the caller found it");
        group.follow_sleep(context, from, &raft);
        if raft.is_manual && raft.term >= group.raft.term() {
            group.preference.choose(context.config.node, raft.term.saturating_add(1));
        }
        if matches!(raft.kind(), RaftKind::Append | RaftKind::Heartbeat) {
            group.on_leader_heard(context.now, &raft);
        }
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
        if let Err(error) = group.raft.step(context.now.mono_ms, from, raft) {
            context.disconnect(from, error.to_string());
        }
    }

    /// The write-ahead log has a group's writes up to this one on disk. Returns whether the group runs here.
    pub fn written(&mut self, context: &mut EngineContext<'_>, id: GroupId, ready: u64) -> bool {
        let Some(group) = self.groups.get_mut(id) else { return false };
        let before = group.raft.persisted_index();
        group.raft.persisted(ready);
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
            (JobResult::Snapshot(loaded), _) => self.on_chunk_loaded(context, done.group, loaded),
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

    /// Handles a tick. Unless `takes_part` is set, this node neither campaigns nor answers.
    pub fn tick(
        &mut self,
        context: &mut EngineContext<'_>,
        takes_part: bool,
        log_sync_us: Option<u64>,
    ) -> Result<(), Fatal> {
        self.forks.expire(context.now.mono_ms);
        self.tick_comparisons(context)?;
        self.find_damage(context)?;
        self.groups.tick_awake(|group| {
            group.forget_applied(context.store);
            if takes_part {
                group.tick_preference(context, log_sync_us, &self.catch_ups);
                group.tick(context)?;
            }
            if group.follow_led_term() {
                self.led.set(group.id(), group.raft.role() == Role::Leader);
            }
            group.needs_after_tick(context)
        })?;
        self.tick_programs(context);
        self.tick_snapshots(context);
        Ok(())
    }

    /// A request was answered: the engine need not continue with it.
    pub fn forget(&mut self, id: u64) {
        self.requests.remove(id);
    }

    /// The refusal of a request that was not answered by its deadline.
    pub fn why_late(&self, id: GroupId, request: u64) -> Problem {
        let (Some(taken), Some(group)) = (self.requests.get(request), self.groups.get(id)) else {
            return problems::deadline_unknown();
        };
        let name = &taken.request.keyspace;
        // A wait for a lock normally runs until its deadline, which can fall into any round of a healthy leader.
        // A leader without a majority soon steps down.
        let (op, leads) = (&taken.request.op, group.raft.role() == Role::Leader);
        let enters_queue = matches!(op, Op::Command(Command::Lease(LeaseCommand::Enter { .. })));
        match taken.stage {
            Stage::Proposed(_) if leads && enters_queue => problems::deadline_unknown(),
            Stage::Reading if leads && op.is_long_poll() => strong_reads::waited_in_vain(),
            Stage::Queued => problems::deadline_not_applied(),
            Stage::AtHold => group.why_held(request, &taken.request.op),
            Stage::Proposed(_) if taken.is_query() => problems::read_unconfirmed(name),
            Stage::Proposed(index) if group.raft.commit_index() >= index => problems::deadline_unknown(),
            Stage::Proposed(_) => problems::no_quorum_unknown(name),
            Stage::PendingAck(index) => pending_acks::why_pending(group, index),
            Stage::Reading if !group.backlog.is_empty() => problems::deadline_not_applied(),
            Stage::Reading => problems::read_unconfirmed(name),
            Stage::ReadIndex if group.raft.leader().is_none() => problems::read_unconfirmed(name),
            Stage::ReadIndex => problems::deadline_not_applied(),
            Stage::Fetching => problems::too_stale(name, types::contract::Read::Causal),
            Stage::Blocked => strong_reads::waited_in_vain(),
        }
    }

    /// Whether a request has had its effect, as far as this node can tell.
    pub fn effect_of(&self, request: u64) -> Applied {
        match self.requests.get(request) {
            Some(ActiveRequest { stage: Stage::PendingAck(_), .. }) => Applied::Applied,
            Some(taken) if matches!(taken.stage, Stage::Proposed(_)) && !taken.is_query() => Applied::Unknown,
            _ => Applied::NotApplied,
        }
    }

    /// The connection to a peer was lost: messages either way may be lost with it.
    pub fn on_peer_down(&mut self, peer: NodeId) {
        self.groups.values_mut().for_each(|group| group.on_peer_down(peer));
        let ended = self.sending.on_peer_down(peer);
        self.report_ended(ended);
    }

    /// A peer's disk was replaced by an empty disk: its acknowledgements no longer count.
    pub fn forget_acknowledged(&mut self, peer: NodeId) {
        self.groups.values_mut().for_each(|group| group.raft.forget_acknowledged(peer));
        self.end_snapshots_to(peer);
    }

    /// Proposes a command of the node's own in a group that it leads. Returns whether it entered the log.
    pub fn propose_own(&mut self, group: GroupId, command: &Command) -> bool {
        let group = self.groups.get_mut(group);
        group.is_some_and(|group| group.raft.propose(vec![encode_command(command).into()]).is_ok())
    }

    /// All groups that run here, the meta group first.
    pub fn ids(&self) -> Vec<GroupId> {
        self.groups.ids()
    }

    /// The groups that [need a turn](groups), the meta group first.
    pub fn active(&self) -> impl Iterator<Item = &Group> {
        self.groups.active()
    }

    /// The groups that get the next tick.
    pub fn awake(&self) -> impl Iterator<Item = &Group> {
        self.groups.awake()
    }

    /// The first group above `after` that needs a turn.
    pub fn next_active(&self, after: Option<GroupId>) -> Option<GroupId> {
        self.groups.next_active(after)
    }

    /// Gives a group a turn in the next poll.
    pub fn activate(&mut self, id: GroupId) {
        self.groups.activate(id);
    }

    pub fn get(&self, id: GroupId) -> Option<&Group> {
        self.groups.get(id)
    }

    pub fn meta(&self) -> &Group {
        self.get(GroupId::META).expect("the meta group always runs")
    }

    /// Facts for the receipt of a watch or a degraded read, which see a group's state as it is here.
    pub fn watch_facts(&self, rows: &Store, _config: &NodeConfig, now: Now, id: GroupId) -> ReceiptFacts {
        let (group, state) = (&self.groups[id], rows.state(id));
        // A held key may have changed at any time since its Prepare.
        let staleness_ms =
            group.staleness_ms(state.applied_index, now).filter(|_| !group.commits().has_holds());
        types::planted!(let staleness_ms = planted::staleness(_config, staleness_ms));
        let facts = early_acks::receipt_facts(group.local_acks(), group.raft.role(), group.raft.term());
        let facts = group.facts_at(state.applied_index, facts);
        ReceiptFacts { revision: Some(state.revision), staleness_ms, ..facts }
    }

    /// Refuses a request that is with the engine, if it still waits.
    fn refuse(&mut self, context: &mut EngineContext<'_>, id: u64, problem: Problem) {
        if self.requests.remove(id).is_some() {
            context.refuse(id, problem);
        }
    }

    /// Returns a request that had no effect to the router.
    fn retry(&mut self, context: &mut EngineContext<'_>, id: u64) {
        if self.requests.remove(id).is_some() {
            context.effects.push(crate::engine::Effect::Retry { id });
        }
    }

    /// Returns a request that may have taken effect to the router, if it is safe to repeat. Returns false if it is not.
    fn retry_repeatable(&mut self, context: &mut EngineContext<'_>, id: u64) -> bool {
        let Some(taken) = self.requests.get(id) else { return true };
        if !taken.is_repeatable() {
            return false;
        }
        self.requests.remove(id);
        context.effects.push(crate::engine::Effect::Repeat { id });
        true
    }
}
