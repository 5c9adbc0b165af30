//! The node itself: recovery, and the two calls that its driver makes.

use std::collections::BTreeMap;

use keyspace::{Query, Txn};
use leaderless::Replica;
use raft_group::RaftGroup;
use rand_chacha::ChaCha8Rng;
use rand_core::{RngCore, SeedableRng};
use storage::{GroupState, ReadRows, ScrubJob, Store, StoreError, wal::Recovered};
use types::{GroupId, Hlc, NodeId, Now, Problem};
use wire::PeerBody;

use crate::{
    api::{Fatal, Input, NodeConfig, Op, Output, Request},
    catalog::Catalog,
    clock::NodeClock,
    degrade::{self, Fallback},
    disk::Disk,
    engine::{Effect, Host},
    leaderless::LeaderlessGroups,
    members::{Peers, roster::Standing},
    paxos::PaxosGroups,
    problems,
    raft::{RaftGroups, group::Group},
    router::Router,
    watch::Watches,
};

/// Name under which the meta group appears in status; no keyspace may have it.
pub const META_NAME: &str = "meta";

/// Lends an engine, which is another field of the node, what it needs for one call.
macro_rules! host {
    ($node:ident, $now:expr, $effects:ident) => {
        Host {
            now: $now,
            boot: $node.boot,
            cluster_version: $node.catalog.upgrade.version(),
            config: &$node.config,
            directory: &$node.router.directory,
            peers: &$node.peers,
            store: &mut $node.disk.store,
            log: &mut $node.disk.log,
            pending_requests: $node.router.requests.len(),
            ids: &mut $node.router.requests.ids,
            space: &mut $node.disk.space,
            effects: &mut $effects,
        }
    };
}

/// One node. The crate's documentation says how to drive it.
#[derive(Debug)]
pub struct Node {
    pub(crate) config: NodeConfig,
    /// Random number of this start.
    pub(crate) boot: u64,
    pub(crate) clock: NodeClock,
    pub(crate) router: Router,
    pub(crate) raft: RaftGroups,
    pub(crate) paxos: PaxosGroups,
    pub(crate) leaderless: LeaderlessGroups,
    /// The fallbacks of Raft shards that have one.
    pub(crate) fallbacks: BTreeMap<GroupId, Fallback>,
    pub(crate) disk: Disk,
    pub(crate) catalog: Catalog,
    pub(crate) peers: Peers,
    pub(crate) watches: Watches,
    pub(crate) standing: Standing,
    /// The process is about to stop: others are to lead.
    pub(crate) is_stopping: bool,
    pub(crate) outbox: Vec<Output>,
}

impl Node {
    /// Builds a node from what its disk holds.
    ///
    /// # Errors
    /// When the log and the state store do not fit together. Nothing on disk is changed.
    pub fn recover(now: Now, config: NodeConfig, log: Recovered, store: Store) -> Result<Node, Fatal> {
        types::planted!(storage::planted::plant(config.planted.map(|bug| format!("{bug:?}")).as_deref()));
        let boot = ChaCha8Rng::seed_from_u64(config.seed).next_u64();
        let batch_bytes_max = (config.limits.segment_bytes / 4).clamp(1, 8 * 1024 * 1024);
        let differing = storage::differing::list(&*store.files()).map_err(StoreError::from)?;
        let mut node = Node {
            boot,
            clock: NodeClock::default(),
            router: Router::default(),
            raft: RaftGroups::new(now, differing),
            paxos: PaxosGroups::new(config.node, boot),
            leaderless: LeaderlessGroups::default(),
            fallbacks: BTreeMap::new(),
            disk: Disk::new(store, log.groups, batch_bytes_max),
            catalog: Catalog::default(),
            peers: Peers::new(&config.timing),
            watches: Watches::default(),
            standing: Standing::default(),
            is_stopping: false,
            outbox: Vec::new(),
            config,
        };
        node.start_raft(now, META_NAME.to_string(), GroupId::META)?;
        let recorded = node.known_keyspaces()?;
        node.follow_catalog(now, recorded)?;
        Ok(node)
    }

    /// Takes in one event.
    ///
    /// # Errors
    /// [`Fatal`]: stop the process and keep the files.
    pub fn handle(&mut self, now: Now, input: Input) -> Result<(), Fatal> {
        self.clock.set_wall(now);
        match input {
            Input::Tick => self.on_tick(now)?,
            Input::Standing(standing) => self.standing = standing,
            // What this node would say in answer could rest on a vote that it has forgotten.
            Input::Peer { .. } if self.standing != Standing::Member => {}
            Input::Peer { from, message } => {
                self.clock.observe(Hlc(message.hlc));
                self.on_peer(now, from, message)?;
            }
            Input::PeerDown(peer) => self.on_peer_down(now, peer),
            Input::PeerReplaced(peer) => {
                self.raft.forget_acknowledged(peer);
            }
            Input::DecideAnew { run } => self.paxos.decide_anew(run),
            Input::Client { token, request, deadline_ms } => {
                self.receive_request(now, token, request, deadline_ms);
            }
            Input::Watch { token, request } => self.receive_watch(now, token, request),
            Input::WatchCredit { token, bytes } => self.watches.credit(token, bytes),
            Input::WatchAsk { token } => {
                if !self.router.unknown.ask(token) {
                    self.watches.ask(token);
                }
            }
            Input::Unwatch { token } => {
                self.router.unknown.unwatch(token);
                self.watches.remove(token);
            }
            Input::Written { seq, took_us } => {
                self.disk.log_speed.on_synced(now, took_us);
                for (group, ready) in self.disk.log.written(seq) {
                    if self.raft.written(group, ready) {
                        continue;
                    }
                    if let Some(fallback) =
                        group.provisional_log_of().and_then(|shard| self.fallbacks.get_mut(&shard))
                    {
                        fallback.written(ready);
                    } else if self.leaderless.replica(group).is_some() {
                        self.with_leaderless(now, |engine, host| engine.written(host, group, ready))?;
                    } else {
                        self.paxos.written(group, ready);
                    }
                }
            }
            Input::Space { free_bytes, log_is_full } => self.on_space(now, free_bytes, log_is_full),
            Input::CheckpointDone(done) => self.on_checkpoint_done(now, done)?,
            Input::InstallDone(done) => {
                if !self.with_raft(now, |engine, host| engine.on_install_done(host, done))? {
                    // Its keyspace was deleted meanwhile: only now there are rows to be removed.
                    self.find_deleted();
                }
            }
            Input::ReclaimDone(done) => self.on_reclaim_done(now, done),
            Input::ShrinkDone(done) => self.on_shrink_done(now, done)?,
        }
        Ok(())
    }

    /// Does all work that has become possible, and appends what the driver must carry out.
    /// Call it after every round of [`Node::handle`].
    ///
    /// # Errors
    /// [`Fatal`]: stop the process and keep the files.
    pub fn poll(&mut self, now: Now, out: &mut Vec<Output>) -> Result<(), Fatal> {
        self.clock.set_wall(now);
        self.follow_space(now);
        // First, so that requests that a change of leaders set free find the new one in this poll.
        self.with_raft(now, RaftGroups::follow_roles);
        self.admit_known(now);
        self.route(now)?;
        self.router.more_to_do = false;
        self.poll_raft(now)?;
        self.poll_fallbacks(now)?;
        if self.router.more_to_do {
            self.route(now)?;
            self.poll_raft(now)?;
        }
        self.with_paxos(now, PaxosGroups::poll)?;
        if std::mem::take(&mut self.catalog.changed) {
            let recorded = self.known_keyspaces()?;
            self.follow_catalog(now, recorded)?;
        }
        self.create_configured_keyspaces();
        self.admit_known(now);
        self.expire(now);
        self.answer_catalog(now);
        self.serve_watches(now)?;
        self.begin_checkpoint(now);
        self.reclaim(now);
        self.shrink_when_due(now)?;
        self.send_pulses(now);
        self.stamp_messages();
        out.append(&mut self.outbox);
        out.extend(self.disk.log.drain().into_iter().map(Output::Write));
        Ok(())
    }

    fn poll_raft(&mut self, now: Now) -> Result<(), Fatal> {
        self.raft
            .ids()
            .into_iter()
            .try_for_each(|id| self.with_raft(now, |engine, host| engine.poll(host, id)))
    }

    fn on_tick(&mut self, now: Now) -> Result<(), Fatal> {
        self.peers.suspicion.on_tick(now);
        types::planted!(self.planted_takes_suspected_for_lost(now));
        self.disk.log.on_tick();
        let (is_stopping, log_sync_us) = (self.is_stopping, self.log_sync_us(now));
        self.with_raft(now, |engine, host| {
            engine.hand_over_when_full(host);
            if is_stopping {
                engine.hand_over_to_stop(host);
            }
            engine.hand_over_when_slow(host, log_sync_us);
            engine.decide_lost(host)?;
            engine.bound_lost(host);
            engine.keep_ages_known(host);
            Ok::<(), Fatal>(())
        })?;
        self.tick_upgrade(now);
        self.repeat_unanswered(now);
        self.watches.on_tick();
        self.paxos.tick();
        self.with_leaderless(now, LeaderlessGroups::tick)?;
        self.keep_waiting_leases(now);
        let takes_part = self.standing == Standing::Member;
        self.with_raft(now, |engine, host| engine.tick(host, takes_part))
    }

    /// With the bug planted: a number by local count, as if all nodes started keyspaces in one order.
    #[cfg(feature = "planted")]
    pub(crate) fn planted_group(&self, id: GroupId) -> GroupId {
        match self.config.planted {
            Some(raft_group::Planted::GroupByCount) => {
                GroupId::of_keyspace(1 + self.router.directory.len() as u64)
            }
            _ => id,
        }
    }

    pub(crate) fn start_raft(&mut self, now: Now, name: String, id: GroupId) -> Result<(), Fatal> {
        let log = self.disk.unclaimed.remove(&id);
        self.with_raft(now, |engine, host| engine.start(host, name, id, log))
    }

    /// Starts the fallback of a group, if the group is a Raft shard on this node and has none.
    pub(crate) fn start_fallback(&mut self, now: Now, group: GroupId) -> Result<(), Fatal> {
        let name = self.raft.get(group).map(Group::name).filter(|_| !self.fallbacks.contains_key(&group));
        let Some((name, keyspace)) = name.and_then(|name| Some((name, self.router.directory.get(name)?)))
        else {
            return Ok(());
        };
        let shard = (name.to_owned(), (group.0 - keyspace.group.0) as u32, group);
        let (log, mut effects) = (self.disk.unclaimed.remove(&group.provisional_log()), Vec::new());
        self.fallbacks.insert(group, Fallback::start(&mut host!(self, now, effects), shard, log)?);
        self.carry_out(now, effects);
        Ok(())
    }

    /// All members, this node included.
    pub fn members(&self) -> &[NodeId] {
        &self.config.members
    }

    /// Groups that run on this node, meta first.
    pub fn groups(&self) -> Vec<GroupId> {
        self.raft.ids()
    }

    /// Groups of leaderless keyspaces with a replica on this node.
    pub fn leaderless_groups(&self) -> Vec<GroupId> {
        self.leaderless.groups()
    }

    /// This node's replica of a group of a leaderless keyspace, for status and checks.
    pub fn leaderless_replica(&self, group: GroupId) -> Option<&Replica> {
        self.leaderless.replica(group)
    }

    /// Groups of Paxos keyspaces with an acceptor on this node.
    pub fn paxos_groups(&self) -> Vec<GroupId> {
        self.paxos.groups()
    }

    /// Groups with rows in the state store, those of deleted keyspaces included that are not removed yet.
    pub fn stored_groups(&self) -> Vec<GroupId> {
        self.disk.store.groups()
    }

    /// A group's consensus state, for status and checks.
    pub fn raft(&self, group: GroupId) -> Option<&RaftGroup> {
        self.raft.get(group).map(Group::raft)
    }

    /// A group's applied state.
    pub fn group_state(&self, group: GroupId) -> GroupState {
        self.disk.store.state(group)
    }

    /// The group of a keyspace's first shard.
    ///
    /// # Errors
    /// `KEYSPACE_NOT_FOUND`.
    pub fn keyspace_group(&self, name: &str) -> Result<GroupId, Problem> {
        self.keyspace_groups(name).map(|groups| groups[0])
    }

    /// The revision above which those of a group are: not 0 if its keyspace may have had a predecessor of its name.
    pub fn group_revisions_from(&self, group: GroupId) -> u64 {
        self.router.directory.of_group(group).map_or(0, |keyspace| keyspace.revisions_from)
    }

    /// The same, if this node knows it.
    pub fn known_keyspace_group(&self, name: &str) -> Option<GroupId> {
        self.router.directory.get(name).map(|keyspace| keyspace.group)
    }

    /// The groups of a keyspace's shards, in order.
    ///
    /// # Errors
    /// `KEYSPACE_NOT_FOUND`.
    pub fn keyspace_groups(&self, name: &str) -> Result<Vec<GroupId>, Problem> {
        let keyspace = self.router.directory.get(name).ok_or_else(|| problems::keyspace_not_found(name))?;
        Ok(keyspace.groups().collect())
    }

    /// Events and versions that the history of a group holds here, for checks. Reads them all.
    ///
    /// # Errors
    /// When the store cannot be read.
    pub fn history_records(&self, group: GroupId) -> Result<(u64, u64), StoreError> {
        keyspace::history::count_records(&self.disk.store, group)
    }

    /// Recomputes a group's state hash from its rows, verifying every checksum on the way. Blocks for as
    /// long as reading the whole group takes.
    ///
    /// # Errors
    /// When the store cannot be read or a checksum does not match.
    pub fn scrub(&self, group: GroupId) -> Result<u128, StoreError> {
        self.disk.store.scrub(group)
    }

    /// Verifying a group's checkpoint as a job that runs off the loop, and the state whose hash it
    /// must find.
    pub fn scrub_job(&self, group: GroupId) -> (ScrubJob, GroupState) {
        (self.disk.store.scrub_job(group), self.disk.store.checkpointed(group))
    }

    pub(crate) fn send(&mut self, group: GroupId, to: NodeId, body: PeerBody) {
        let message = wire::PeerMessage { group: group.0, body: Some(body), ..Default::default() };
        self.outbox.push(Output::Send { to, message });
    }

    pub(crate) fn disconnect(&mut self, peer: NodeId, reason: impl Into<String>) {
        self.outbox.push(Output::Disconnect { peer, reason: reason.into() });
    }

    /// Calls the engine of Raft groups, and carries out what it wants done.
    pub(crate) fn with_raft<T>(
        &mut self,
        now: Now,
        call: impl FnOnce(&mut RaftGroups, &mut Host<'_>) -> T,
    ) -> T {
        let mut effects = Vec::new();
        let result = call(&mut self.raft, &mut host!(self, now, effects));
        self.carry_out(now, effects);
        result
    }

    /// As [`Node::with_raft`], for Paxos groups.
    pub(crate) fn with_paxos<T>(
        &mut self,
        now: Now,
        call: impl FnOnce(&mut PaxosGroups, &mut Host<'_>) -> T,
    ) -> T {
        let mut effects = Vec::new();
        let result = call(&mut self.paxos, &mut host!(self, now, effects));
        self.carry_out(now, effects);
        result
    }

    /// As [`Node::with_raft`], for leaderless groups.
    pub(crate) fn with_leaderless<T>(
        &mut self,
        now: Now,
        call: impl FnOnce(&mut LeaderlessGroups, &mut Host<'_>) -> T,
    ) -> T {
        let mut effects = Vec::new();
        let result = call(&mut self.leaderless, &mut host!(self, now, effects));
        self.carry_out(now, effects);
        result
    }

    /// As [`Node::with_raft`], for the fallback of a shard that has one.
    pub(crate) fn with_fallback<T>(
        &mut self,
        now: Now,
        group: GroupId,
        call: impl FnOnce(&mut Fallback, &mut Host<'_>, &degrade::Replica) -> Result<T, Fatal>,
    ) -> Result<T, Fatal> {
        let raft = self.raft.get(group).expect("a fallback runs beside its Raft group");
        let replica = degrade::Replica {
            leader: raft.raft().leader(),
            is_sound: self.standing == Standing::Member && raft.differs().is_none(),
            is_behind: raft.known_index() > self.disk.store.state(group).applied_index,
            facts: self.raft.watch_facts(&self.disk.store, &self.config, now, group),
        };
        let fallback = self.fallbacks.get_mut(&group).expect("the caller started it");
        let mut effects = Vec::new();
        let host = &mut host!(self, now, effects);
        let result = fallback.follow(host, &replica).and_then(|()| call(fallback, host, &replica));
        self.carry_out(now, effects);
        result
    }

    fn carry_out(&mut self, now: Now, effects: Vec<Effect>) {
        for effect in effects {
            match effect {
                Effect::Output(output) => self.outbox.push(output),
                Effect::Answer { id, body, facts } => self.answer_with(id, body, *facts),
                Effect::Refuse { id, problem } => self.answer(id, Err(problem)),
                Effect::Retry { id } => self.router.requests.retry(id, 0),
                Effect::Repeat { id } => drop(self.router.requests.retry_repeatable(id, 0)),
                Effect::LeaderKnown { group, leader } => self.router.requests.leave_others(group, leader),
                Effect::Ask { origin, request, group, deadline_ms } => {
                    self.take_request(origin, request, group, deadline_ms, 1);
                }
                Effect::ProbeLeader { origin, keyspace, group, deadline_ms, leader } => {
                    let request = Request::new(keyspace, Op::Query(Query::Txn(Txn::default())));
                    let id = self.router.requests.insert(origin, request, Some(group), deadline_ms, 1);
                    if let Some(leader) = leader {
                        self.forward(now, id, group, leader);
                    }
                }
                Effect::EndWatches { group, problem } => self.end_watches(group, &problem),
                Effect::KeyspacesChanged => self.catalog.changed = true,
            }
        }
    }
}
