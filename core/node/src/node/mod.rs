//! The coordinator: it owns the parts, lends them what a call needs, and passes their results on.
//!
//! | module | content |
//! |---|---|
//! | `handle`, `poll` | the driver's two calls |
//! | `idle` | the time until which the driver may omit both |
//! | `read` | reads between those calls, on any thread |
//! | `arrivals` | clients' requests and watches, until their keyspace is known |
//! | `requests` | the node's part of a request's path: submit, route, expire |
//! | `tasks` | start and resumption of requests with several steps |
//! | `commits` | the tasks of transactions across shards |
//! | `routes`, `remote` | shards that no replica serves here: their leaders, requests and watches |
//! | `sessions` | checks of the positions in session tokens and frontiers |
//! | `lanes` | the queues of lanes, and the state that lanes borrow during a poll |
//! | `keyspaces` | start and stop of groups |
//! | `replicas` | start, report and erasure of the replicas of placed shards |
//! | `reshards` | the jobs and the senders of reshards |
//! | `topology` | nodes that join and leave |
//! | `placer` | the facts for the placer, and the writes of its steps |
//! | `standby` | the cuts of the standby side, and the checkpoints that wait for them |
//! | `failures` | failed steps of background work, for the log and the metrics |
//! | `scrub` | the background search for damaged files |
//! | `inspect`, `operations` | read-only access, and operators' commands |

mod arrivals;
mod commits;
mod cuts;
mod failures;
mod handle;
mod health;
mod idempotency;
mod idle;
mod inspect;
mod keyspaces;
mod lanes;
mod operations;
mod placer;
mod poll;
mod read;
mod remote;
mod replicas;
mod requests;
mod reshards;
mod routes;
mod scrub;
mod sessions;
mod standby;
mod tasks;
mod topology;

use std::sync::Arc;

use keyspace::{Query, Txn};
use rand_chacha::ChaCha8Rng;
use rand_core::{Rng, SeedableRng};
use storage::{Store, scrub::Scrubber, wal::RecoveredWal};
use types::{GroupId, Now, Topology};

use crate::{
    api::{Fatal, NodeConfig, NodeEvent, Op, Output, Request, participation::Participation},
    catalog::{Catalog, reshard_job::driver::ReshardDriver},
    clock::NodeClock,
    commit::{Ledger, copies::RequestCopies},
    degrade::{self, Fallback},
    directory::{Directory, META_NAME},
    disk::{Disk, pacing::PacedBacklog},
    dispatcher::Dispatchers,
    engine::{Effect, EngineContext, SPARE_ITEMS_MAX},
    engines::Engines,
    lanes::Queue,
    members::{Peers, wall_clocks::WallClocks},
    outbox::Outbox,
    request::Submission,
    request_path::RequestPath,
    router::{Router, positions::PositionChecks, unknown_keyspaces::UnknownKeyspaces},
    senders::Senders,
    spread::{StreamRouting, copier::Copiers},
    tasks::{Shared, Tasks},
    watch::{ChangeReads, Watches},
};

/// One node. The crate's documentation says how to drive it.
#[derive(Debug)]
pub struct Node {
    config: NodeConfig,
    /// Random number of this start.
    boot: u64,
    standing: Participation,
    clock: NodeClock,
    wall_clocks: WallClocks,
    directory: Directory,
    unknown: UnknownKeyspaces,
    checks: PositionChecks,
    /// Inputs that wait for the next poll, by lane. A node with one lane queues nothing.
    queues: Vec<Queue>,
    router: Router,
    tasks: Tasks,
    ledger: Shared<Ledger>,
    request_copies: RequestCopies,
    streams: StreamRouting,
    copiers: Copiers,
    dispatchers: Dispatchers,
    senders: Senders,
    reshard_driver: ReshardDriver,
    engines: Engines,
    disk: Disk,
    /// `None` until the driver starts the scrub.
    scrubber: Option<Scrubber>,
    /// Writes to groups without a leader that wait for checkpoints.
    paced: PacedBacklog,
    catalog: Catalog,
    peers: Peers,
    steering: topology::Steering,
    /// Time at which the replicas of placed shards are next examined.
    replicas_due_ms: u64,
    placer: placer::PlacerTimes,
    standby: standby::StandbyState,
    watches: Watches,
    change_reads: ChangeReads,
    outbox: Outbox,
    failures: failures::Failures,
    /// An empty buffer, which saves an allocation in each call of an engine.
    spare_effects: Vec<Effect>,
}

impl Node {
    /// Builds a node from its recovered log and state store.
    ///
    /// # Errors
    /// When the log and the state store do not fit together. Nothing on disk is changed.
    pub fn recover(now: Now, config: NodeConfig, log: RecoveredWal, store: Store) -> Result<Node, Fatal> {
        types::planted!(types::Planted::plant(config.planted));
        let boot = ChaCha8Rng::seed_from_u64(config.seed).next_u64();
        let mut node = Node {
            boot,
            standing: Participation::default(),
            clock: NodeClock::default(),
            wall_clocks: WallClocks::new(now),
            directory: Directory::default(),
            unknown: UnknownKeyspaces::default(),
            checks: PositionChecks::default(),
            queues: (0..config.lanes).map(|_| Queue::new()).collect(),
            router: Router::new(boot),
            tasks: Tasks::default(),
            ledger: Shared::default(),
            request_copies: RequestCopies::default(),
            streams: StreamRouting::default(),
            copiers: Copiers::default(),
            senders: Senders::default(),
            reshard_driver: ReshardDriver::default(),
            dispatchers: Dispatchers::default(),
            failures: Vec::new(),
            engines: Engines::new(now, config.node, boot, &store)?,
            disk: Disk::new(store, log.groups, &config.limits),
            scrubber: None,
            paced: PacedBacklog::default(),
            catalog: Catalog::default(),
            peers: Peers::new(&config.timing),
            steering: topology::Steering::default(),
            replicas_due_ms: 0,
            placer: placer::PlacerTimes::default(),
            standby: standby::StandbyState::default(),
            watches: Watches::default(),
            change_reads: ChangeReads::default(),
            outbox: Outbox::default(),
            spare_effects: Vec::new(),
            config,
        };
        node.directory.set_topology(Arc::new(Topology::founding(&node.config.founders)));
        let log = node.disk.claim_log(GroupId::META);
        node.with_engines(now, |engines, context| {
            engines.raft.start(context, META_NAME.into(), GroupId::META, log)
        })?;
        node.follow_catalog(now)?;
        Ok(node)
    }

    /// Sets the clock for Redis' `TIME`. Without it, programs get the wall clock of their poll.
    pub fn set_time_source(&mut self, source: Arc<dyn redis::TimeSource>) {
        self.engines.raft.set_time_source(source);
    }

    /// States the monotonic time of the next call in microseconds. Without it, the phases of requests are whole
    /// milliseconds.
    pub fn refine_time(&mut self, mono_us: u64) {
        self.router.advance_to_us(mono_us);
    }

    /// Calls the engines, and then carries out their effects.
    fn with_engines<T>(
        &mut self,
        now: Now,
        call: impl FnOnce(&mut Engines, &mut EngineContext<'_>) -> T,
    ) -> T {
        let mut effects = std::mem::take(&mut self.spare_effects);
        let allowance = self.disk.allowance(now, &self.config.limits);
        let (store, log, space) = self.disk.lend();
        let mut context = EngineContext {
            now,
            boot: self.boot,
            cluster_version: self.catalog.cluster_version(),
            config: &self.config,
            directory: &self.directory,
            peers: &self.peers,
            pending_requests: self.router.len(),
            allowance,
            ids: self.router.lend_ids(),
            store,
            log,
            space,
            effects: &mut effects,
        };
        let result = call(&mut self.engines, &mut context);
        if !effects.is_empty() {
            self.carry_out(now, &mut effects);
            effects.shrink_to(SPARE_ITEMS_MAX);
        }
        self.spare_effects = effects;
        result
    }

    /// As [`Node::with_engines`], for the fallback of a shard that has one.
    fn with_fallback<T>(
        &mut self,
        now: Now,
        group: GroupId,
        call: impl FnOnce(&mut Fallback, &mut EngineContext<'_>, &degrade::Replica) -> Result<T, Fatal>,
    ) -> Result<T, Fatal> {
        let standing = self.standing;
        self.with_engines(now, |engines, context| engines.with_fallback(context, standing, group, call))
    }

    fn carry_out(&mut self, now: Now, effects: &mut Vec<Effect>) {
        for effect in effects.drain(..) {
            match effect {
                Effect::Output(output) => {
                    if let Output::Event(
                        NodeEvent::Role { group, .. } | NodeEvent::MembersChanged { group, .. },
                    ) = &output
                    {
                        self.router.routes.on_replica_changed(*group);
                    }
                    if let Output::Event(NodeEvent::BlockDamaged { file, position }) = &output {
                        self.on_file_damaged(now, file, *position);
                    }
                    self.outbox.push(output);
                }
                Effect::Answer { id, body, facts } => self.answer_with(id, body, *facts),
                Effect::Refuse { id, problem } => self.answer(id, Err(problem)),
                Effect::Enter { id, phase } => drop(self.router.enter(id, phase)),
                Effect::Retry { id } => self.router.retry(id, 0),
                Effect::Repeat { id } => drop(self.router.retry_repeatable(id, 0)),
                Effect::LeaderKnown { group, leader } => self.router.leave_others(group, leader),
                Effect::ProgramApplied { id, answer } => {
                    if self.router.on_program_applied(&self.directory, id)
                        && let Some((body, facts)) = answer
                    {
                        types::mark!("program_answered_from_log");
                        self.answer_with(id, body, *facts);
                    }
                }
                Effect::TermApplied { group, term } => self.router.on_term_applied(group, term),
                Effect::ReviewGuests { group, term } => self.review_guests(group, term),
                Effect::LogSkipped { group } => self.router.on_log_skipped(group),
                Effect::Ask { origin, request, group, deadline_ms } => {
                    self.submit(Submission { group, ..Submission::new(origin, request, deadline_ms) });
                }
                Effect::ProbeLeader { origin, keyspace, group, deadline_ms, leader } => {
                    let request = Request::new(keyspace, Op::Query(Query::Txn(Txn::default())));
                    let probe = Submission::new(origin, request, deadline_ms);
                    let id = self.router.insert(Submission { group: Some(group), ..probe });
                    if let Some(leader) = leader {
                        self.router.forward(now, &self.engines.raft, id, group, leader, &mut self.outbox);
                    }
                }
                Effect::EndWatches { group, problem } => {
                    self.watches.end_all(group, &problem, &mut self.outbox)
                }
                Effect::AtHome { id, group, term, is_contended } => {
                    self.begin_at_home(id, group, term, is_contended)
                }
                Effect::KeyspacesChanged => self.catalog.on_changed(),
            }
        }
    }
}
