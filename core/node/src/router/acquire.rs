//! Acquiring a lock, on whichever node receives the request: grant a lease if the client has none, join the lock's
//! queue, and wait for the turn.
//!
//! Each step is an ordinary request to the leader of the lock's shard. A place in the queue is held under a lease,
//! which limits what a failure can leave behind. At the deadline the place is given up, or the lease that was granted
//! for it is revoked, unless the client will retry under its own lease. If that cleanup fails or this node stops, the
//! place stays until its lease ends, so a client that gave up holds the lock no longer than that. A lease that was
//! granted here is kept alive while its client waits.

use std::collections::BTreeMap;

use keyspace::{
    Command, Compare, Keys, LeaseAnswer, LeaseCommand, LeaseOutcome, LeaseQuery, LockWait, Outcome, PutLease,
    PutValue, Query, QueryAnswer, Relation, Target, Txn, TxnOp, lease::lock_key,
};
use types::{Applied, ErrorCode, LeaseId, Now, Problem};

use super::Router;
use crate::{
    api::{
        NodeConfig, Op, Options, Reply, ReplyBody, Request,
        locks::{Acquire, HeldLock, LockLease},
    },
    outbox::Outbox,
    problems,
    request::{Origin, Submission},
};

/// Timeout of giving up a place in the queue, in milliseconds; its lease ends anyway.
const GIVE_UP_TIMEOUT_MS: u64 = 5_000;
/// Number of keep-alives per time to live, for a lease whose client waits.
const KEEP_ALIVES_PER_TTL: u64 = 3;

/// The requests of this node's clients that are under way.
#[derive(Debug, Default)]
pub(super) struct Acquires {
    last_id: u64,
    tasks: BTreeMap<u64, Task>,
}

#[derive(Debug)]
struct Task {
    token: u64,
    keyspace: String,
    acquire: Acquire,
    options: Options,
    deadline_ms: u64,
    lease: Option<LeaseId>,
    /// The place in the queue, once it is taken.
    place: Option<u64>,
    /// Time of the next keep-alive of a lease that was granted here.
    keep_alive_ms: u64,
    /// See [`LeaseCommand::Enter`]. It is given up if the cluster's version does not allow it.
    leaves_gap: bool,
}

impl Task {
    /// The lease that this node granted for the request; `None` if the client brought its own.
    fn granted(&self) -> Option<LeaseId> {
        self.lease.filter(|_| matches!(self.acquire.under, LockLease::Ttl(_)))
    }
}

impl Router {
    /// The token of the client that requests a lock.
    pub fn token_of_acquire(&self, id: u64) -> Option<u64> {
        self.acquires.tasks.get(&id).map(|task| task.token)
    }

    /// Accepts a client's [`Op::Acquire`]. Returns its first step.
    pub fn take_acquire(
        &mut self,
        config: &NodeConfig,
        token: u64,
        request: Request,
        deadline_ms: u64,
    ) -> Result<Submission, Problem> {
        let Request { keyspace, op: Op::Acquire(acquire), options } = request else {
            unreachable!("the caller matched the operation")
        };
        let limit = config.limits.pending_requests_max;
        if self.acquires.tasks.len() >= limit {
            return Err(problems::overloaded("requests waiting on this node", limit));
        }
        let leaves_gap = !types::has_bug!(config.planted == Some(types::Planted::TokenWithoutGap));
        let (lease, op) = match acquire.under {
            LockLease::Lease(lease) => (Some(lease), enter(&acquire, lease, leaves_gap)),
            LockLease::Ttl(ttl_ms) => {
                let grant = LeaseCommand::Grant { id: None, ttl_ms, beside: acquire.name.clone() };
                (None, Op::Command(Command::Lease(grant)))
            }
        };
        let (place, keep_alive_ms) = (None, 0);
        let task =
            Task { token, keyspace, acquire, options, deadline_ms, lease, place, keep_alive_ms, leaves_gap };
        Ok(self.acquire_step(task, op))
    }

    fn acquire_step(&mut self, task: Task, op: Op) -> Submission {
        self.acquires.last_id += 1;
        let id = self.acquires.last_id;
        let request = Request { keyspace: task.keyspace.clone(), op, options: task.options.clone() };
        let deadline_ms = task.deadline_ms;
        self.acquires.tasks.insert(id, task);
        self.more_to_do = true;
        Submission::new(Origin::Acquire { id }, request, deadline_ms)
    }

    /// Takes the result of a step. Returns the next step, or the request that undoes the earlier steps.
    pub fn on_acquire_answer(
        &mut self,
        id: u64,
        result: Result<Reply, Problem>,
        out: &mut Outbox,
    ) -> Option<Submission> {
        let mut task = self.acquires.tasks.remove(&id)?;
        let reply = match (result, task.lease) {
            (Ok(reply), _) => reply,
            // Both this node and the leader check the version, and they learn of a new version at different times.
            (Err(problem), Some(lease))
                if task.leaves_gap && problem.code == ErrorCode::UnsupportedVersion =>
            {
                task.leaves_gap = false;
                let op = enter(&task.acquire, lease, false);
                return Some(self.acquire_step(task, op));
            }
            (Err(problem), _) => return self.fail_acquire(task, problem, out),
        };
        match (&reply.body, task.lease) {
            (ReplyBody::Outcome(Outcome::Lease(LeaseOutcome::Granted { id, .. })), None) => {
                task.lease = Some(*id);
                let op = enter(&task.acquire, *id, task.leaves_gap);
                task.options.session = reply.receipt.session;
                Some(self.acquire_step(task, op))
            }
            (ReplyBody::Outcome(Outcome::Lease(LeaseOutcome::Entered { token, held, .. })), Some(lease)) => {
                let token = *token;
                if *held {
                    out.reply(task.token, Ok(acquired(lease, token, reply)));
                    return None;
                }
                task.place = Some(token);
                task.options.session = reply.receipt.session;
                let (name, wait) = (task.acquire.name.clone(), LockWait::Turn { token });
                Some(self.acquire_step(task, Op::Query(Query::Lease(LeaseQuery::Lock { name, wait }))))
            }
            (ReplyBody::Answer(QueryAnswer::Lease(LeaseAnswer::Lock { holder, .. })), Some(lease)) => {
                match (holder, task.place) {
                    (Some(holder), Some(token)) if holder.token == token => {
                        out.reply(task.token, Ok(acquired(lease, token, reply)));
                        None
                    }
                    _ => self.fail_acquire(task, place_lost(lease), out),
                }
            }
            // The client gets the outcome of a refused step unchanged, with its receipt.
            (ReplyBody::Outcome(_), _) => {
                out.reply(task.token, Ok(reply));
                self.undo_acquire(&task)
            }
            _ => self.fail_acquire(task, not_understood(), out),
        }
    }

    /// Refuses the client. Returns the request that undoes the earlier steps.
    fn fail_acquire(&mut self, task: Task, problem: Problem, out: &mut Outbox) -> Option<Submission> {
        let undo = self.undo_acquire(&task);
        let problem = match problem.applied {
            Applied::NotApplied => problem,
            _ if undo.is_some() => Problem { applied: Applied::NotApplied, ..problem },
            _ => {
                Problem { next_step: "acquire it again with the same lease, or release it".into(), ..problem }
            }
        };
        out.reply(task.token, Err(problem));
        undo
    }

    /// The request that gives up a task's place, or the lease granted for it; `None` if there is nothing to undo.
    fn undo_acquire(&mut self, task: &Task) -> Option<Submission> {
        let command = match (task.granted(), task.lease, task.place) {
            (Some(id), ..) => Command::Lease(LeaseCommand::Revoke { id }),
            (None, Some(lease), Some(token)) if !task.acquire.keep_place => {
                // Only stop waiting: the client may retry under the same lease before this runs, and learn that it
                // holds the lock.
                let name = task.acquire.name.clone();
                Command::Lease(LeaseCommand::StopWaiting { name, lease, token: Some(token) })
            }
            _ => return None,
        };
        types::mark!("acquire_undone");
        let request = Request::new(task.keyspace.clone(), Op::Command(command));
        let deadline_ms = task.deadline_ms + GIVE_UP_TIMEOUT_MS;
        self.more_to_do = true;
        Some(Submission::new(Origin::Nobody, request, deadline_ms))
    }

    /// The keep-alives that are due, for leases whose clients still wait for a lock and do not know their lease yet.
    pub fn due_keep_alives(&mut self, now: Now) -> Vec<Submission> {
        let mut kept = Vec::new();
        for task in self.acquires.tasks.values_mut() {
            let (Some(id), LockLease::Ttl(ttl_ms)) = (task.lease, task.acquire.under) else { continue };
            if task.place.is_some() && now.mono_ms >= task.keep_alive_ms {
                task.keep_alive_ms = now.mono_ms + ttl_ms / KEEP_ALIVES_PER_TTL;
                let request = Request::new(
                    task.keyspace.clone(),
                    Op::Query(Query::Lease(LeaseQuery::KeepAlive { id })),
                );
                kept.push(Submission::new(Origin::Nobody, request, now.mono_ms + ttl_ms));
            }
        }
        kept
    }
}

fn acquired(lease: LeaseId, token: u64, reply: Reply) -> Reply {
    Reply { body: ReplyBody::Acquired(HeldLock { lease, token }), ..reply }
}

fn enter(acquire: &Acquire, lease: LeaseId, leaves_gap: bool) -> Op {
    let Acquire { name, value, .. } = acquire.clone();
    Op::Command(Command::Lease(LeaseCommand::Enter { name, lease, value, leaves_gap }))
}

/// Gives up a lease's place in the queue of a lock. With a token, the place must have that token.
pub fn leave(name: &[u8], lease: LeaseId, token: Option<u64>) -> Txn {
    let key = Keys::One(lock_key(name, lease));
    let (target, relation) = match token {
        Some(token) => (Target::CreateRevision(token), Relation::Equal),
        None => (Target::CreateRevision(0), Relation::NotEqual),
    };
    let compares = vec![Compare { keys: key.clone(), target, relation }];
    Txn { compares, then: vec![TxnOp::delete(key)], otherwise: Vec::new() }
}

/// Sets the value of the leader of an election, while it leads.
pub fn proclaim(name: &[u8], lease: LeaseId, token: u64, value: Vec<u8>) -> Txn {
    let key = lock_key(name, lease);
    let (target, relation) = (Target::CreateRevision(token), Relation::Equal);
    let compares = vec![Compare { keys: Keys::One(key.clone()), target, relation }];
    let (value, lease) = (PutValue::Given(value), PutLease::Given(Some(lease)));
    Txn { compares, then: vec![TxnOp::Put { key, value, lease, prev: false }], otherwise: Vec::new() }
}

fn place_lost(lease: LeaseId) -> Problem {
    Problem::not_applied(
        ErrorCode::LeaseNotFound,
        format!("the place in the queue is lost: lease {lease} has ended, or its key was deleted"),
        "grant a new lease, keep it alive, and acquire the lock again",
    )
}

fn not_understood() -> Problem {
    Problem::unknown(
        ErrorCode::UnsupportedVersion,
        "the leader's response does not match the request: the nodes may run incompatible releases",
        "compare the nodes' releases with GET /v1/status",
    )
}
