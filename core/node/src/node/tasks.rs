//! The node's side of [tasks](crate::tasks): it begins them, resumes them, and submits their steps.

use keyspace::Query;
use types::{GroupId, Now, Problem};

use super::{Node, arrivals::needs_keyspace};
use crate::{
    api::{
        Op, Request,
        background::BackgroundStep,
        catalog::{CatalogOp, ReshardOp},
        placer::PlacerOp,
    },
    catalog::{
        records::Creation,
        requests::{self, ArrivalFacts},
        scripts,
    },
    cuts, guests,
    leaderless::gather_superseded,
    raft::lost_writes,
    request::{TaskId, TaskKind},
    router::{
        acquire, recall,
        routing::{indivisible, refuse_by_contract},
    },
    spread,
    tasks::{LocalState, Turn},
};

impl Node {
    /// Whether a client's request takes several steps.
    pub(super) fn needs_task(&self, request: &Request) -> bool {
        match request.op {
            Op::Query(Query::Range { .. } | Query::Txn(_)) => {
                cuts::needs_task(&self.directory, request).is_some()
            }
            Op::Acquire(_) | Op::Script(_) | Op::Lost(_) | Op::Catalog(_) | Op::Backup(_) => true,
            Op::Superseded { .. } => self.directory.get(&request.keyspace).is_some_and(|keyspace| {
                self.directory.is_leaderless(&request.keyspace)
                    && !keyspace.groups().all(|group| self.engines.leaderless.serves(group))
            }),
            _ => {
                spread::needs_task(&self.directory, request).is_some()
                    || indivisible(&self.directory, request).is_some()
                    || guests::needs_task(&self.directory, request).is_some()
            }
        }
    }

    /// Starts the task of a client's request, or refuses the request.
    pub(super) fn submit_task(&mut self, now: Now, token: u64, request: Request, deadline_ms: u64) {
        let keyspace = needs_keyspace(&request.op).then(|| request.keyspace.clone());
        match self.begin_task(now, (token, deadline_ms), request) {
            Ok(id) => {
                if let Some(keyspace) = keyspace {
                    self.tasks.set_subject(id, keyspace, deadline_ms);
                }
                self.wake_task(id);
            }
            Err(problem) => self.outbox.reply(token, Err(problem)),
        }
    }

    /// Checks a request that [needs a task](Node::needs_task), and creates the task. `client` has the request's token
    /// and deadline.
    fn begin_task(&mut self, now: Now, client: (u64, u64), request: Request) -> Result<TaskId, Problem> {
        let (config, directory, version) = (&self.config, &self.directory, self.cluster_version());
        match request.op {
            Op::Query(Query::Range { .. } | Query::Txn(_)) => self.begin_read(client, request),
            Op::Backup(op) => self.begin_backup(now, client, request, op),
            Op::Superseded { ref after } => {
                self.router.check(config, directory, version, &request)?;
                let (name, after) = (request.keyspace.clone(), after.clone());
                let keyspace = directory.get(&name).expect("the list needs a task").clone();
                self.tasks.begin(config, TaskKind::Range, client, |task| {
                    gather_superseded(task, name, keyspace, after)
                })
            }
            Op::Acquire(_) => {
                let sharding = guests::sharding_of(directory, &request.keyspace);
                let leaves_gap = !types::has_bug!(config.planted == Some(types::Planted::TokenWithoutGap));
                self.tasks.begin(config, TaskKind::Lock, client, |task| {
                    acquire::run(task, request, leaves_gap, sharding)
                })
            }
            Op::Script(op) => {
                let read = request.options.read;
                self.tasks.begin(config, TaskKind::MetaList, client, |task| scripts::run(task, op, read))
            }
            Op::Lost(op) => {
                let step = lost_writes::client_request(&op, request.options.read)?;
                self.tasks.begin(config, TaskKind::MetaList, client, |mut task| async move {
                    lost_writes::client_reply(task.call(step).await?)
                })
            }
            Op::Catalog(ref op) => {
                let nodes = directory.topology().size();
                requests::refuse(config, &request.keyspace, op, nodes).map_or(Ok(()), Err)?;
                let mut arrival = self.arrival_facts(now, &request.keyspace, op);
                let needs_time = matches!(op, CatalogOp::Create(_) | CatalogOp::Delete { .. });
                self.tasks.begin(config, TaskKind::Catalog, client, |task| {
                    if needs_time {
                        let revisions_from =
                            crate::catalog::first_revisions::revisions_from_now(&mut self.clock);
                        arrival.creation =
                            Creation { revisions_from, version: config.newest_version, lineage: None };
                    }
                    requests::run(task, request, arrival)
                })
            }
            _ if let Some(refusal) = indivisible(directory, &request) => {
                self.router.check(config, directory, version, &request)?;
                self.tasks.begin(config, TaskKind::Stream, client, |task| recall::run(task, request, refusal))
            }
            _ if let Some(sharding) = guests::needs_task(directory, &request) => {
                self.tasks.begin(config, TaskKind::Lock, client, |mut task| async move {
                    guests::call(&mut task, request, sharding).await
                })
            }
            _ => {
                let keyspace =
                    spread::needs_task(directory, &request).expect("no other request needs a task");
                self.router.check(config, directory, version, &request)?;
                refuse_by_contract(directory, &request).map_or(Ok(()), Err)?;
                self.tasks.begin(config, TaskKind::Stream, client, |task| {
                    self.streams.work(task, keyspace, request)
                })
            }
        }
    }

    pub(super) fn review_guests(&mut self, group: GroupId, term: u64) {
        let id = self.tasks.spawn(TaskKind::Lock, 0, |task| guests::review(task, group, term));
        self.tasks.set_background_step(id, BackgroundStep::Leases);
        self.tasks.defer(id);
    }

    /// Collects only the facts about nodes and shards that an operation needs, since they cost a pass over all groups.
    fn arrival_facts(&self, now: Now, name: &str, op: &CatalogOp) -> ArrivalFacts {
        let mut facts = ArrivalFacts { wall_ms: now.wall_ms, ..ArrivalFacts::default() };
        if matches!(op, CatalogOp::Topology(_) | CatalogOp::Placer(PlacerOp::Place { .. })) {
            facts.nodes = self.change_facts(now);
        }
        if matches!(
            op,
            CatalogOp::Placer(_)
                | CatalogOp::Create(_)
                | CatalogOp::Reshard(ReshardOp::Show | ReshardOp::Begin(_))
                | CatalogOp::Topology(_)
        ) {
            facts.placer = self.placer_facts(now);
        }
        if let (CatalogOp::Delete { .. }, Some(keyspace)) = (op, self.directory.get(name)) {
            let leaders = keyspace.groups().filter_map(|group| self.leader_of(group));
            facts.leader_term = leaders.map(|(_, term)| term).max().unwrap_or(0);
        }
        facts
    }

    /// Continues a task that is new, or has a new result.
    pub(super) fn wake_task(&mut self, id: TaskId) {
        if matches!(id.kind, TaskKind::Stream | TaskKind::Commit) {
            // A poll adds rounds for such steps, so a chain of local reads ends within that poll.
            self.tasks.defer(id);
        } else {
            self.resume_task(id, None);
        }
    }

    /// Resumes the tasks that wait for this turn. Returns whether they submitted requests.
    pub(super) fn resume_due_tasks(&mut self, turn: Turn) -> bool {
        let mut has_submitted = false;
        loop {
            for id in self.tasks.due(turn) {
                has_submitted |= self.resume_task(id, Some(turn));
            }
            // A signal needs no routing, so its task continues in the same round.
            if turn != Turn::Round || !self.tasks.take_signalled() {
                return has_submitted;
            }
        }
    }

    /// Returns whether the task submitted requests.
    pub(super) fn resume_task(&mut self, id: TaskId, turn: Option<Turn>) -> bool {
        let local = LocalState {
            config: &self.config,
            directory: &self.directory,
            cluster_version: self.cluster_version(),
            store: self.disk.store(),
            raft: &self.engines.raft,
        };
        let effects = self.tasks.resume(id, turn, &local);
        if effects.has_abandoned_steps && id.kind == TaskKind::Range {
            self.router.cancel_reads(&mut self.engines.raft, id);
        }
        if let Some(reply) = effects.reply {
            self.outbox.push(reply);
        }
        if let Some(denial) = effects.denial {
            self.outbox.deny(denial);
        }
        let has_submitted = !effects.submissions.is_empty() || effects.answer.is_some();
        if let Some((request, result, journey)) = effects.answer {
            self.end_at_home(request, result, journey);
        }
        if has_submitted && matches!(id.kind, TaskKind::Lock | TaskKind::Range | TaskKind::Commit) {
            self.router.note_more_to_do();
        }
        // A refused step resumes its task from within this loop. That is safe, since the task is suspended by now.
        for submission in effects.submissions {
            if matches!(id.kind, TaskKind::Range | TaskKind::Commit) {
                // The request was admitted as a whole, so the limit of waiting requests refuses none of its parts.
                self.router.insert(submission);
            } else {
                self.submit(submission);
            }
        }
        has_submitted
    }
}
