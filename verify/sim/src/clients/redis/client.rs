//! A client's access to the world: pauses, requests, random choices and the checkers.

use std::{
    cell::{Cell, RefCell, RefMut},
    collections::BTreeMap,
    fmt::Debug,
    rc::Rc,
};

use bytes::Bytes;
use check::Resp;
use node::{Op, RedisAnswer, RedisOp, ReplyBody};
use redis::{Program, Script};
use types::{Applied, NodeId};

use super::TOKENS_FROM;
use crate::{
    checks::{invariants::CheckOutcome, redis::RedisChecks},
    clients::procedure::next_turn,
    world::{
        Options,
        dice::Dice,
        failure::Violation,
        plan::{MS, Plan},
    },
};

/// A node's response, or the knowledge about the request's effect.
pub(super) type Response = Result<ReplyBody, Applied>;

/// A request that a client hands to the world.
#[derive(Debug)]
pub(super) struct Call {
    pub node: NodeId,
    pub op: Op,
    pub timeout_ms: u64,
}

/// The state that the world shares with the client whose turn it is.
#[derive(Debug)]
pub(super) struct ClientContext {
    dice: Dice,
    last_number: u64,
    pub now_us: u64,
    /// The nodes that are not lost for good.
    pub nodes: Vec<NodeId>,
    /// Whether the cluster runs programs, and the stream's group exists.
    pub is_prepared: bool,
    /// Whether all other clients have finished, and no node joins or leaves.
    pub is_alone: bool,
    /// New requests, with their tokens.
    pub calls: Vec<(u64, Call)>,
    /// Responses that no client has taken, by token.
    pub responses: BTreeMap<u64, Response>,
    /// The time at which the client wants its next turn.
    pub wake_us: Option<u64>,
    pub violation: Option<Violation>,
}

impl ClientContext {
    pub fn new(dice: Dice) -> ClientContext {
        ClientContext {
            dice,
            last_number: 0,
            now_us: 0,
            nodes: Vec::new(),
            is_prepared: false,
            is_alone: false,
            calls: Vec::new(),
            responses: BTreeMap::new(),
            wake_us: None,
            violation: None,
        }
    }
}

/// One client. It may have several open requests, like a pool of connections.
pub(super) struct Client {
    pub shared: Rc<RefCell<ClientContext>>,
    checks: Rc<RefCell<RedisChecks>>,
    node: Cell<NodeId>,
    pub think_us: u64,
    pub healed_us: u64,
    pub value_bytes: u64,
    #[cfg(feature = "planted")]
    pub planted: Option<types::Planted>,
}

impl Client {
    #[cfg_attr(
        not(feature = "planted"),
        expect(unused_variables, reason = "the options name the planted bug")
    )]
    pub fn new(
        shared: Rc<RefCell<ClientContext>>,
        checks: Rc<RefCell<RedisChecks>>,
        plan: &Plan,
        options: &Options,
    ) -> Client {
        Client {
            shared,
            checks,
            node: Cell::new(NodeId(0)),
            think_us: plan.think_us,
            healed_us: plan.healed_us(),
            value_bytes: plan.value_bytes,
            #[cfg(feature = "planted")]
            planted: options.planted,
        }
    }

    pub fn checks(&self) -> RefMut<'_, RedisChecks> {
        self.checks.borrow_mut()
    }

    /// Ends the world after this turn if a check has failed.
    pub fn require(&self, outcome: Result<(), Violation>) {
        if let Err(violation) = outcome.unless_left_out() {
            self.shared.borrow_mut().violation.get_or_insert(violation);
        }
    }

    /// Reports a response that its request cannot have, and returns the knowledge about the request's effect.
    pub fn unfit(&self, response: &dyn Debug) -> Applied {
        self.require(Err(Violation::safety("answers_fit", format!("a Redis client got {response:?}"))));
        Applied::Unknown
    }

    pub fn below(&self, end: u64) -> u64 {
        self.shared.borrow_mut().dice.below(end)
    }

    pub fn chance(&self, per_mille: u64) -> bool {
        self.shared.borrow_mut().dice.chance(per_mille)
    }

    pub fn pick<T: Copy>(&self, items: &[T]) -> T {
        self.shared.borrow_mut().dice.pick(items)
    }

    /// Returns a number above all that clients have drawn.
    pub fn unique(&self) -> u64 {
        let mut shared = self.shared.borrow_mut();
        shared.last_number += 1;
        shared.last_number
    }

    /// Returns a value that no other request has.
    pub fn value(&self) -> String {
        format!("redis-{}", self.unique())
    }

    pub fn now_us(&self) -> u64 {
        self.shared.borrow().now_us
    }

    pub fn in_chaos(&self) -> bool {
        self.now_us() < self.healed_us
    }

    pub async fn pause(&self, us: u64) {
        let until_us = self.now_us() + us.max(1);
        self.shared.borrow_mut().wake_us = Some(until_us);
        while self.now_us() < until_us {
            next_turn().await;
        }
    }

    /// Pauses before the next operation, and selects its node. Returns false once the faults are over.
    pub async fn think(&self) -> bool {
        loop {
            self.pause(MS + self.below(2 * self.think_us)).await;
            if !self.in_chaos() || self.shared.borrow().is_prepared {
                self.choose_node();
                return self.in_chaos();
            }
        }
    }

    pub fn choose_node(&self) {
        let ClientContext { dice, nodes, .. } = &mut *self.shared.borrow_mut();
        self.node.set(dice.pick(nodes));
    }

    /// Sends a request, and returns its token. Some time limits end before a failover does, and others after it.
    pub fn send(&self, op: Op) -> u64 {
        self.send_within(op, if self.chance(300) { 100 + self.below(400) } else { 2_000 })
    }

    pub fn send_within(&self, op: Op, timeout_ms: u64) -> u64 {
        let token = TOKENS_FROM + self.unique();
        self.shared.borrow_mut().calls.push((token, Call { node: self.node.get(), op, timeout_ms }));
        token
    }

    pub async fn response(&self, token: u64) -> Response {
        loop {
            if let Some(response) = self.take(token) {
                return response;
            }
            next_turn().await;
        }
    }

    /// Waits for a response, but not beyond a time.
    pub async fn response_until(&self, token: u64, until_us: u64) -> Option<Response> {
        let wake_us = until_us.max(self.now_us());
        self.shared.borrow_mut().wake_us = Some(wake_us);
        loop {
            next_turn().await;
            let response = self.take(token);
            if response.is_some() || self.now_us() >= until_us {
                return response;
            }
        }
    }

    fn take(&self, token: u64) -> Option<Response> {
        self.shared.borrow_mut().responses.remove(&token)
    }

    /// Reads the replies of a program that ran.
    pub fn replies(&self, body: ReplyBody) -> Result<Vec<Resp>, Applied> {
        let ReplyBody::Redis(RedisAnswer::Ran(result)) = &body else { return Err(self.unfit(&body)) };
        let whole = |bytes: &Bytes| match Resp::parse(bytes) {
            Ok((reply, length)) if length == bytes.len() => Ok(reply),
            _ => Err(self.unfit(bytes)),
        };
        result.replies.iter().map(whole).collect()
    }

    /// Waits for the replies of a program in which no command should fail.
    pub async fn result(&self, token: u64) -> Result<Vec<Resp>, Applied> {
        let replies = self.replies(self.response(token).await?)?;
        match replies.is_empty() || replies.iter().any(|reply| matches!(reply, Resp::Error(_))) {
            true => Err(self.unfit(&replies)),
            false => Ok(replies),
        }
    }

    pub async fn run(&self, program: Program) -> Result<Vec<Resp>, Applied> {
        self.result(self.send(op(program))).await
    }

    /// Runs a program that may be repeated, on one node after another, until it succeeds.
    pub async fn insist(&self, program: Program) -> Vec<Resp> {
        loop {
            self.choose_node();
            if let Ok(replies) = self.run(program.clone()).await {
                return replies;
            }
            self.pause(50 * MS).await;
        }
    }

    /// Draws the length of a script's empty loop. Sometimes it exceeds the script's trial.
    pub fn rounds(&self) -> u64 {
        if self.chance(250) { 5_000 } else { 0 }
    }
}

pub(super) fn op(program: Program) -> Op {
    Op::Redis(RedisOp::Run { program, ticket: None })
}

/// Returns a put of another API, which is also the form of a lone `SET`.
pub(super) fn put(key: &str, value: &str) -> Op {
    let expect = keyspace::Expect::Anything;
    Op::Command(keyspace::Command::Put { key: key.into(), value: value.into(), expect, lease: None })
}

/// Returns a delete of another API.
pub(super) fn delete(key: &str) -> Op {
    Op::Command(keyspace::Command::Delete { key: key.into(), expect: keyspace::Expect::Anything })
}

/// Returns one command, or a `MULTI` of the commands between semicolons.
pub(super) fn program(text: &str) -> Program {
    let words = |command: &str| command.split_whitespace().map(|word| Bytes::from(word.to_owned())).collect();
    Program {
        commands: text.split(';').map(words).collect(),
        is_atomic: text.contains(';'),
        ..Program::default()
    }
}

/// Returns the call of a script. `arguments` begins with the number of keys.
pub(super) fn script(text: &'static str, arguments: &str) -> Program {
    let sha = lua::sha1(text.as_bytes());
    let call = program(&format!("EVALSHA {} {arguments}", String::from_utf8_lossy(&sha)));
    Program { scripts: vec![Script { sha, text: text.into() }], ..call }
}
