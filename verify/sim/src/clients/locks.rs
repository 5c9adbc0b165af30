//! Clients that hold locks. They obtain leases, keep them alive, and write under their tokens. Now and then they
//! pause for longer than their lease, and then send a late write.

use std::collections::BTreeMap;

use keyspace::{
    Command, Compare, Expect, Fence, Keys, LeaseAnswer, LeaseCommand, LeaseOutcome, LeaseQuery, Outcome,
    PutLease, PutValue, Query, QueryAnswer, Relation, Target, Txn, TxnOp, TxnOutcome, TxnResult,
    lease::lock_key,
};
use node::{Acquire, HeldLock, LockLease, Op, Reply, ReplyBody, Request, leave, shared_keep_alives};
use types::{ErrorCode, LeaseId, NodeId, Problem};

use crate::{
    clients::{ClientOp, Clients, PendingOp},
    world::{
        World,
        dice::Dice,
        failure::Violation,
        plan::{CONFIGURED, KEYSPACES, MS, Plan},
    },
};

pub(crate) const LOCK: &[u8] = b"lock";
pub(crate) const GUARDED: &[u8] = b"guarded";
/// Part of a promised time to live that a client relies on, per thousand. The clocks of two machines differ by one
/// percent at most.
const PROMISED_PER_MILLE: u64 = 980;

/// A request of a client that holds locks.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum LockRequest {
    /// Grant a lease.
    Grant,
    /// Keep the lease alive.
    KeepAlive,
    /// Acquire the lock, under the present lease or a new one.
    Acquire,
    /// Write under this fencing token.
    Write(u64),
    /// Set the key that holds the client's place in the queue. The key was created with this token and stays bound
    /// to this lease.
    Proclaim(u64, LeaseId),
    /// Release the lock.
    Release,
}

#[derive(Debug, Default)]
struct Holder {
    keyspace: usize,
    /// Whether the client queues as through the etcd API, which shows each token plus one.
    uses_etcd: bool,
    lease: Option<(LeaseId, u64)>,
    token: Option<u64>,
    sent_us: u64,
    /// Duration of a pause after the next response, if the client is about to pause.
    pause_us: Option<u64>,
}

/// The clients that hold locks.
#[derive(Debug, Default)]
pub struct Holders {
    /// Number of the first of these clients. Clients with smaller numbers are ordinary clients.
    first: usize,
    holders: Vec<Holder>,
    /// Token of each accepted write, by keyspace and revision.
    accepted: BTreeMap<(usize, u64), u64>,
    /// Token of each holder, by keyspace and the number that the holder's API showed.
    shown: BTreeMap<(usize, u64), u64>,
}

impl Holders {
    /// Creates the plan's clients, whose numbers begin at `first`.
    pub fn new(first: usize, plan: &Plan) -> Holders {
        let holders = (0..plan.holders).map(|number| Holder {
            keyspace: number as usize % CONFIGURED,
            uses_etcd: number < plan.etcd_holders,
            ..Holder::default()
        });
        Holders { first, holders: holders.collect(), ..Holders::default() }
    }

    /// Whether a client is one of these clients.
    pub fn has(&self, client: usize) -> bool {
        (self.first..self.first + self.holders.len()).contains(&client)
    }

    /// Returns the duration of a pause that the client makes now.
    pub fn pause_us(&mut self, client: usize) -> Option<u64> {
        let holder = self.holders.get_mut(client.checked_sub(self.first)?)?;
        holder.pause_us.take()
    }

    /// Draws a client's next step. Returns the keyspace, the step and the request.
    fn next(
        &mut self,
        dice: &mut Dice,
        client: usize,
        now_us: u64,
        value: String,
    ) -> (usize, LockRequest, Request) {
        let holder = &mut self.holders[client - self.first];
        holder.sent_us = now_us;
        if let Some((_, ttl_ms)) = holder.lease
            && dice.chance(120)
        {
            holder.pause_us = Some(ttl_ms * MS * dice.between(8, 25) / 10);
        }
        if dice.chance(40) {
            // The client leaves, and abandons its lease and lock.
            (holder.lease, holder.token) = (None, None);
        }
        let ttl_ms = dice.pick(&[300, 1_000, 3_000, 6_000]);
        let command = |command| Op::Command(Command::Lease(command));
        let acquire =
            |under| Op::Acquire(Acquire { name: LOCK.to_vec(), under, value: None, keep_place: false });
        let (hold, op) = match (holder.lease, holder.token) {
            (None, _) if !holder.uses_etcd && dice.chance(200) => {
                (LockRequest::Acquire, acquire(LockLease::Ttl(ttl_ms)))
            }
            // Some leases end with their last key.
            (None, _) if ttl_ms == 3_000 => {
                let id = LeaseId(now_us * 64 + client as u64 % 64 + 1);
                (
                    LockRequest::Grant,
                    command(LeaseCommand::GrantToKeys { id, ttl_ms, until_ms: i64::MAX as u64 }),
                )
            }
            (None, _) => (
                LockRequest::Grant,
                command(LeaseCommand::Grant { id: None, ttl_ms, beside: Vec::new(), owner: None }),
            ),
            (Some((id, _)), _) if dice.chance(400) => {
                (LockRequest::KeepAlive, Op::Query(Query::Lease(LeaseQuery::KeepAlive { id })))
            }
            (Some((lease, _)), None) if holder.uses_etcd => {
                let enter =
                    LeaseCommand::Enter { name: LOCK.to_vec(), lease, value: None, leaves_gap: false };
                (LockRequest::Acquire, command(enter))
            }
            (Some((lease, _)), None) => (LockRequest::Acquire, acquire(LockLease::Lease(lease))),
            (Some((lease, _)), Some(token)) if dice.chance(150) => {
                (LockRequest::Release, Op::Command(Command::Txn(leave(LOCK, lease, Some(token)))))
            }
            (Some((lease, _)), Some(token)) if dice.chance(250) => (
                LockRequest::Proclaim(token, lease),
                Op::Command(Command::Txn(proclaim(lease, token, value))),
            ),
            (Some(_), Some(token)) => {
                let (key, value) = (GUARDED.to_vec(), value.into_bytes());
                let put = Command::Put { key, value, expect: Expect::Anything, lease: None };
                (LockRequest::Write(token), Op::Command(put))
            }
        };
        let mut request = Request::new(KEYSPACES[holder.keyspace], op);
        if let LockRequest::Write(token) = hold {
            request.options.fence = Some(Fence { name: LOCK.to_vec(), token });
        }
        (holder.keyspace, hold, request)
    }

    /// The leases of the other clients in a client's keyspace.
    fn leases_beside(&self, client: usize) -> Vec<LeaseId> {
        let own = &self.holders[client - self.first];
        let others =
            self.holders.iter().filter(|other| other.keyspace == own.keyspace && other.lease != own.lease);
        others.filter_map(|other| Some(other.lease?.0)).collect()
    }

    /// The promises that a response makes for the leases that shared a keep-alive: each lease, and the virtual time
    /// until which it lives, in microseconds.
    fn shared_promises(&self, client: usize, shared: &[LeaseId], reply: &Reply) -> Vec<(LeaseId, u64)> {
        let sent_us = self.holders[client - self.first].sent_us;
        let promise = |id: &LeaseId| match shared_keep_alives::reply_for(*id, reply)?.body {
            ReplyBody::Answer(QueryAnswer::Lease(LeaseAnswer::Lease { remaining_ms, .. })) => {
                Some((*id, sent_us + remaining_ms? * PROMISED_PER_MILLE))
            }
            _ => None,
        };
        shared.iter().filter_map(promise).collect()
    }

    /// Records a response. Returns the virtual time until which the response promises that the lease lives, in
    /// microseconds.
    ///
    /// # Errors
    /// If a write was accepted under an older token than an earlier write.
    fn on_reply(
        &mut self,
        client: usize,
        hold: &LockRequest,
        reply: &Reply,
    ) -> Result<Option<Option<(LeaseId, u64)>>, Violation> {
        let holder = &mut self.holders[client - self.first];
        let until = |ttl_ms: u64| holder.sent_us + ttl_ms * PROMISED_PER_MILLE;
        match (hold, &reply.body) {
            (
                LockRequest::Grant,
                ReplyBody::Outcome(Outcome::Lease(LeaseOutcome::Granted { id, ttl_ms, .. })),
            ) => {
                let promised = (*id, until(*ttl_ms));
                holder.lease = Some((*id, *ttl_ms));
                return Ok(Some(Some(promised)));
            }
            (
                LockRequest::KeepAlive,
                ReplyBody::Answer(QueryAnswer::Lease(LeaseAnswer::Lease { id, lease, remaining_ms, .. })),
            ) => {
                if let (Some(_), Some(remaining_ms)) = (lease, remaining_ms) {
                    return Ok(Some(Some((*id, until(*remaining_ms)))));
                }
                (holder.lease, holder.token) = (None, None);
            }
            (LockRequest::Acquire, ReplyBody::Acquired(HeldLock { lease, token })) => {
                // The client does not know the time to live of a lease that the lock created until it keeps the
                // lease alive.
                holder.lease.get_or_insert((*lease, 1_000));
                self.on_held(client, *token)?;
            }
            (
                LockRequest::Acquire,
                ReplyBody::Outcome(Outcome::Lease(LeaseOutcome::Entered { token, held, .. })),
            ) if holder.uses_etcd => {
                if *held {
                    self.on_held(client, *token)?;
                }
            }
            (LockRequest::Write(token), ReplyBody::Outcome(Outcome::Put { revision, .. })) => {
                let (keyspace, token, revision) = (holder.keyspace, *token, *revision);
                self.accepted.insert((keyspace, revision), token);
                let before = self.accepted.range((keyspace, 0)..(keyspace, revision)).next_back();
                let after = self.accepted.range((keyspace, revision + 1)..=(keyspace, u64::MAX)).next();
                if before.is_some_and(|(_, before)| *before > token)
                    || after.is_some_and(|(_, after)| *after < token)
                {
                    let message = format!("token {token} wrote revision {revision}: {before:?} {after:?}");
                    return Err(Violation::safety("no_two_holders_write", message));
                }
            }
            (LockRequest::Write(_), ReplyBody::Outcome(Outcome::Fenced { .. })) => holder.token = None,
            (LockRequest::Release, ReplyBody::Outcome(Outcome::Txn(TxnOutcome::Done { .. }))) => {
                holder.token = None
            }
            (
                LockRequest::Proclaim(..),
                ReplyBody::Outcome(Outcome::Txn(TxnOutcome::Done { succeeded: false, .. })),
            ) => {
                holder.token = None;
            }
            (
                LockRequest::Proclaim(_, lease),
                ReplyBody::Outcome(Outcome::Txn(TxnOutcome::Done { results, revision, .. })),
            ) => match &results[..] {
                [TxnResult::Put { prev: Some(row), .. }] if row.lease == Some(*lease) => {}
                [TxnResult::Put { prev, .. }] => {
                    let message =
                        format!("a key of lease {lease} was, before revision {revision} kept it, {prev:?}");
                    return Err(Violation::safety("kept_keys_stay_bound", message));
                }
                _ => return Ok(None),
            },
            (
                LockRequest::Grant | LockRequest::Acquire,
                ReplyBody::Outcome(Outcome::Lease(LeaseOutcome::NotFound { .. } | LeaseOutcome::Full { .. })),
            ) => (holder.lease, holder.token) = (None, None),
            _ => return Ok(None),
        }
        Ok(Some(None))
    }

    /// Records that a client holds the lock. The APIs' numbers differ by one, so they grow unless two are equal.
    fn on_held(&mut self, client: usize, token: u64) -> Result<(), Violation> {
        let holder = &mut self.holders[client - self.first];
        holder.token = Some(token);
        let shown = token + u64::from(holder.uses_etcd);
        match self.shown.insert((holder.keyspace, shown), token) {
            Some(other) if other != token => {
                let message =
                    format!("the holders of the revisions {other} and {token} both see token {shown}");
                Err(Violation::safety("no_two_holders_write", message))
            }
            _ => Ok(()),
        }
    }

    /// Records that a request got no response or an error.
    pub fn on_problem(&mut self, client: usize, problem: Option<&Problem>) {
        let holder = &mut self.holders[client - self.first];
        if problem.is_some_and(|problem| problem.code == ErrorCode::LeaseNotFound) {
            (holder.lease, holder.token) = (None, None);
        }
    }
}

/// Returns a transaction that sets the key of a queue place if the place has this token. The key stays bound to its
/// lease.
fn proclaim(lease: LeaseId, token: u64, value: String) -> Txn {
    let key = lock_key(LOCK, lease);
    let (target, relation) = (Target::CreateRevision(token), Relation::Equal);
    let compares = vec![Compare { keys: Keys::One(key.clone()), target, relation }];
    let value = PutValue::Given(value.into_bytes());
    let put = TxnOp::Put { key, value, lease: PutLease::Keep, prev: true };
    Txn { compares, then: vec![put], otherwise: Vec::new() }
}

impl Clients {
    /// Starts a client's next step. With `may_share`, some keep-alives also renew the leases of other clients.
    pub fn invoke_holder(&mut self, client: usize, now_us: u64, nodes: &[NodeId], may_share: bool) -> u64 {
        let value = self.value();
        let (keyspace, hold, mut request) = self.holders.next(&mut self.dice, client, now_us, value);
        if may_share && hold == LockRequest::KeepAlive && self.dice.chance(500) {
            request.options.also_renew = self.holders.leases_beside(client);
        }
        self.tokens += 1;
        let node = self.dice.pick(nodes);
        let timeout_ms = self.dice.pick(&[200, 1_000, 3_000]);
        let session = self.sessions.of(client).clone();
        request.options.session = session.token.clone();
        let waiting = PendingOp {
            client,
            keyspace,
            client_op: ClientOp::Hold(hold),
            session,
            request,
            node,
            timeout_ms,
            delivered: None,
            task: None,
            try_of: None,
        };
        self.saw.asks(now_us, &waiting);
        self.waiting.insert(self.tokens, waiting);
        self.tokens
    }
}

impl World {
    /// Checks a response to a client that holds locks, and records the promised lease.
    pub(crate) fn check_hold(&mut self, token: u64, reply: &Reply) -> Result<(), Violation> {
        let Some(waiting) = self.clients.waiting(token) else { return Ok(()) };
        let ClientOp::Hold(hold) = waiting.client_op.clone() else { return Ok(()) };
        let (client, keyspace) = (waiting.client, waiting.keyspace);
        let shared = waiting.request.options.also_renew.clone();
        let group = self.oracle.catalog.group(KEYSPACES[keyspace]);
        for (lease, until_us) in self.clients.holders.shared_promises(client, &shared, reply) {
            self.counts.add("keep_alives_shared", 1);
            group.map_or(Ok(()), |group| self.oracle.lifetimes.promise(group, lease, until_us))?;
        }
        match (&hold, &reply.body) {
            (LockRequest::Acquire, ReplyBody::Acquired(_)) => self.counts.add("locks_held", 1),
            (LockRequest::Write(_), ReplyBody::Outcome(Outcome::Put { .. })) => {
                self.counts.add("fenced_writes_accepted", 1)
            }
            (LockRequest::Write(_), ReplyBody::Outcome(Outcome::Fenced { .. })) => {
                self.counts.add("fenced_writes_refused", 1)
            }
            (LockRequest::KeepAlive, _) => self.counts.add("keep_alives", 1),
            (LockRequest::Proclaim(..), _) => self.counts.add("leases_kept", 1),
            (LockRequest::Grant, _) => self.counts.add("leases_granted", 1),
            _ => {}
        }
        match self.clients.holders.on_reply(client, &hold, reply)? {
            Some(Some((lease, until_us))) => match group {
                Some(group) => self.oracle.lifetimes.promise(group, lease, until_us),
                None => Ok(()),
            },
            Some(None) => Ok(()),
            None => Err(Violation::safety(
                "answers_fit",
                format!("request {token} {hold:?} got {:?}", reply.body),
            )),
        }
    }
}
