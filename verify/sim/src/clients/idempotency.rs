//! Writes with idempotency keys. A client sends a write again, to any node, until it gets a response or gives up.
//! Now and then it then sends it once more, or sends something else under the same key.
//!
//! In the history the write is one operation, open from the first attempt to the last. All responses to one key
//! must be equal.

use check::Action;
use keyspace::IdempotencyKey;
use node::{Op, Reply, ReplyBody};
use types::{Applied, ErrorCode, NodeId, Problem, limits::AUTOMATIC_KEY_PREFIX};

use crate::{
    clients::{
        ClientOp, Clients, PendingOp, in_session, op,
        transactions::{self, TOGETHER},
    },
    world::{
        failure::Violation,
        plan::{KEYSPACES, SECOND},
    },
};

/// Time after which a client stops using an idempotency key, in virtual microseconds. Together with the time limit
/// of the last request, and the pause of a node that handles it, this is shorter than the time for which nodes
/// remember keys.
const GIVE_UP_AFTER_US: u64 = 10 * SECOND;

/// The kind of a try of a write with an idempotency key.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum AttemptKind {
    /// The first try.
    First,
    /// A repetition after a failed try.
    Again,
    /// A repetition after a response.
    Repeated,
    /// A different write under the key of an answered write.
    Misused,
}

/// A write with an idempotency key.
#[derive(Clone, Debug)]
pub struct KeyedWrite {
    key: IdempotencyKey,
    keyspace: usize,
    action: Action,
    began_us: u64,
    /// Whether a try may have taken effect.
    maybe_applied: bool,
    /// The response, once there is one.
    answer: Option<ReplyBody>,
}

impl KeyedWrite {
    /// Adds the idempotency key to an operation.
    pub(crate) fn op(&self, op: Op) -> Op {
        match op {
            Op::Command(command) => Op::Once(self.key.clone(), command),
            other => other,
        }
    }
}

impl Clients {
    /// Starts a write under a new key. Every second client marks its keys as automatic.
    pub(crate) fn begin_keyed(&mut self, client: usize, now_us: u64, keyspace: usize, action: Action) {
        let mark = if client.is_multiple_of(2) { "" } else { AUTOMATIC_KEY_PREFIX };
        let key = format!("{mark}{client}-{}", self.tokens + 1).into_bytes();
        let key = IdempotencyKey::new(key).expect("it is short");
        let (maybe_applied, answer) = (false, None);
        self.keyed[client] =
            Some(KeyedWrite { key, keyspace, action, began_us: now_us, maybe_applied, answer });
    }

    /// Whether any client still uses a key.
    pub fn any_keyed(&self) -> bool {
        self.keyed.iter().any(Option::is_some)
    }

    /// Sends the client's present write again, if the client still uses its key.
    pub fn invoke_again(&mut self, client: usize, now_us: u64, nodes: &[NodeId]) -> Option<u64> {
        let keyed = self.keyed[client].clone()?;
        self.tokens += 1;
        let node = self.dice.pick(nodes);
        let timeout_ms = self.dice.pick(&[100, 500, 2_000, 4_000]);
        let (action, try_of) = match keyed.answer {
            None => (keyed.action.clone(), AttemptKind::Again),
            Some(_) if self.dice.chance(250) => (self.another(&keyed.action), AttemptKind::Misused),
            Some(_) => (keyed.action.clone(), AttemptKind::Repeated),
        };
        let client_op = ClientOp::One(action);
        let op = keyed.op(op(keyed.keyspace, &client_op));
        let session = self.sessions.of(client).clone();
        let request = in_session(node::Request::new(KEYSPACES[keyed.keyspace], op), &session, &client_op);
        let waiting = PendingOp {
            client,
            keyspace: keyed.keyspace,
            client_op,
            session,
            request,
            node,
            timeout_ms,
            delivered: None,
            task: None,
            try_of: Some(try_of),
        };
        self.saw.asks(now_us, &waiting);
        self.waiting.insert(self.tokens, waiting);
        Some(self.tokens)
    }

    /// Returns a different write, with a value that no other write has.
    fn another(&mut self, action: &Action) -> Action {
        let mut value = self.value().replacen('v', "another", 1);
        if action.key() == TOGETHER {
            value.truncate(transactions::VALUE_BYTES_MAX);
        }
        Action::Write { key: action.key().to_string(), value }
    }

    /// Records a failed try. Returns the known effect of the whole operation if the failure ends the operation;
    /// `None` if the operation continues or was over before.
    pub(crate) fn after_failure(
        &mut self,
        waiting: &PendingOp,
        now_us: u64,
        applied: Applied,
    ) -> Option<Applied> {
        let Some(try_of) = waiting.try_of else { return Some(applied) };
        let going_on = self.dice.chance(850);
        let place = &mut self.keyed[waiting.client];
        let keyed = place.as_mut().expect("a try is of a write that is not done");
        if matches!(try_of, AttemptKind::Repeated | AttemptKind::Misused) {
            *place = None;
            return None;
        }
        keyed.maybe_applied |= applied != Applied::NotApplied;
        if going_on && now_us < keyed.began_us + GIVE_UP_AFTER_US {
            return None;
        }
        let applied = if keyed.maybe_applied { Applied::Unknown } else { Applied::NotApplied };
        *place = None;
        Some(applied)
    }

    /// Records a successful try. Returns whether the operation was over before.
    ///
    /// # Errors
    /// If the response differs from the first response under the key, or the node had to reject the key.
    pub(crate) fn after_success(&mut self, waiting: &PendingOp, reply: &Reply) -> Result<bool, Violation> {
        let wrong = |message: String| {
            Err(Violation::safety("one_answer_per_key", format!("{:?}: {message}", waiting.request)))
        };
        let deduplicated = reply.receipt.deduplicated;
        let Some(try_of) = waiting.try_of else {
            // Clients that count check their keys themselves.
            let unkeyed = !matches!(waiting.request.op, Op::Once(..));
            return if deduplicated && unkeyed {
                wrong("a repeated answer without a key".into())
            } else {
                Ok(false)
            };
        };
        let once_more = self.dice.chance(250);
        let place = &mut self.keyed[waiting.client];
        let keyed = place.as_mut().expect("a try is of a write that is not done");
        match (try_of, &keyed.answer) {
            (AttemptKind::Misused, answer) => {
                wrong(format!("the key has {answer:?}, and it got {:?}", reply.body))
            }
            (AttemptKind::Repeated, Some(answer)) if *answer != reply.body || !deduplicated => {
                wrong(format!("first {answer:?}, then {:?} deduplicated: {deduplicated}", reply.body))
            }
            (AttemptKind::Repeated, _) => {
                *place = None;
                Ok(true)
            }
            (AttemptKind::First | AttemptKind::Again, _) => {
                keyed.answer = Some(reply.body.clone());
                if !once_more {
                    *place = None;
                }
                Ok(false)
            }
        }
    }

    /// Checks an error response: a node must reject a key exactly if the key was used for another request.
    ///
    /// # Errors
    /// If the node did not.
    pub(crate) fn check_refusal(&self, token: u64, problem: &Problem) -> Result<(), Violation> {
        let misused =
            self.waiting.get(&token).is_some_and(|waiting| waiting.try_of == Some(AttemptKind::Misused));
        if problem.code == ErrorCode::IdempotencyKeyReused && !misused {
            return Err(Violation::safety("one_answer_per_key", format!("request {token}: {problem}")));
        }
        Ok(())
    }
}
