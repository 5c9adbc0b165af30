//! Clients' requests about keyspaces, on whichever node receives them.
//!
//! Each request becomes requests to the meta group, sent to its leader like any other: changes are compare-and-sets of
//! the keyspace's record, and the others are linearizable reads. A change is answered once this node follows it, since
//! each node's replica of the meta group keeps the contracts. A creation is answered once the keyspace's group runs
//! here and knows a leader, so that its client can use it at once. A creation also succeeds if a keyspace of that name
//! exists with an equal contract, so a creation whose outcome is unknown can be repeated.

use keyspace::{Command, Outcome, Query, QueryAnswer, TxnOutcome};
use storage::{ReadRows, Row, Store};
use types::{
    Applied, Feature, GroupId, Now, Problem, Receipt, Topology,
    contract::{Read, Replication},
    limits::RANGE_ITEMS_MAX,
    topology::{ChangeFacts, TopologyChange},
    versions,
};

use super::{
    Catalog,
    checks::refuse_contract,
    cluster_version, facts, placements,
    placing::{Order, PlacingStep, PlacingTask},
    records,
    refusals::{changed_meanwhile, configured, fixed, other_contract, other_version, upgraded_meanwhile},
    topology::{self, TaskStep, TopologyTask},
    view::MetaView,
};
use crate::{
    api::{
        NodeConfig, Op, Options, Reply, ReplyBody, Request,
        catalog::{CatalogAnswer, CatalogOp, ContractChange, KeyspaceInfo, TopologyOp},
        placer::PlacerOp,
    },
    clock::NodeClock,
    directory::{Directory, META_NAME},
    outbox::Outbox,
    placer::PlacerFacts,
    problems::{self, not_understood},
    raft::RaftGroups,
    request::{Origin, Submission},
};

/// Request that waits for the meta group, or for this node to follow its change.
#[derive(Debug)]
pub(super) struct Task {
    token: u64,
    name: String,
    op: CatalogOp,
    /// Set if this node's replica may answer, with or without a majority.
    read: Option<Read>,
    deadline_ms: u64,
    /// The record that a change is about to replace, and the changed fields.
    found: Option<(KeyspaceInfo, Vec<String>)>,
    /// Whether this task has already asked the meta group to record the cluster's first deletion.
    noted: bool,
    /// The number of replicas that a creation fixes.
    fixed_replicas: Option<u32>,
    /// The state of a request about the topology.
    topology: Option<Box<TopologyTask>>,
    /// The state of a request that places shards.
    placing: Option<Box<PlacingTask>>,
    /// Answer to give once this node follows the change.
    done: Option<(CatalogAnswer, Receipt)>,
}

/// Whether this node follows a change that is done.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum CatchUpState {
    Yes,
    NotYet,
    /// The keyspace was deleted since.
    Deleted,
}

impl Catalog {
    /// Accepts a client's [`Op::Catalog`] in a cluster with this many nodes. Returns the first request to the meta
    /// group. Only requests about the topology and about placements need facts.
    pub fn take(
        &mut self,
        config: &NodeConfig,
        (nodes, mut facts, placer): (u32, ChangeFacts, PlacerFacts),
        clock: &mut NodeClock,
        token: u64,
        request: Request,
        deadline_ms: u64,
    ) -> Result<Submission, Problem> {
        let Request { keyspace: name, op: Op::Catalog(op), options } = request else {
            unreachable!("the caller matched the operation")
        };
        let fixed_replicas = match &op {
            CatalogOp::Create(contract) if contract.replication == Replication::Leaderless => {
                contract.replicas
            }
            _ => None,
        };
        let op = match op {
            CatalogOp::Create(contract) => {
                match refuse_contract(&name, &contract, nodes, self.cluster_version()) {
                    Some(problem) => return Err(problem),
                    None => CatalogOp::Create(contract.resolved(nodes)),
                }
            }
            CatalogOp::Show | CatalogOp::Alter { .. } | CatalogOp::Delete { .. }
                if name == records::VERSION_NAME =>
            {
                return Err(problems::keyspace_not_found(&name));
            }
            CatalogOp::Delete { .. } if config.keyspaces.contains(&name) => {
                return Err(configured(&name));
            }
            op => op,
        };
        let limit = config.limits.pending_requests_max;
        if self.tasks.len() >= limit {
            let problem = problems::overloaded("requests waiting on this node", limit);
            return Err(problem);
        }
        let mut creation = || records::Creation {
            revisions_from: self.revisions_from_now(clock),
            version: config.newest_version,
        };
        let order = match &op {
            CatalogOp::Create(contract) if contract.is_placed() => Some(Order::Create(*contract, creation())),
            CatalogOp::Placer(op) => Some(Order::Placer(*op)),
            _ => None,
        };
        let asked = match &op {
            CatalogOp::Create(_) if order.is_some() => MetaView::query(),
            CatalogOp::Placer(_) => MetaView::query(),
            CatalogOp::Create(contract) => {
                Op::Command(records::create(&name, contract, fixed_replicas.is_some(), creation()))
            }
            CatalogOp::Show | CatalogOp::Alter { .. } | CatalogOp::Delete { .. } => {
                Op::Query(Query::Get { key: records::keyspace_key(&name) })
            }
            CatalogOp::List => list_keyspaces(),
            CatalogOp::Fact(op) => facts::asked(&name, op),
            CatalogOp::Upgrade(op) => Op::Query(Query::Get { key: cluster_version::key_of(*op) }),
            CatalogOp::Topology(op) if **op == TopologyOp::Show => topology::query(),
            CatalogOp::Topology(op) => {
                let (subject, feature) = match **op {
                    TopologyOp::Change { change: TopologyChange::AddData { .. }, .. } => {
                        ("a data node", Feature::Placement)
                    }
                    _ => ("the change of nodes", Feature::NodeChanges),
                };
                versions::require(subject, feature.since(), self.cluster_version())?;
                MetaView::query()
            }
        };
        let placing = order.map(|order| {
            Box::new(PlacingTask::new(order, self.cluster_version(), std::mem::take(&mut facts), placer))
        });
        let (only_reads, topology) = match &op {
            CatalogOp::Topology(op) => {
                (**op == TopologyOp::Show, Some(Box::new(TopologyTask::new((**op).clone(), facts))))
            }
            op => (matches!(op, CatalogOp::Show | CatalogOp::List | CatalogOp::Placer(PlacerOp::Show)), None),
        };
        let read = options.read.filter(|read| *read == Read::Eventual && only_reads);
        let task = Task {
            token,
            name,
            op,
            read,
            deadline_ms,
            found: None,
            noted: false,
            fixed_replicas,
            topology,
            placing,
            done: None,
        };
        Ok(self.ask_meta(task, asked))
    }

    fn insert(&mut self, task: Task) -> u64 {
        self.last_id += 1;
        self.tasks.insert(self.last_id, task);
        self.last_id
    }

    fn ask_meta(&mut self, task: Task, op: Op) -> Submission {
        let (deadline_ms, options) = (task.deadline_ms, Options { read: task.read, ..Options::default() });
        let id = self.insert(task);
        let request = Request { options, ..Request::new(META_NAME, op) };
        Submission::new(Origin::Catalog { id }, request, deadline_ms)
    }

    /// The token of a task's client.
    pub fn token_of(&self, id: u64) -> Option<u64> {
        self.tasks.get(&id).map(|task| task.token)
    }

    /// Takes the result of a task's request to the meta group. Returns the task's next request, if it needs one.
    pub fn on_answer(
        &mut self,
        config: &NodeConfig,
        known: &Topology,
        store: &Store,
        id: u64,
        result: Result<Reply, Problem>,
        out: &mut Outbox,
    ) -> Option<Submission> {
        let mut task = self.tasks.remove(&id)?;
        let Reply { body, receipt } = match result {
            Ok(reply) => reply,
            Err(problem) => {
                let problem = of_change(&task.op, problem);
                out.reply(task.token, Err(problem));
                return None;
            }
        };
        if let Some(answer) = facts::answered(&task.op, &body) {
            let reply = answer.map(|answer| Reply { body: ReplyBody::Catalog(answer), receipt });
            out.reply(task.token, reply);
            return None;
        }
        if let Some(topology) = &mut task.topology {
            match topology.step(&config.founders, body) {
                Ok(TaskStep::Ask(op)) => return Some(self.ask_meta(task, op)),
                Ok(TaskStep::Answer(answer)) => {
                    self.insert(Task { done: Some((CatalogAnswer::Topology(answer), receipt)), ..task });
                }
                Err(problem) => out.reply(task.token, Err(problem)),
            }
            return None;
        }
        if let Some(placing) = &mut task.placing {
            match placing.step(config, &task.name, body) {
                Ok(PlacingStep::Ask(op)) => return Some(self.ask_meta(task, op)),
                Ok(PlacingStep::Exists) => {
                    let key = records::keyspace_key(&task.name);
                    return Some(
                        self.ask_meta(Task { placing: None, ..task }, Op::Query(Query::Get { key })),
                    );
                }
                Ok(PlacingStep::Answer(answer)) => {
                    self.insert(Task { done: Some((answer, receipt)), ..task });
                }
                Err(problem) => out.reply(task.token, Err(problem)),
            }
            return None;
        }
        let answer = match (&task.op, body) {
            (
                CatalogOp::Create(contract),
                ReplyBody::Outcome(Outcome::Put { create_revision, version, .. }),
            ) => {
                let group = GroupId::of_keyspace(create_revision);
                let keyspace = KeyspaceInfo {
                    name: task.name.clone(),
                    group,
                    version,
                    contract: *contract,
                    fixed_replicas: task.fixed_replicas,
                };
                task.done = Some((CatalogAnswer::Created { keyspace, created: true }, receipt));
                self.insert(task);
                return None;
            }
            (
                CatalogOp::Alter { .. } | CatalogOp::Delete { .. },
                ReplyBody::Answer(QueryAnswer::Get { row: Some(row), .. }),
            ) => match self.begin_change(known, &mut task, &row) {
                Ok(Some(command)) => {
                    // Record the fact of the deletion first, and only then delete.
                    let note = if records::deletes(&command).is_some() && !task.noted {
                        self.note_deletion(store)
                    } else {
                        None
                    };
                    let task = if note.is_some() { Task { found: None, noted: true, ..task } } else { task };
                    return Some(self.ask_meta(task, note.unwrap_or(Op::Command(command))));
                }
                Ok(None) => {
                    self.insert(Task { done: unchanged(&task, receipt), ..task });
                    return None;
                }
                Err(problem) => Err(problem),
            },
            (
                CatalogOp::Delete { .. },
                ReplyBody::Outcome(Outcome::Put { .. } | Outcome::Conflict { .. }),
            ) if task.noted && task.found.is_none() => {
                let key = records::keyspace_key(&task.name);
                return Some(self.ask_meta(task, Op::Query(Query::Get { key })));
            }
            (CatalogOp::Alter { .. }, ReplyBody::Outcome(Outcome::Put { version, .. })) => {
                let (keyspace, changes) = task.found.take().expect("its record was read first");
                let keyspace = KeyspaceInfo { version, ..keyspace };
                task.done = Some((CatalogAnswer::Altered { keyspace, changes }, receipt));
                self.insert(task);
                return None;
            }
            (
                CatalogOp::Delete { .. },
                ReplyBody::Outcome(Outcome::Txn(TxnOutcome::Done { succeeded: false, revision, .. })),
            ) => Err(changed_meanwhile(&task.name, revision)),
            (
                CatalogOp::Delete { .. },
                ReplyBody::Outcome(Outcome::Deleted { .. } | Outcome::Txn(TxnOutcome::Done { .. })),
            ) => {
                let (keyspace, _) = task.found.take().expect("its record was read first");
                task.done = Some((CatalogAnswer::Deleted(keyspace), receipt));
                self.insert(task);
                return None;
            }
            (
                CatalogOp::Alter { .. } | CatalogOp::Delete { .. },
                ReplyBody::Outcome(Outcome::Conflict { current, .. }),
            ) => Err(changed_meanwhile(&task.name, current)),
            (
                CatalogOp::Alter { .. } | CatalogOp::Delete { .. },
                ReplyBody::Answer(QueryAnswer::Get { row: None, .. }),
            ) => Err(problems::keyspace_not_found(&task.name)),
            (CatalogOp::Create(_), ReplyBody::Outcome(Outcome::Conflict { .. })) => {
                let key = records::keyspace_key(&task.name);
                return Some(self.ask_meta(task, Op::Query(Query::Get { key })));
            }
            (CatalogOp::Create(contract), ReplyBody::Answer(QueryAnswer::Get { row: Some(row), .. })) => {
                match info_of(known, &task.name, &row) {
                    Ok(existing)
                        if existing.contract
                            == contract.with_placement_of(&existing.contract, known.size()) =>
                    {
                        let answer = CatalogAnswer::Created { keyspace: existing, created: false };
                        task.done = Some((answer, receipt));
                        self.insert(task);
                        return None;
                    }
                    Ok(existing) => Err(other_contract(&existing, contract, row.mod_revision)),
                    Err(problem) => Err(problem),
                }
            }
            (CatalogOp::Upgrade(op), ReplyBody::Answer(QueryAnswer::Get { row, .. })) => {
                match cluster_version::change_of(*op, row.as_ref(), config.newest_version) {
                    Ok(Some(command)) => return Some(self.ask_meta(task, Op::Command(command))),
                    Ok(None) => {
                        let revision = row.map_or(0, |row| row.mod_revision);
                        task.done = Some((CatalogAnswer::Upgraded(revision), receipt));
                        self.insert(task);
                        return None;
                    }
                    Err(reason) => Err(not_understood(reason)),
                }
            }
            (CatalogOp::Upgrade(_), ReplyBody::Outcome(Outcome::Put { revision, .. })) => {
                task.done = Some((CatalogAnswer::Upgraded(revision), receipt));
                self.insert(task);
                return None;
            }
            (CatalogOp::Upgrade(_), ReplyBody::Outcome(Outcome::Conflict { current, .. })) => {
                Err(upgraded_meanwhile(current))
            }
            (CatalogOp::Show, ReplyBody::Answer(QueryAnswer::Get { row, .. })) => match row {
                Some(row) => info_of(known, &task.name, &row).map(CatalogAnswer::Shown),
                // Only a majority can tell that a keyspace does not exist.
                None if task.read.is_some() => {
                    let key = records::keyspace_key(&task.name);
                    return Some(self.ask_meta(Task { read: None, ..task }, Op::Query(Query::Get { key })));
                }
                None => Err(problems::keyspace_not_found(&task.name)),
            },
            (CatalogOp::List, ReplyBody::Answer(QueryAnswer::Range { items, .. })) => {
                records::infos(&items, known).map(CatalogAnswer::Listed).map_err(not_understood)
            }
            _ => Err(not_understood("the meta group's answer is to another question".into())),
        };
        let reply = answer.map(|answer| Reply { body: ReplyBody::Catalog(answer), receipt });
        out.reply(task.token, reply);
        None
    }

    /// The command that carries out a change of this record; `None` if there is nothing to change.
    fn begin_change(&self, known: &Topology, task: &mut Task, row: &Row) -> Result<Option<Command>, Problem> {
        let found = info_of(known, &task.name, row)?;
        let (CatalogOp::Alter { version, .. } | CatalogOp::Delete { version }) = &task.op else {
            unreachable!("only changes begin")
        };
        if version.is_some_and(|version| version != found.version) {
            return Err(other_version(&found, row.mod_revision));
        }
        let CatalogOp::Alter { to, .. } = &task.op else {
            let command = match found.contract.is_placed() {
                true => placements::delete(&found, row.mod_revision),
                false => records::delete(&task.name, row.mod_revision),
            };
            task.found = Some((found, Vec::new()));
            return Ok(Some(command));
        };
        let nodes = known.size();
        let wanted = match to {
            ContractChange::But(changes) => changes.apply(found.contract),
            ContractChange::Whole(contract) => contract.with_placement_of(&found.contract, nodes),
        };
        if let Some((field, reason)) = found.contract.refuses_change(&wanted.resolved(nodes)) {
            return Err(fixed(&found, field, reason));
        }
        if let Some(problem) = refuse_contract(&task.name, &wanted, nodes, self.cluster_version()) {
            return Err(problem);
        }
        let wanted = wanted.resolved(nodes);
        let changes = found.contract.differences(&wanted);
        let wanted = KeyspaceInfo { contract: wanted, ..found };
        let command = records::alter(&wanted, row);
        let changed = !changes.is_empty();
        task.found = Some((wanted, changes));
        Ok(changed.then_some(command))
    }

    /// Answers the changes that this node follows by now, and those whose deadline has come.
    pub fn poll(
        &mut self,
        now: Now,
        config: &NodeConfig,
        directory: &Directory,
        store: &Store,
        raft: &RaftGroups,
        out: &mut Outbox,
    ) {
        let late_ms = config.late_ms(now);
        let mut over = Vec::new();
        for (id, task) in &self.tasks {
            let Some((answer, _)) = &task.done else { continue };
            let followed = follows(directory, store, raft, answer);
            if followed != CatchUpState::NotYet || task.deadline_ms <= late_ms {
                over.push((*id, followed));
            }
        }
        for (id, followed) in over {
            let task = self.tasks.remove(&id).expect("its number was just listed");
            let (answer, receipt) = task.done.expect("only those that are done were listed");
            let result = match (followed, answer) {
                (CatchUpState::Yes, answer)
                | (CatchUpState::NotYet, answer @ (CatalogAnswer::Topology(_) | CatalogAnswer::Placer(_))) => {
                    Ok(Reply { body: ReplyBody::Catalog(answer), receipt })
                }
                (CatchUpState::Deleted, _) => Err(problems::keyspace_deleted(&task.name, Applied::Applied)),
                (CatchUpState::NotYet, CatalogAnswer::Created { .. }) => {
                    Err(problems::not_started(&task.name))
                }
                (CatchUpState::NotYet, _) => Err(problems::not_followed(&task.name)),
            };
            out.reply(task.token, result);
        }
    }
}

fn follows(directory: &Directory, store: &Store, raft: &RaftGroups, answer: &CatalogAnswer) -> CatchUpState {
    let (wanted, leaders) = match answer {
        CatalogAnswer::Created { keyspace, .. } => (keyspace, true),
        CatalogAnswer::Altered { keyspace, .. } => (keyspace, false),
        CatalogAnswer::Deleted(keyspace) if directory.is_deleted(store, keyspace.group) => {
            return CatchUpState::Yes;
        }
        CatalogAnswer::Upgraded(revision) if store.state(GroupId::META).revision >= *revision => {
            return CatchUpState::Yes;
        }
        CatalogAnswer::Topology(answer) if directory.topology().revision >= answer.topology.revision => {
            return CatchUpState::Yes;
        }
        CatalogAnswer::Placer(answer)
            if !answer.is_changed || directory.placed.revision >= answer.revision =>
        {
            return CatchUpState::Yes;
        }
        _ => return CatchUpState::NotYet,
    };
    // Other groups need no leader, or are on other nodes.
    let led = |group| raft.get(group).is_none_or(|group| group.raft().leader().is_some());
    match directory.get(&wanted.name) {
        Some(own) if own.group == wanted.group => {
            let followed = own.version >= wanted.version && (!leaders || own.groups().all(led));
            if followed { CatchUpState::Yes } else { CatchUpState::NotYet }
        }
        _ if directory.is_deleted(store, wanted.group) => CatchUpState::Deleted,
        _ => CatchUpState::NotYet,
    }
}

fn list_keyspaces() -> Op {
    Op::Query(Query::Range { range: records::all_keyspaces(), limit: RANGE_ITEMS_MAX, keys_only: false })
}

fn info_of(known: &Topology, name: &str, row: &Row) -> Result<KeyspaceInfo, Problem> {
    records::info(&records::keyspace_key(name), row, known).map_err(not_understood)
}

/// The answer to an alteration that changes nothing.
fn unchanged(task: &Task, receipt: Receipt) -> Option<(CatalogAnswer, Receipt)> {
    let (keyspace, changes) = task.found.clone()?;
    Some((CatalogAnswer::Altered { keyspace, changes }, receipt))
}

/// Rewords an error of the meta group for the client's operation.
fn of_change(op: &CatalogOp, problem: Problem) -> Problem {
    let next_step = match op {
        _ if problem.applied != Applied::Unknown => return problem,
        CatalogOp::Create(_) => "create it again with the same contract: this is safe, and shows the result",
        CatalogOp::Alter { .. } => {
            "show the keyspace: its version and contract show whether the change was applied"
        }
        CatalogOp::Delete { .. } => {
            "show the keyspace: if it still has the same group number, it was not deleted"
        }
        CatalogOp::Fact(_) => "read the record again: its revision shows whether the change was applied",
        CatalogOp::Upgrade(_) => "check the result with quorate upgrade status",
        CatalogOp::Topology(_) | CatalogOp::Placer(_) => {
            "repeat the command: this is safe, and shows the result"
        }
        CatalogOp::Show | CatalogOp::List => return problem,
    };
    Problem { next_step: next_step.into(), ..problem }
}
