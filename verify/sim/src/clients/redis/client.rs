//! A Redis client: its programs, their replies, and the checkers.

use std::{
    cell::{Cell, RefCell, RefMut},
    fmt::Debug,
    ops::Deref,
    rc::Rc,
};

use bytes::Bytes;
use check::Resp;
use node::{Op, RedisAnswer, RedisOp, Reply, ReplyBody, Request};
use redis::{Program, Script};
use types::{Applied, Problem};

use super::KEYSPACE;
use crate::{
    checks::redis::RedisChecks,
    clients::procedure,
    world::{failure::Violation, plan::MS},
};

/// A node's response, or the knowledge about the request's effect.
type Response = Result<ReplyBody, Applied>;

/// A client that sends Redis programs.
pub(super) struct Client {
    pub base: procedure::Client,
    pub checks: Rc<RefCell<RedisChecks>>,
    /// Whether the cluster runs programs, and the stream's group exists.
    pub is_prepared: Rc<Cell<bool>>,
    pub think_us: u64,
    pub value_bytes: u64,
    #[cfg(feature = "planted")]
    pub planted: Option<types::Planted>,
}

impl Deref for Client {
    type Target = procedure::Client;

    fn deref(&self) -> &procedure::Client {
        &self.base
    }
}

fn body_of(result: Result<Reply, Problem>) -> Response {
    result.map(|reply| reply.body).map_err(|problem| problem.applied)
}

impl Client {
    pub fn checks(&self) -> RefMut<'_, RedisChecks> {
        self.checks.borrow_mut()
    }

    /// Reports a response that its request cannot have, and returns the knowledge about the request's effect.
    pub fn unfit(&self, response: &dyn Debug) -> Applied {
        self.require(Err(Violation::safety("answers_fit", format!("a Redis client got {response:?}"))));
        Applied::Unknown
    }

    /// Returns a value that no other request has.
    pub fn value(&self) -> String {
        format!("redis-{}", self.unique())
    }

    /// Pauses before the next operation, and selects its node. Returns false once the faults are over.
    pub async fn think(&self) -> bool {
        loop {
            self.pause(MS + self.below(2 * self.think_us)).await;
            if !self.in_chaos() || self.is_prepared.get() {
                self.choose_node();
                return self.in_chaos();
            }
        }
    }

    /// Sends a request, and returns its token.
    pub fn send(&self, op: Op) -> u64 {
        self.send_within(op, self.timeout_ms())
    }

    pub fn send_within(&self, op: Op, timeout_ms: u64) -> u64 {
        self.base.send(Request::new(KEYSPACE, op), timeout_ms)
    }

    pub async fn response(&self, token: u64) -> Response {
        body_of(self.base.response(token).await)
    }

    /// Waits for a response, but not beyond a time.
    pub async fn response_until(&self, token: u64, until_us: u64) -> Option<Response> {
        self.base.response_until(token, until_us).await.map(body_of)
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

pub(crate) fn op(program: Program) -> Op {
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
pub(crate) fn program(text: &str) -> Program {
    let words = |command: &str| command.split_whitespace().map(|word| Bytes::from(word.to_owned())).collect();
    Program {
        commands: text.split(';').map(words).collect(),
        is_atomic: text.contains(';'),
        ..Program::default()
    }
}

/// Returns the call of a script. `arguments` begins with the number of keys.
pub(crate) fn script(text: &'static str, arguments: &str) -> Program {
    let sha = lua::sha1(text.as_bytes());
    let call = program(&format!("EVALSHA {} {arguments}", String::from_utf8_lossy(&sha)));
    Program { scripts: vec![Script { sha, text: text.into() }], ..call }
}
