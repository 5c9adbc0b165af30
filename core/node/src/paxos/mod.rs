//! Keyspaces with `replication = paxos`: the node that receives a request decides the key with a majority; nothing is
//! forwarded.
//!
//! Each key has an acceptor on every holder (`acceptors`) and, while requests for it are under way here, a proposer
//! (crate `paxos`). Promises and accepted registers are entries of the group's own log ([`crate::own_log`]), and an
//! acceptor's reply waits until they are on disk.
//!
//! Guarantee G-PAXOS, for the node's part: no reply of an acceptor leaves before the state that it reports is durable,
//! and the refusal of a client's request states truthfully whether its change may have been carried out.

mod acceptors;
mod answers;
mod decide_anew;
mod deletions;
mod evictions;
mod messages;
mod requests;
mod topology;

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use paxos::{Ballots, Proposer, ProposerContext, REPEAT_MS, RegisterError, Reply};
use rand_chacha::ChaCha8Rng;
use rand_core::SeedableRng;
use storage::{StoreError, wal::RecoveredGroup};
use types::{GroupId, NodeId};
use wire::{
    PeerBody,
    message::{PaxosAsk, PaxosReply},
};

use crate::disk::own_log::{OwnLog, OwnLogs};
use crate::{
    api::{Fatal, Request},
    engine::EngineContext,
    problems,
};
pub(crate) use requests::cannot;

/// Most proposers kept per group, with the promise for their next ballot. Above this number all idle proposers are
/// dropped: the next change of their keys takes another round trip.
const PROPOSERS_MAX: usize = 4_096;
/// Time that a request waits for a majority after another request failed for lack of one, in milliseconds. It is long
/// enough to notice that the majority is back.
const PATIENCE_MS: u64 = 2 * REPEAT_MS + 100;

/// All Paxos groups of a node: acceptors, and proposers for this node's clients.
#[derive(Debug)]
pub(crate) struct PaxosGroups {
    logs: OwnLogs,
    keys: BTreeMap<GroupId, Keys>,
    topologies: BTreeMap<GroupId, topology::GroupTopology>,
    /// Groups that may have new operations or unsent replies. A poll without a tick visits only these groups.
    due: BTreeSet<GroupId>,
    ballots: Ballots,
    /// Number of the last round.
    rounds: u64,
    random: ChaCha8Rng,
    anew: decide_anew::RedecisionProgress,
    /// A tick passed since the last poll, so timers must be checked.
    ticked: bool,
}

/// The keys of one group.
#[derive(Debug, Default)]
struct Keys {
    proposers: BTreeMap<Vec<u8>, Proposer>,
    /// Requests that are with the proposers, by number.
    requests: BTreeMap<u64, Arc<Request>>,
    /// Keys whose proposer has something under way.
    busy: BTreeSet<Vec<u8>>,
    /// Keys that got an operation since the last poll.
    asked: BTreeSet<Vec<u8>>,
    /// Unsent replies of this node's acceptors, keyed by the index that must be durable first and a sequence number.
    unsent: BTreeMap<(u64, u64), (NodeId, PaxosReply)>,
    last_unsent: u64,
    /// No majority answered the last time that one was needed.
    silent: bool,
    deletions: deletions::Deletions,
    evictions: evictions::Evictions,
}

/// A message of another node's proposer or acceptor.
pub(crate) enum Message {
    Ask(PaxosAsk),
    Reply(PaxosReply),
}

/// Why this node's own acceptor cannot be read.
enum AcceptorError {
    Store(StoreError),
    Register(RegisterError),
}

impl AcceptorError {
    fn fatal(self, group: GroupId) -> Fatal {
        match self {
            AcceptorError::Store(error) => Fatal::Store(error),
            AcceptorError::Register(error) => Fatal::Recover { group, reason: error.to_string() },
        }
    }
}

impl From<RegisterError> for AcceptorError {
    fn from(error: RegisterError) -> AcceptorError {
        AcceptorError::Register(error)
    }
}

impl From<StoreError> for AcceptorError {
    fn from(error: StoreError) -> AcceptorError {
        AcceptorError::Store(error)
    }
}

impl PaxosGroups {
    pub fn new(node: NodeId, boot: u64) -> PaxosGroups {
        PaxosGroups {
            logs: OwnLogs::default(),
            keys: BTreeMap::new(),
            topologies: BTreeMap::new(),
            due: BTreeSet::new(),
            ballots: Ballots::new(node, boot),
            rounds: 0,
            random: ChaCha8Rng::seed_from_u64(boot),
            anew: decide_anew::RedecisionProgress::default(),
            ticked: false,
        }
    }

    /// Starts a group from its recovered log. The revisions of a new group's keys are above `revisions_from`.
    pub fn start(
        &mut self,
        context: &mut EngineContext<'_>,
        group: GroupId,
        log: Option<RecoveredGroup>,
        revisions_from: u64,
    ) -> Result<(), Fatal> {
        self.logs.start(context.store, group, log).map_err(|error| error.fatal(group))?;
        self.load_topology(context, group).map_err(|error| error.fatal(group))?;
        self.begin_revisions(context, group, revisions_from)
    }

    /// Stops a group whose keyspace was deleted. Returns whether it ran here.
    pub fn stop(&mut self, group: GroupId) -> bool {
        let ran = self.logs.stop(group);
        if ran {
            self.keys.remove(&group);
            self.topologies.remove(&group);
            self.due.remove(&group);
            // The run that decides all registers anew may have lost this group's operations.
            self.anew.interrupt();
        }
        ran
    }

    /// All groups that run here.
    pub fn groups(&self) -> Vec<GroupId> {
        self.logs.iter().map(|(group, _)| group).collect()
    }

    /// A group's log of promises, if the group runs here.
    pub fn log(&self, group: GroupId) -> Option<&OwnLog> {
        self.logs.get(group)
    }

    /// Entry bytes of all groups since the last checkpoint began.
    pub fn bytes(&self) -> u64 {
        self.logs.bytes()
    }

    /// A checkpoint begins.
    pub fn checkpoint_begins(&mut self) {
        self.logs.checkpoint_begins();
    }

    /// Whether no majority answered the last time that a group needed one.
    pub fn is_silent(&self, group: GroupId) -> bool {
        self.keys.get(&group).is_some_and(|keys| keys.silent)
    }

    /// Gives a request to its key's proposer, or refuses it. [`PaxosGroups::poll`] begins it.
    pub fn take(&mut self, context: &mut EngineContext<'_>, group: GroupId, id: u64, request: Arc<Request>) {
        if let Some(problem) = context.refuse_decision_for_space(group, &request.op) {
            return context.refuse(id, problem);
        }
        match requests::operation(&request, &context.directory.contract_of(&request), context.cluster_version)
        {
            Ok((key, operation)) => {
                let keys = self.keys(group);
                keys.proposers.entry(key.clone()).or_default().ask(id, operation);
                keys.asked.insert(key);
                keys.requests.insert(id, request);
            }
            Err(problem) => context.refuse(id, problem),
        }
    }

    /// Takes a peer's message.
    pub fn step(
        &mut self,
        context: &mut EngineContext<'_>,
        from: NodeId,
        group: GroupId,
        message: Message,
    ) -> Result<(), Fatal> {
        match message {
            Message::Ask(ask) => self.on_ask(context, from, group, ask),
            Message::Reply(reply) => self.on_reply(context, from, group, reply),
        }
    }

    /// The write-ahead log has a group's entries up to this one on disk: replies that depend on them may leave.
    pub fn written(&mut self, group: GroupId, index: u64) {
        self.logs.written(group, index);
    }

    /// Groups that the next poll visits, even without a tick.
    pub fn due(&self) -> impl Iterator<Item = GroupId> {
        self.due.iter().copied()
    }

    /// Notes a tick. [`PaxosGroups::poll`] checks the timers.
    pub fn tick(&mut self) {
        self.ticked = true;
    }

    /// Whether [`PaxosGroups::poll`] has work.
    pub fn has_work(&self) -> bool {
        self.ticked || !self.due.is_empty() || self.anew.has_run()
    }

    /// Does everything that has become possible.
    pub fn poll(&mut self, context: &mut EngineContext<'_>) -> Result<(), Fatal> {
        let ticked = std::mem::take(&mut self.ticked);
        if ticked {
            for group in self.groups() {
                self.settle_deleted(context, group)?;
            }
        }
        self.continue_anew(context)?;
        if ticked {
            self.due.extend(self.keys.keys());
        }
        for group in self.due.iter().copied().collect::<Vec<_>>() {
            if ticked {
                self.wake(context, group)?;
            }
            for key in std::mem::take(&mut self.keys(group).asked) {
                self.step_key(context, group, &key, None)?;
            }
            while let Some((to, reply)) = self.next_durable(group) {
                if to == context.config.node {
                    self.on_reply(context, to, group, reply)?;
                } else {
                    context.send(group, to, PeerBody::PaxosReply(reply));
                }
            }
            let keys = &self.keys[&group];
            if keys.asked.is_empty() && keys.unsent.is_empty() {
                self.due.remove(&group);
            }
        }
        Ok(())
    }

    /// A request was answered: its key's proposer need not continue with it.
    pub fn forget(&mut self, group: GroupId, id: u64) {
        let Some(keys) = self.keys.get_mut(&group) else { return };
        let Some(request) = keys.requests.remove(&id) else { return };
        let Some(key) = requests::key_of(&request.op) else { return };
        if let Some(proposer) = keys.proposers.get_mut(key) {
            proposer.forget(id);
            if proposer.is_idle() {
                keys.busy.remove(key);
            }
        }
    }

    fn keys(&mut self, group: GroupId) -> &mut Keys {
        self.due.insert(group);
        self.keys.entry(group).or_default()
    }

    /// The next reply of this node's acceptors that may leave.
    fn next_durable(&mut self, group: GroupId) -> Option<(NodeId, PaxosReply)> {
        let durable = self.logs.get(group)?.durable_index();
        let next = self.keys.get_mut(&group)?.unsent.first_entry()?;
        (next.key().0 <= durable).then(|| next.remove())
    }

    /// After a tick: resends unanswered messages, restarts rejected rounds, and fails requests that no majority
    /// answers.
    fn wake(&mut self, context: &mut EngineContext<'_>, group: GroupId) -> Result<(), Fatal> {
        let now_ms = context.now.mono_ms;
        let keys = self.keys(group);
        let due = |key: &&Vec<u8>| {
            let wakes_at_ms = keys.proposers.get(*key).and_then(Proposer::wakes_at_ms);
            wakes_at_ms.is_some_and(|at_ms| at_ms <= now_ms)
        };
        for key in keys.busy.iter().filter(due).cloned().collect::<Vec<_>>() {
            self.step_key(context, group, &key, None)?;
        }
        let full_ms = context.config.timing.no_quorum_after_ms;
        let keys = self.keys(group);
        let patience_ms = if keys.silent { full_ms.min(PATIENCE_MS) } else { full_ms };
        let silent = |key: &&Vec<u8>| {
            let since_ms = keys.proposers.get(*key).and_then(Proposer::unanswered_since_ms);
            since_ms.is_some_and(|since_ms| now_ms >= since_ms + patience_ms)
        };
        let silent: BTreeSet<Vec<u8>> = keys.busy.iter().filter(silent).cloned().collect();
        if silent.is_empty() {
            return Ok(());
        }
        keys.silent = true;
        let concerned =
            |request: &Request| requests::key_of(&request.op).is_some_and(|key| silent.contains(key));
        let concerned = keys.requests.iter().filter(|(_, request)| concerned(request));
        let concerned: Vec<u64> = concerned.map(|(id, _)| *id).collect();
        for id in concerned {
            let problem = self.no_majority(group, id);
            self.refuse(context, group, id, problem);
        }
        for key in &silent {
            // Drop the proposer, so that the next request gets the full timeout again.
            let keys = self.keys(group);
            keys.proposers.remove(key);
            keys.busy.remove(key);
        }
        self.on_proposers_dropped(group, &silent);
        Ok(())
    }

    /// Takes an acceptor's reply.
    fn on_reply(
        &mut self,
        context: &mut EngineContext<'_>,
        from: NodeId,
        group: GroupId,
        reply: PaxosReply,
    ) -> Result<(), Fatal> {
        if reply.boot != context.boot {
            return Ok(());
        }
        types::planted!(let reply = {
            let is_floor = reply.accepted.as_ref().is_some_and(|ballot| ballot.counter == 0);
            let ignored = is_floor && context.has_bug(types::Planted::FloorOfProposerOnly);
            PaxosReply { register: reply.register.filter(|_| !ignored), ..reply }
        });
        let (key, round) = (reply.key.clone(), reply.round);
        match messages::read_reply(reply) {
            Ok(reply) if self.anew.floor_reply(context, group, from, round, &reply) => Ok(()),
            Ok(reply) if self.settled(context, group, from, round, &reply)? => Ok(()),
            Ok(reply) => self.step_key(context, group, &key, Some((from, round, reply))),
            Err(reason) => {
                context.disconnect(from, reason);
                Ok(())
            }
        }
    }

    /// Gives a key's proposer a reply, if there is one, and lets the proposer advance.
    fn step_key(
        &mut self,
        context: &mut EngineContext<'_>,
        group: GroupId,
        key: &[u8],
        heard: Option<(NodeId, u64, Reply)>,
    ) -> Result<(), Fatal> {
        let PaxosGroups { ballots, rounds, random, keys, topologies, .. } = self;
        let Some(keys) = keys.get_mut(&group) else { return Ok(()) };
        let Some(proposer) = keys.proposers.get_mut(key) else { return Ok(()) };
        let mut at = ProposerContext {
            now_ms: context.now.mono_ms,
            wall_ms: context.now.wall_ms,
            holders: context.directory.holders(group),
            revisions_above: topologies.get(&group).map_or(0, |known| known.revisions_above),
            node: context.config.node,
            ballots,
            rounds,
            random,
            #[cfg(feature = "planted")]
            reads_unfinished: context.has_bug(types::Planted::ReadLeavesRoundOpen),
        };
        let mut out = Vec::new();
        let mut accused = None;
        if let Some((from, round, reply)) = heard {
            if let Err(error) = proposer.on_reply(&mut at, from, round, reply, &mut out) {
                accused = Some((from, error));
            }
            if proposer.unanswered_since_ms().is_none() {
                keys.silent = false;
            }
        }
        let polled = proposer.poll(&mut at, || acceptors::held(context.store, group, key), &mut out);
        if proposer.is_idle() {
            keys.busy.remove(key);
            if keys.proposers.len() > PROPOSERS_MAX {
                keys.proposers.retain(|_, proposer| !proposer.is_idle());
            }
        } else if !keys.busy.contains(key) {
            keys.busy.insert(key.to_vec());
        }
        polled.map_err(|error| error.fatal(group))?;
        if let Some((from, error)) = accused {
            context.disconnect(from, error.to_string());
        }
        for output in out {
            match output {
                paxos::Output::Ask { round, to, question } => {
                    let ask = messages::write_ask(context, round, key, &question);
                    for to in to {
                        self.ask_acceptor(context, to, group, ask.clone())?;
                    }
                }
                paxos::Output::Answer(answer) if self.anew.decided(answer.id) => {}
                paxos::Output::Answer(answer) => self.answer(context, group, answer),
                paxos::Output::GiveUp { id } => self.refuse(context, group, id, problems::contended()),
            }
        }
        Ok(())
    }

    fn ask_acceptor(
        &mut self,
        context: &mut EngineContext<'_>,
        to: NodeId,
        group: GroupId,
        ask: PaxosAsk,
    ) -> Result<(), Fatal> {
        if to == context.config.node {
            return self.on_ask(context, to, group, ask);
        }
        context.send(group, to, PeerBody::PaxosAsk(ask));
        Ok(())
    }
}
