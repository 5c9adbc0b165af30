//! Rounds of the node: each passes all waiting inputs to the core, then carries out its outputs. This batches
//! naturally: inputs that arrive during one round are handled in the next, without any delay.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::{Arc, mpsc},
    time::{Duration, Instant},
};

use node::{
    Fact, Fatal, Input, Lanes, Node, NodeEvent, NodeStatus, Output, ReadProof, Reply, Request, StepFailure,
    api::{BlockResponse, Journey},
    catalog::RunningReshard,
};
use storage::ShrinkResult;
use tokio::{
    runtime::Handle,
    sync::{oneshot, watch},
};
use types::{Contract, GroupId, NodeId, Now, Topology, shard::split_successor};
use wire::PeerMessage;

use super::{
    clock::{AgreedClock, Clock},
    degradation::Degradation,
    event_log::log_event,
    inbox::{ClientRequest, Inbox, NodeMessage, TimedResult},
    job_threads::JobQueues,
    lanes::LaneThreads,
    leadership::Leadership,
    log_thread::LogJob,
    observer::Observer,
    reshard_driver,
    sharing::Sharers,
    store_thread::{StoreJob, StoreQueue},
    ticks::Ticks,
    verifying::Verifications,
    waking::Waking,
    watch_queue,
};
use crate::{metrics::Metrics, peer::PeerHandle, timeline::Recorder};

/// Records of the client APIs in the meta group, by name.
pub(crate) type Facts = Arc<BTreeMap<String, Fact>>;

/// Time after the end of a reshard in the catalog within which its shards usually open.
pub(super) const RESHARD_OPENS_WITHIN: Duration = Duration::from_secs(10);

/// Shared copy of the [`Catalog`].
pub(crate) type Contracts = Arc<Catalog>;

/// Facts about the cluster that the client APIs use without a request to the node.
#[derive(Debug, Default)]
pub(crate) struct Catalog {
    /// Contracts of keyspaces, by name.
    pub(crate) contracts: BTreeMap<String, Contract>,
    /// The cluster's version: formats up to it may be written.
    pub(crate) cluster_version: u32,
    /// See [`Node::revisions_from`].
    pub(crate) revisions_from: BTreeMap<String, u64>,
    /// See [`Node::origins`].
    pub(crate) origins: BTreeMap<types::GroupId, types::GroupId>,
    /// The group of each keyspace's first shard.
    pub(crate) first_groups: BTreeMap<String, GroupId>,
    /// The keyspaces that have a successor, and those that have lost it recently.
    pub(crate) reshards: BTreeMap<String, ReshardPhase>,
    /// The wait of writes in each keyspace whose reshard slows them, in milliseconds.
    pub(crate) slowing: BTreeMap<String, u64>,
}

/// A reshard as the client APIs see it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum ReshardPhase {
    /// The keyspace serves during the passes.
    Copying,
    /// The keyspace is paused, or is about to be.
    Pausing,
    /// The successor has gone at this time.
    Ended(Instant),
}

/// Shards, by keyspace, that have had no leader for so long that clients should stop waiting for events.
pub(crate) type Leaderless = Arc<BTreeMap<String, BTreeSet<u32>>>;

/// Parts that a round works with.
pub(crate) struct Parts {
    pub(crate) id: NodeId,
    pub(crate) node: Node,
    /// `None` with a single lane.
    pub(crate) lanes: Option<LaneThreads>,
    pub(crate) clock: Clock,
    pub(crate) tick: Duration,
    pub(crate) observer: Arc<dyn Observer>,
    pub(crate) inbox: Arc<Inbox>,
    pub(crate) log: mpsc::Sender<LogJob>,
    pub(crate) store: StoreQueue,
    pub(crate) jobs: JobQueues,
    /// `None` in a single-node cluster.
    pub(crate) peers: Option<PeerHandle>,
    /// `None` in a single-node cluster.
    pub(crate) blocks: Option<mpsc::SyncSender<Box<BlockResponse>>>,
    /// Publishes the cluster's nodes.
    pub(crate) topology: watch::Sender<Arc<Topology>>,
    /// Publishes the records of the client APIs.
    pub(crate) facts: watch::Sender<Facts>,
    /// Publishes the catalog.
    pub(crate) contracts: watch::Sender<Contracts>,
    pub(crate) metrics: Arc<Metrics>,
    /// Publishes the keyspaces without a leader.
    pub(crate) leaderless: watch::Sender<Leaderless>,
    /// Publishes whether a reshard that slows writes has a [driver](reshard_driver).
    pub(crate) is_slowing: watch::Sender<bool>,
    /// Publishes the degraded replicas.
    pub(crate) degradation: Degradation,
    /// Publishes terms and leaders.
    pub(crate) leadership: Leadership,
    /// Publishes the node's wall time.
    pub(crate) agreed_clock: AgreedClock,
    pub(crate) recorder: Recorder,
}

/// The node, and the clients that wait for it.
pub(super) struct Rounds {
    parts: Parts,
    waiting: BTreeMap<u64, (oneshot::Sender<TimedResult>, tokio::time::Instant)>,
    /// Requests that wait for their carrier, by its token. Strong reads have their group.
    sharers: BTreeMap<u64, (Option<GroupId>, Sharers)>,
    /// Proofs of this round, with the reads that wait for them.
    proven: Vec<(ReadProof, Sharers)>,
    watches: watch_queue::Senders,
    /// Requests to shorten the state file that wait for its end.
    shrinks: Vec<oneshot::Sender<ShrinkResult>>,
    /// Statuses that were taken before this round's poll. They are sent after the poll's events are published, so that
    /// a node does not report itself ready before its client APIs know the leaders.
    statuses: Vec<(oneshot::Sender<NodeStatus>, NodeStatus)>,
    last_token: u64,
    facts_revision: u64,
    /// Notified once the node [may stop](Node::may_stop).
    stopping: Option<oneshot::Sender<()>>,
    ticks: Ticks,
    waking: Waking,
    /// The time of the last poll.
    polled: Now,
    inputs: Vec<NodeMessage>,
    outputs: Vec<Output>,
    to_peers: BTreeMap<NodeId, Vec<PeerMessage>>,
    verifying: Verifications,
}

impl Rounds {
    pub(super) fn new(parts: Parts) -> Rounds {
        Rounds {
            ticks: Ticks::new(parts.tick, Instant::now()),
            waking: Waking::new(),
            polled: parts.clock.now(),
            parts,
            waiting: BTreeMap::new(),
            sharers: BTreeMap::new(),
            proven: Vec::new(),
            watches: watch_queue::Senders::default(),
            shrinks: Vec::new(),
            statuses: Vec::new(),
            last_token: 0,
            facts_revision: 0,
            stopping: None,
            inputs: Vec::new(),
            outputs: Vec::new(),
            to_peers: BTreeMap::new(),
            verifying: Verifications::default(),
        }
    }

    /// Runs one round, and sets the inbox's deadline for the next. Messages to peers are only queued: the caller sends
    /// them.
    pub(super) fn run(&mut self) -> Result<(), Fatal> {
        let mut inputs = std::mem::take(&mut self.inputs);
        self.parts.inbox.take(&mut inputs);
        // One reading serves all inputs. It follows their arrival, which read leases and keep-alives rely on.
        let (begun, (now, now_us)) = (Instant::now(), self.parts.clock.precise_now());
        self.make_up_ticks(begun, now)?;
        self.parts.node.refine_time(now_us);
        inputs.drain(..).try_for_each(|message| self.take(now, message))?;
        self.inputs = inputs;
        if self.waiting.len() > 1 {
            self.parts.inbox.note_concurrent_requests();
        }
        let (now, now_us) = self.parts.clock.precise_now();
        self.parts.node.refine_time(now_us);
        while self.ticks.take_due(begun) {
            self.parts.node.handle(now, Input::Tick)?;
        }
        self.poll(now)?;
        let mut took_us = None;
        for output in &mut self.outputs {
            output.add_poll_time(|| {
                *took_us.get_or_insert_with(|| self.parts.clock.mono_us().saturating_sub(now_us))
            });
        }
        self.tell_facts()?;
        self.tell_leaderless(now);
        self.tell_slowing(now);
        self.parts.recorder.sample(now, &self.parts.node, &self.parts.metrics);
        self.verifying.answer(now, &self.parts.node);
        self.carry_out();
        if self.parts.node.awaits_checkpoint() {
            self.parts.store.hurry();
        }
        for (reply, status) in self.statuses.drain(..) {
            // The caller may have stopped waiting.
            let _ = reply.send(status);
        }
        if let Some(done) = self.stopping.take_if(|_| self.parts.node.may_stop(now)) {
            let _ = done.send(());
        }
        // The sleep counts from the round's beginning, so that a pause within the round postpones no ticks.
        let idle_until_ms = self.parts.node.idle_until_ms(now).filter(|_| self.stopping.is_none());
        let idle_until =
            idle_until_ms.map(|ms| begun + Duration::from_millis(ms.saturating_sub(now.mono_ms)));
        if let Some(deadline) = self.ticks.set_deadline(idle_until) {
            self.parts.inbox.set_deadline(deadline);
        }
        self.parts.metrics.round_seconds.inc_by(begun.elapsed().as_secs_f64());
        Ok(())
    }

    /// Whether a round may run without [`Rounds::wake`].
    pub(super) fn stays_awake(&mut self) -> bool {
        self.waking.stays_awake()
    }

    /// Lets the next round run after a [pause](super::waking). It may block.
    pub(super) fn wake(&mut self, runtime: &Handle) {
        if !self.stays_awake() {
            let Parts { node, peers, id, .. } = &self.parts;
            self.waking.greet_standby_side(runtime, peers.as_ref(), node.topology(), *id);
        }
    }

    /// Takes the proofs of the last round. The caller sends them after it has let readers in again.
    pub(super) fn take_proven(&mut self) -> Vec<(ReadProof, Sharers)> {
        std::mem::take(&mut self.proven)
    }

    /// Answers a read between rounds: see [`Node::read`].
    pub(super) fn read(&self, request: &Request, proof: Option<&ReadProof>) -> Result<Option<Reply>, Fatal> {
        self.parts.node.read(self.parts.clock.now(), request, proof)
    }

    /// Applies everything that was committed before the start, so that the first read includes it, even at a node
    /// that stays alone. It ends early if applying has to wait, for example for a checkpoint.
    pub(super) fn catch_up(&mut self) -> Result<(), Fatal> {
        let mut applied = None;
        loop {
            self.poll(self.parts.clock.now())?;
            self.tell_facts()?;
            self.carry_out();
            let node = &self.parts.node;
            let groups: Vec<_> = node
                .groups()
                .into_iter()
                .map(|group| (group, node.group_state(group).applied_index))
                .collect();
            let is_behind = |(group, index): &(_, u64)| {
                node.raft(*group).is_some_and(|raft| *index < raft.commit_index())
            };
            if !groups.iter().any(is_behind) || applied.as_ref() == Some(&groups) {
                return Ok(());
            }
            applied = Some(groups);
        }
    }

    fn poll(&mut self, now: Now) -> Result<(), Fatal> {
        self.polled = now;
        self.parts.agreed_clock.set(self.parts.node.corrected(now), self.parts.node.reached_wall_ms(now));
        let lanes = self.parts.lanes.as_mut().map(|lanes| lanes as &mut dyn Lanes);
        self.parts.node.poll_on(now, lanes, &mut self.outputs)
    }

    /// Passes the ticks that the node has slept through, each with the time at which it was due.
    fn make_up_ticks(&mut self, begun: Instant, now: Now) -> Result<(), Fatal> {
        while let Some(late) = self.ticks.take_postponed(begun) {
            let late_ms = (late.as_millis() as u64).min(now.mono_ms - self.polled.mono_ms);
            let due = Now { mono_ms: now.mono_ms - late_ms, wall_ms: now.wall_ms.saturating_sub(late_ms) };
            self.parts.node.handle(due, Input::Tick)?;
        }
        Ok(())
    }

    fn take(&mut self, now: Now, message: NodeMessage) -> Result<(), Fatal> {
        match message {
            NodeMessage::Input(input) => {
                if let Input::Unwatch { token } = &*input {
                    self.watches.remove(*token);
                }
                self.parts.node.handle(now, *input)
            }
            NodeMessage::Peer(from, message, _) => self.parts.node.handle(now, Input::Peer { from, message }),
            // The client has disconnected, so the cluster need not do the work.
            NodeMessage::Client(ClientRequest { reply, deadline, .. }) if reply.is_closed() => {
                self.parts.observer.on_abandoned(deadline, Journey::default());
                Ok(())
            }
            NodeMessage::Client(ClientRequest { mut request, deadline_ms, deadline, reply, carrier }) => {
                self.last_token += 1;
                let token = self.last_token;
                if let Some(sharers) = carrier.and_then(|carrier| carrier.close(&mut request)) {
                    self.sharers.insert(token, (self.parts.node.group_of_read(&request), sharers));
                }
                self.waiting.insert(token, (reply, deadline));
                self.parts.node.handle(now, Input::Client { token, request: *request, deadline_ms })
            }
            NodeMessage::Watch { token, request, events } => {
                self.watches.insert(token, events);
                self.parts.node.handle(now, Input::Watch { token, request })
            }
            NodeMessage::Status(reply) => {
                self.statuses.push((reply, self.parts.node.status(now)));
                Ok(())
            }
            NodeMessage::Shrink(reply) => {
                self.shrinks.retain(|reply| !reply.is_closed());
                self.shrinks.push(reply);
                self.parts.node.shrink(now);
                Ok(())
            }
            NodeMessage::Rebuild { keyspace, reply } => {
                let _ = reply.send(self.parts.node.rebuild(&keyspace));
                Ok(())
            }
            NodeMessage::TransferLeadership { keyspace, to, reply } => {
                let _ = reply.send(self.parts.node.transfer_leadership(&keyspace, to));
                Ok(())
            }
            NodeMessage::PrepareStop(done) => {
                self.parts.node.prepare_stop(now);
                self.stopping = Some(done);
                Ok(())
            }
            NodeMessage::View { keyspace, shard, session, index, reply } => {
                let _ = reply.send(self.parts.node.view_shard(now, &keyspace, shard, &session, index));
                Ok(())
            }
            NodeMessage::Fork { keyspace, shard, fork: (cut, index), reply } => {
                let _ = reply.send(self.parts.node.forked_shard(&keyspace, shard, cut, index));
                Ok(())
            }
            NodeMessage::Sender { order, reply } => {
                let _ = reply.send(self.parts.node.lend_sender(now, &order));
                Ok(())
            }
            NodeMessage::ScanSizes { keyspace, mut scan, reply } => {
                let begun = Instant::now();
                let result = self.parts.node.scan_sizes(&keyspace, &mut scan);
                let _ = reply.send(result.map(|()| (scan, begun.elapsed())));
                Ok(())
            }
            NodeMessage::Scrub { keyspace, shard, verify, reply } => {
                self.verifying.begin(now, &mut self.parts.node, (&keyspace, shard, verify), reply);
                Ok(())
            }
        }
    }

    /// Publishes the records before any response, so that a client that learns of a change finds it here.
    fn tell_facts(&mut self) -> Result<(), Fatal> {
        let revision = self.parts.node.facts_revision();
        if revision != self.facts_revision {
            self.facts_revision = revision;

            self.parts.facts.send_replace(Arc::new(self.parts.node.facts()?));
            let contracts = contracts_of(&self.parts.node, &self.parts.contracts.borrow())?;
            self.parts.contracts.send_replace(contracts);
            // A reader of a group's leader must find the group's origin.
            self.parts.leadership.follow(self.parts.node.shard_holders());
        }
        let topology = self.parts.node.topology();
        if !Arc::ptr_eq(topology, &self.parts.topology.borrow()) {
            self.parts.topology.send_replace(topology.clone());
        }
        Ok(())
    }

    fn tell_leaderless(&mut self, now: Now) {
        let mut leaderless = BTreeMap::<String, BTreeSet<u32>>::new();
        for (group, keyspace) in self.parts.node.shards_without_leader(now) {
            leaderless.entry(keyspace.to_owned()).or_default().extend(group.shard_number());
        }
        if leaderless != **self.parts.leaderless.borrow() {
            self.parts.leaderless.send_replace(Arc::new(leaderless));
        }
    }

    fn tell_slowing(&self, now: Now) {
        let Parts { node, id, contracts, is_slowing, .. } = &self.parts;
        let slows = !contracts.borrow().slowing.is_empty() && reshard_driver::exists(node, *id, now);
        if slows != *is_slowing.borrow() {
            is_slowing.send_replace(slows);
        }
    }

    fn carry_out(&mut self) {
        for output in self.outputs.drain(..) {
            match output {
                Output::Send { to, message } => self.to_peers.entry(to).or_default().push(message),
                Output::SendBlock(response) => {
                    if let Some(blocks) = &self.parts.blocks {
                        // If the queue is full, the peer asks again.
                        drop(blocks.try_send(response));
                    }
                }
                // Sending fails only when the receiving thread has ended, which ends the process.
                Output::Write(batch) => drop(self.parts.log.send(LogJob::Write(batch))),
                Output::Retain(first_needed) => drop(self.parts.log.send(LogJob::Retain(first_needed))),
                Output::Checkpoint(job) => self.parts.store.push(StoreJob::Checkpoint(job)),
                Output::Install(job) => self.parts.store.push(StoreJob::Install(job)),
                Output::Reclaim(job) => self.parts.store.push(StoreJob::Reclaim(job)),
                Output::Shrink(job) => self.parts.store.push(StoreJob::Shrink(job)),
                Output::LongJob(job) => self.parts.jobs.push(job),
                Output::Span(span) => self.parts.observer.on_forwarded(*span),
                Output::Reply { token, result, journey } => {
                    let (reply, deadline) = self.waiting.remove(&token).expect("a client is answered once");
                    match (self.sharers.remove(&token), &result) {
                        (Some((Some(group), sharers)), Ok(reply)) => {
                            let proof = ReadProof::of(group, &reply.receipt);
                            self.proven.extend(proof.map(|proof| (proof, sharers)));
                        }
                        (Some((None, sharers)), Ok(reply)) => sharers.send_renewals(reply),
                        (None, _) | (_, Err(_)) => {}
                    }
                    if reply.send((result, journey)).is_err() {
                        self.parts.observer.on_abandoned(deadline, journey);
                    }
                }
                Output::Watch { token, event } => self.watches.send(token, event),
                Output::Disconnect { peer, reason } => {
                    if let Some(peers) = &self.parts.peers {
                        peers.disconnect(peer, &reason);
                    }
                }
                Output::Event(event) => {
                    self.parts.metrics.leaders.note(&event);
                    self.parts.metrics.provisional.note(&event);
                    self.parts.degradation.note(&event);
                    self.parts.leadership.note(&event);
                    self.parts.recorder.note(self.parts.agreed_clock.wall_ms(), &event);
                    log_event(&event);
                    if let NodeEvent::Shrunk { asked: true, shrunk } = event {
                        for reply in self.shrinks.drain(..) {
                            // The caller may have stopped waiting.
                            let _ = reply.send(shrunk);
                        }
                    }
                }
            }
        }
        for StepFailure { step, keyspace, code } in self.parts.node.take_failures() {
            self.parts.metrics.background.note(step, keyspace.as_deref(), None, &code);
        }
        self.watches.flush();
        for (to, messages) in std::mem::take(&mut self.to_peers) {
            if let Some(peers) = &self.parts.peers {
                peers.queue(to, messages);
            }
        }
    }
}

/// Contracts in a node's replica of the catalog.
pub(crate) fn contracts_of(node: &Node, before: &Catalog) -> Result<Contracts, Fatal> {
    let (known, now) = (node.known_keyspaces()?, Instant::now());
    let ended = |(name, phase): (&String, &ReshardPhase)| {
        let at = if let ReshardPhase::Ended(at) = *phase { at } else { now };
        (now - at < RESHARD_OPENS_WITHIN).then(|| (name.clone(), ReshardPhase::Ended(at)))
    };
    let (mut reshards, mut slowing) =
        (BTreeMap::from_iter(before.reshards.iter().filter_map(ended)), BTreeMap::new());
    let successors = known.iter().filter_map(|it| split_successor(&it.name));
    reshards.extend(successors.map(|(name, _)| (name.to_owned(), ReshardPhase::Pausing)));
    for RunningReshard { keyspace, is_paused, progress, .. } in node.reshards() {
        if let Some(progress) = progress.filter(|progress| progress.write_delay_ms > 0) {
            slowing.insert(keyspace.clone(), progress.write_delay_ms);
        }
        reshards.extend((!is_paused).then_some((keyspace, ReshardPhase::Copying)));
    }
    Ok(Arc::new(Catalog {
        reshards,
        slowing,
        first_groups: known.iter().map(|keyspace| (keyspace.name.clone(), keyspace.group)).collect(),
        contracts: known.into_iter().map(|keyspace| (keyspace.name, keyspace.contract)).collect(),
        cluster_version: node.cluster_version(),
        revisions_from: node.revisions_from().collect(),
        origins: node.origins().collect(),
    }))
}
