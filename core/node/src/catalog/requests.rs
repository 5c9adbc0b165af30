//! Clients' requests about keyspaces, on whichever node is asked.
//!
//! Each becomes requests to the meta group, sent to its leader like any other: changes are compare-and-sets of the keyspace's
//! record, the others are linearizable reads. A change is answered once this node follows it, since each node's replica of the
//! meta group keeps the contracts. A creation is answered once the keyspace's group runs here and knows a leader, so that its
//! client can use it at once. That a keyspace of the name exists under an equal contract is success too: a creation whose
//! outcome is unknown can be repeated.

use keyspace::{Command, Outcome, Query, QueryAnswer};
use storage::{ReadRows, Row};
use types::{Applied, GroupId, Now, Problem, Receipt, contract::Read, limits::RANGE_ITEMS_MAX};

use super::{
    Altered, Catalog, CatalogAnswer, CatalogOp, KeyspaceInfo,
    checks::refuse_contract,
    cluster_version, deleted, facts, records,
    refusals::{
        changed_meanwhile, configured, fixed, not_understood, other_contract, other_version,
        upgraded_meanwhile,
    },
};
use crate::{
    api::{Op, Options, Output, Reply, ReplyBody, Request},
    node::{META_NAME, Node},
    problems,
    router::waiting::Origin,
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
    /// The record that a change is about to replace, and what changes.
    found: Option<(KeyspaceInfo, Vec<String>)>,
    /// Whether the meta group knows that this cluster deletes keyspaces.
    noted: bool,
    /// Answer to give once this node follows the change.
    done: Option<(CatalogAnswer, Receipt)>,
}

/// Whether this node follows a change that is done.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Kept {
    Yes,
    NotYet,
    /// The keyspace was deleted since.
    Gone,
}

impl Catalog {
    fn insert(&mut self, task: Task) -> u64 {
        self.last_id += 1;
        self.tasks.insert(self.last_id, task);
        self.last_id
    }
}

impl Node {
    /// Takes in a client's request, or refuses it at once.
    pub(crate) fn take_catalog(
        &mut self,
        token: u64,
        name: String,
        op: CatalogOp,
        read: Option<Read>,
        deadline_ms: u64,
    ) {
        let nodes = self.config.nodes();
        let op = match op {
            CatalogOp::Create(contract) => {
                match refuse_contract(&name, &contract, nodes, self.cluster_version()) {
                    Some(problem) => return self.reply_catalog(token, Err(problem)),
                    None => CatalogOp::Create(contract.resolved(nodes)),
                }
            }
            CatalogOp::Show | CatalogOp::Alter { .. } | CatalogOp::Delete { .. }
                if name == records::VERSION_NAME =>
            {
                return self.reply_catalog(token, Err(problems::keyspace_not_found(&name)));
            }
            CatalogOp::Delete { .. } if self.config.keyspaces.contains(&name) => {
                return self.reply_catalog(token, Err(configured(&name)));
            }
            op => op,
        };
        let limit = self.config.limits.pending_requests_max;
        if self.catalog.tasks.len() >= limit {
            let problem = problems::overloaded("requests waiting on this node", limit);
            return self.reply_catalog(token, Err(problem));
        }
        let asked = match &op {
            CatalogOp::Create(contract) => {
                Op::Command(records::create(&name, contract, self.revisions_from_now()))
            }
            CatalogOp::Show | CatalogOp::Alter { .. } | CatalogOp::Delete { .. } => {
                Op::Query(Query::Get { key: records::keyspace_key(&name) })
            }
            CatalogOp::List => {
                let (range, limit) = (records::all_keyspaces(), RANGE_ITEMS_MAX);
                Op::Query(Query::Range { range, limit, keys_only: false })
            }
            CatalogOp::Fact(op) => facts::asked(&name, op),
            CatalogOp::Upgrade(op) => Op::Query(Query::Get { key: cluster_version::key_of(*op) }),
        };
        let read =
            read.filter(|read| *read == Read::Eventual && matches!(op, CatalogOp::Show | CatalogOp::List));
        self.ask_meta(
            Task { token, name, op, read, deadline_ms, found: None, noted: false, done: None },
            asked,
        );
    }

    fn ask_meta(&mut self, task: Task, op: Op) {
        let (deadline_ms, options) = (task.deadline_ms, Options { read: task.read, ..Options::default() });
        let id = self.catalog.insert(task);
        let request = Request { options, ..Request::new(META_NAME, op) };
        self.take_request(Origin::Catalog { id }, request, None, deadline_ms, 1);
    }

    /// The meta group's leader answered, or nobody will.
    pub(crate) fn on_catalog_answer(&mut self, id: u64, result: Result<Reply, Problem>) {
        let Some(mut task) = self.catalog.tasks.remove(&id) else { return };
        let Reply { body, receipt } = match result {
            Ok(reply) => reply,
            Err(problem) => {
                let problem = of_change(&task.op, problem);
                return self.reply_catalog(task.token, Err(problem));
            }
        };
        if let Some(answer) = facts::answered(&task.op, &body) {
            let reply = answer.map(|answer| Reply { body: ReplyBody::Catalog(answer), receipt });
            return self.reply_catalog(task.token, reply);
        }
        let answer = match (&task.op, body) {
            (
                CatalogOp::Create(contract),
                ReplyBody::Outcome(Outcome::Put { create_revision, version, .. }),
            ) => {
                let group = GroupId::of_keyspace(create_revision);
                let keyspace = KeyspaceInfo { name: task.name.clone(), group, version, contract: *contract };
                task.done = Some((CatalogAnswer::Created { keyspace, created: true }, receipt));
                self.catalog.insert(task);
                return;
            }
            (
                CatalogOp::Alter { .. } | CatalogOp::Delete { .. },
                ReplyBody::Answer(QueryAnswer::Get { row: Some(row), .. }),
            ) => match self.begin_change(&mut task, &row) {
                Ok(Some(command)) => {
                    // Noted first, and only then deleted.
                    let note = if records::deletes(&command).is_some() && !task.noted {
                        self.note_deletion()
                    } else {
                        None
                    };
                    let task = if note.is_some() { Task { found: None, noted: true, ..task } } else { task };
                    return self.ask_meta(task, note.unwrap_or(Op::Command(command)));
                }
                Ok(None) => {
                    self.catalog.insert(Task { done: unchanged(&task, receipt), ..task });
                    return;
                }
                Err(problem) => Err(problem),
            },
            (
                CatalogOp::Delete { .. },
                ReplyBody::Outcome(Outcome::Put { .. } | Outcome::Conflict { .. }),
            ) if task.noted && task.found.is_none() => {
                let key = records::keyspace_key(&task.name);
                return self.ask_meta(task, Op::Query(Query::Get { key }));
            }
            (CatalogOp::Alter { .. }, ReplyBody::Outcome(Outcome::Put { version, .. })) => {
                let (keyspace, changes) = task.found.take().expect("its record was read first");
                let keyspace = KeyspaceInfo { version, ..keyspace };
                task.done = Some((CatalogAnswer::Altered { keyspace, changes }, receipt));
                self.catalog.insert(task);
                return;
            }
            (CatalogOp::Delete { .. }, ReplyBody::Outcome(Outcome::Deleted { .. })) => {
                let (keyspace, _) = task.found.take().expect("its record was read first");
                task.done = Some((CatalogAnswer::Deleted(keyspace), receipt));
                self.catalog.insert(task);
                return;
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
                return self.ask_meta(task, Op::Query(Query::Get { key }));
            }
            (CatalogOp::Create(contract), ReplyBody::Answer(QueryAnswer::Get { row: Some(row), .. })) => {
                match self.info_of(&task.name, &row) {
                    Ok(existing) if existing.contract == *contract => {
                        let answer = CatalogAnswer::Created { keyspace: existing, created: false };
                        task.done = Some((answer, receipt));
                        self.catalog.insert(task);
                        return;
                    }
                    Ok(existing) => Err(other_contract(&existing, contract, row.mod_revision)),
                    Err(problem) => Err(problem),
                }
            }
            (CatalogOp::Upgrade(op), ReplyBody::Answer(QueryAnswer::Get { row, .. })) => {
                match cluster_version::change_of(*op, row.as_ref(), self.config.newest_version) {
                    Ok(Some(command)) => return self.ask_meta(task, Op::Command(command)),
                    Ok(None) => {
                        let revision = row.map_or(0, |row| row.mod_revision);
                        task.done = Some((CatalogAnswer::Upgraded(revision), receipt));
                        self.catalog.insert(task);
                        return;
                    }
                    Err(reason) => Err(not_understood(reason)),
                }
            }
            (CatalogOp::Upgrade(_), ReplyBody::Outcome(Outcome::Put { revision, .. })) => {
                task.done = Some((CatalogAnswer::Upgraded(revision), receipt));
                self.catalog.insert(task);
                return;
            }
            (CatalogOp::Upgrade(_), ReplyBody::Outcome(Outcome::Conflict { current, .. })) => {
                Err(upgraded_meanwhile(current))
            }
            (CatalogOp::Show, ReplyBody::Answer(QueryAnswer::Get { row, .. })) => match row {
                Some(row) => self.info_of(&task.name, &row).map(CatalogAnswer::Shown),
                // Only a majority can tell that a keyspace does not exist.
                None if task.read.is_some() => {
                    let key = records::keyspace_key(&task.name);
                    return self.ask_meta(Task { read: None, ..task }, Op::Query(Query::Get { key }));
                }
                None => Err(problems::keyspace_not_found(&task.name)),
            },
            (CatalogOp::List, ReplyBody::Answer(QueryAnswer::Range { items, .. })) => {
                let nodes = self.config.nodes();
                let keyspaces = items.iter().filter(|item| item.key != records::version_key());
                let found = keyspaces.map(|item| records::info(&item.key, &item.row, nodes));
                found.collect::<Result<_, _>>().map(CatalogAnswer::Listed).map_err(not_understood)
            }
            _ => Err(not_understood("the meta group's answer is to another question".into())),
        };
        let reply = answer.map(|answer| Reply { body: ReplyBody::Catalog(answer), receipt });
        self.reply_catalog(task.token, reply);
    }

    /// The command that carries out a change of this record; `None` if there is nothing to change.
    fn begin_change(&self, task: &mut Task, row: &Row) -> Result<Option<Command>, Problem> {
        let found = self.info_of(&task.name, row)?;
        let (CatalogOp::Alter { version, .. } | CatalogOp::Delete { version }) = &task.op else {
            unreachable!("only changes begin")
        };
        if version.is_some_and(|version| version != found.version) {
            return Err(other_version(&found, row.mod_revision));
        }
        let CatalogOp::Alter { to, .. } = &task.op else {
            let command = records::delete(&task.name, row.mod_revision);
            task.found = Some((found, Vec::new()));
            return Ok(Some(command));
        };
        let nodes = self.config.nodes();
        let wanted = match to {
            Altered::But(changes) => changes.apply(found.contract),
            Altered::Whole(contract) => *contract,
        };
        if let Some((field, reason)) = found.contract.refuses_change(&wanted.resolved(nodes)) {
            return Err(fixed(&found, field, reason));
        }
        if let Some(problem) = refuse_contract(&task.name, &wanted, nodes, self.cluster_version()) {
            return Err(problem);
        }
        let wanted = wanted.resolved(nodes);
        let changes = found.contract.differences(&wanted);
        let command = records::alter(&task.name, &wanted, row);
        let changed = !changes.is_empty();
        task.found = Some((KeyspaceInfo { contract: wanted, ..found }, changes));
        Ok(changed.then_some(command))
    }

    /// Answers the changes that this node goes by, and those whose time is up.
    pub(crate) fn answer_catalog(&mut self, now: Now) {
        let late_ms = self.config.late_ms(now);
        let mut over = Vec::new();
        for (id, task) in &self.catalog.tasks {
            let Some((answer, _)) = &task.done else { continue };
            let kept = self.goes_by(answer);
            if kept != Kept::NotYet || task.deadline_ms <= late_ms {
                over.push((*id, kept));
            }
        }
        for (id, kept) in over {
            let task = self.catalog.tasks.remove(&id).expect("its number was just listed");
            let (answer, receipt) = task.done.expect("only those that are done were listed");
            let result = match (kept, answer) {
                (Kept::Yes, answer) => Ok(Reply { body: ReplyBody::Catalog(answer), receipt }),
                (Kept::Gone, _) => Err(deleted::deleted(&task.name, Applied::Applied)),
                (Kept::NotYet, CatalogAnswer::Created { .. }) => Err(problems::not_started(&task.name)),
                (Kept::NotYet, _) => Err(problems::not_followed(&task.name)),
            };
            self.reply_catalog(task.token, result);
        }
    }

    fn goes_by(&self, answer: &CatalogAnswer) -> Kept {
        let (wanted, leaders) = match answer {
            CatalogAnswer::Created { keyspace, .. } => (keyspace, true),
            CatalogAnswer::Altered { keyspace, .. } => (keyspace, false),
            CatalogAnswer::Deleted(keyspace) if self.is_deleted(keyspace.group) => return Kept::Yes,
            CatalogAnswer::Upgraded(revision)
                if self.disk.store.state(GroupId::META).revision >= *revision =>
            {
                return Kept::Yes;
            }
            _ => return Kept::NotYet,
        };
        // Other groups need no leader, or are kept elsewhere.
        let led = |group| self.raft.get(group).is_none_or(|group| group.raft().leader().is_some());
        match self.router.directory.get(&wanted.name) {
            Some(own) if own.group == wanted.group => {
                let kept = own.version >= wanted.version && (!leaders || own.groups().all(led));
                if kept { Kept::Yes } else { Kept::NotYet }
            }
            _ if self.is_deleted(wanted.group) => Kept::Gone,
            _ => Kept::NotYet,
        }
    }

    fn info_of(&self, name: &str, row: &Row) -> Result<KeyspaceInfo, Problem> {
        records::info(&records::keyspace_key(name), row, self.config.nodes()).map_err(not_understood)
    }

    fn reply_catalog(&mut self, token: u64, result: Result<Reply, Problem>) {
        self.outbox.push(Output::Reply { token, result });
    }
}

/// The answer to an alteration that changes nothing.
fn unchanged(task: &Task, receipt: Receipt) -> Option<(CatalogAnswer, Receipt)> {
    let (keyspace, changes) = task.found.clone()?;
    Some((CatalogAnswer::Altered { keyspace, changes }, receipt))
}

/// A failure of the meta group, in the words of what was asked.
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
        CatalogOp::Show | CatalogOp::List => return problem,
    };
    Problem { next_step: next_step.into(), ..problem }
}
