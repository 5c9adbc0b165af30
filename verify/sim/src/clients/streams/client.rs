//! A client's access to the world: pauses, requests, random choices and the history.

use std::{
    cell::{Cell, RefCell},
    collections::{BTreeMap, BTreeSet},
    rc::Rc,
};

use check::{DeliveryHistory, Kind, LogForm, ledger::Form};
use keyspace::{Outcome, QueryAnswer};
use node::{Op, Reply, ReplyBody, Request};
use stream::{
    Answer, Change, ChangeResult, Command, Fetch, FetchResults, Partition, Query, Refusal, consume::Streams,
};
use types::{Applied, NodeId, SessionToken};

use super::setup::Setup;
use crate::{
    clients::procedure::next_turn,
    world::{dice::Dice, plan::MS},
};

/// A request that a client hands to the world.
#[derive(Debug)]
pub(super) struct Call {
    pub node: NodeId,
    pub request: Request,
    pub timeout_ms: u64,
    /// Delay in addition to that of the network.
    pub late_us: u64,
}

/// A node's reply, with the batches that it has located.
#[derive(Clone, Debug)]
pub struct Response {
    pub(super) reply: Reply,
    pub(super) fetched: FetchResults,
}

/// The reason why a request has no result.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum RequestError {
    Refused(Refusal),
    Lost(Applied),
}

impl From<Refusal> for RequestError {
    fn from(refusal: Refusal) -> RequestError {
        RequestError::Refused(refusal)
    }
}

/// The state that the world shares with the client whose turn it is.
#[derive(Debug)]
pub(super) struct ClientContext {
    dice: Dice,
    last_number: u64,
    pub now_us: u64,
    /// The leader's wall clock.
    pub wall_ms: u64,
    /// The latest term with a leader, and that leader.
    pub leader: (u64, NodeId),
    /// The nodes that are not lost for good.
    pub nodes: Vec<NodeId>,
    /// Whether all other clients have finished, no request is pending, and no node joins or leaves.
    pub is_alone: bool,
    /// Whether the streams exist.
    pub is_created: bool,
    pub response: Option<Result<Response, Applied>>,
    pub call: Option<Call>,
    /// The pause that the client requests. Together with a call, it means that the client does not wait for the
    /// response.
    pub pause_us: Option<u64>,
    pub history: DeliveryHistory,
    /// Every last stable offset and high watermark that a fetch has reported.
    pub watermarks: BTreeMap<Partition, BTreeSet<(u64, u64)>>,
    /// The virtual time at which each delayed record is due.
    pub due_us: BTreeMap<String, u64>,
}

impl ClientContext {
    pub fn new(dice: Dice, setup: &Setup) -> ClientContext {
        let mut history = DeliveryHistory::new();
        history.add(0, Kind::Note, 0, setup.terms()).expect("the terms come first");
        ClientContext {
            dice,
            last_number: 0,
            now_us: 0,
            wall_ms: 0,
            leader: (0, NodeId(0)),
            nodes: Vec::new(),
            is_alone: false,
            is_created: false,
            response: None,
            call: None,
            pause_us: None,
            history,
            watermarks: BTreeMap::new(),
            due_us: BTreeMap::new(),
        }
    }
}

/// One client. It has a session, and sends one request at a time.
pub(super) struct Client {
    pub shared: Rc<RefCell<ClientContext>>,
    pub setup: Rc<Setup>,
    /// The node of its requests. A failure selects another node.
    pub node: Cell<NodeId>,
    /// The shard that its requests name.
    pub shard: Cell<Option<u32>>,
    session: RefCell<SessionToken>,
}

impl Client {
    pub fn new(shared: Rc<RefCell<ClientContext>>, setup: Rc<Setup>) -> Client {
        Client {
            shared,
            setup,
            node: Cell::new(NodeId(0)),
            shard: Cell::new(None),
            session: RefCell::default(),
        }
    }

    pub fn below(&self, end: u64) -> u64 {
        self.shared.borrow_mut().dice.below(end)
    }

    pub fn chance(&self, per_mille: u64) -> bool {
        self.shared.borrow_mut().dice.chance(per_mille)
    }

    /// Returns a number above all that clients have drawn.
    pub fn unique(&self) -> u64 {
        let mut shared = self.shared.borrow_mut();
        shared.last_number += 1;
        shared.last_number
    }

    pub fn in_chaos(&self) -> bool {
        self.shared.borrow().now_us < self.setup.healed_us
    }

    pub async fn pause(&self, us: u64) {
        self.shared.borrow_mut().pause_us = Some(us);
        next_turn().await;
    }

    /// Pauses before the next operation. Returns false once the faults are over.
    pub async fn think(&self) -> bool {
        loop {
            self.pause(self.below(2 * self.setup.think_us)).await;
            if !self.in_chaos() || self.shared.borrow().is_created {
                self.choose_node();
                return self.in_chaos();
            }
        }
    }

    pub fn choose_node(&self) {
        let ClientContext { dice, nodes, leader, .. } = &mut *self.shared.borrow_mut();
        self.node.set(if dice.chance(400) { leader.1 } else { dice.pick(nodes) });
    }

    /// Hands a request to the world. If the client pauses next, it gets no response.
    pub fn send(&self, op: Op, timeout_ms: u64, late_us: u64) {
        let mut request = Request::new(self.setup.keyspace, op);
        request.options.shard = self.shard.get();
        request.options.session = self.session.borrow().clone();
        self.shared.borrow_mut().call = Some(Call { node: self.node.get(), request, timeout_ms, late_us });
    }

    /// Sends a request. The client gives up on some commands, which arrive in time or after later requests.
    pub async fn call(&self, op: Op) -> Result<Response, RequestError> {
        let is_command = matches!(op, Op::Command(_) | Op::Once(..));
        let gives_up = is_command && self.in_chaos() && self.chance(self.setup.abandoned_per_mille);
        let late_us = if gives_up && self.chance(650) { self.below(3 * self.setup.think_us) } else { 0 };
        let wait_ms = if let Op::Fetch(fetch) = &op { fetch.wait_ms } else { 0 };
        let timeout_ms = wait_ms + if self.in_chaos() { 100 + self.below(500) } else { 2_000 };
        self.send(op, timeout_ms, late_us);
        if gives_up {
            self.pause(10 * MS).await
        } else {
            next_turn().await
        }
        let response = self.shared.borrow_mut().response.take().unwrap_or(Err(Applied::Unknown));
        match &response {
            Ok(response) => self.session.borrow_mut().join(&response.reply.receipt.session),
            Err(_) => self.choose_node(),
        }
        response.map_err(RequestError::Lost)
    }

    /// Sends an operation that has a command about streams.
    pub async fn apply(&self, op: Op) -> Result<ChangeResult, RequestError> {
        match self.call(op).await?.reply.body {
            ReplyBody::Outcome(Outcome::Stream { result, .. }) => Ok(result?),
            ReplyBody::Outcome(Outcome::StreamTxn { appended, .. }) => Ok(ChangeResult::Appended(appended)),
            body => unreachable!("a command about streams got {body:?}"),
        }
    }

    /// Sends a command. The refusal of one part counts for all: these clients send one part at a time.
    pub async fn change(&self, command: impl Into<Command>) -> Result<ChangeResult, RequestError> {
        match self.apply(Op::Command(keyspace::Command::Stream(command.into()))).await? {
            ChangeResult::Each(mut parts) => Ok(parts.remove(0).map(|()| ChangeResult::Done)?),
            changed => Ok(changed),
        }
    }

    /// Sends a command to one shard, as a node does.
    pub async fn change_in(&self, shard: u32, change: Change) -> Result<ChangeResult, RequestError> {
        self.shard.set(Some(shard));
        let result = self.change(change).await;
        self.shard.set(None);
        result
    }

    /// Runs a request as operations of the history, each of its own process. `answer` adds the result to them.
    pub async fn record<T>(
        &self,
        mut forms: Vec<LogForm>,
        request: impl Future<Output = Result<T, RequestError>>,
        answer: impl FnOnce(&T, &mut [LogForm]),
    ) -> Result<T, RequestError> {
        let processes: Vec<u64> = forms.iter().map(|form| self.invoke(form)).collect();
        let result = request.await;
        let kind = match result.as_ref().map(|result| answer(result, &mut forms)) {
            Ok(()) => Kind::Ok,
            Err(RequestError::Refused(_) | RequestError::Lost(Applied::NotApplied)) => Kind::Fail,
            Err(RequestError::Lost(_)) => Kind::Unknown,
        };
        processes.into_iter().zip(forms).for_each(|(process, form)| self.event(process, kind, form));
        result
    }

    /// Records a result whose checks do not depend on the time of its request.
    pub fn observed(&self, form: LogForm) {
        self.event(self.invoke(&form), Kind::Ok, form);
    }

    fn invoke(&self, form: &LogForm) -> u64 {
        let process = self.unique();
        self.event(process, Kind::Invoke, form.asked());
        process
    }

    pub fn event(&self, process: u64, kind: Kind, form: LogForm) {
        let ClientContext { history, now_us, .. } = &mut *self.shared.borrow_mut();
        history.add(process, kind, *now_us, form).expect("each operation has its own process");
    }
}

impl Streams for Client {
    type Error = RequestError;

    async fn command(&self, command: Command) -> Result<Result<ChangeResult, Refusal>, RequestError> {
        match self.change(command).await {
            Err(RequestError::Refused(refusal)) => Ok(Err(refusal)),
            result => result.map(Ok),
        }
    }

    async fn query(&self, query: Query) -> Result<Answer, RequestError> {
        match self.call(Op::Query(keyspace::Query::Stream(query))).await?.reply.body {
            ReplyBody::Answer(QueryAnswer::Stream { result, .. }) => Ok(result?),
            body => unreachable!("a query about streams got {body:?}"),
        }
    }

    async fn fetch(&self, fetch: Fetch) -> Result<FetchResults, RequestError> {
        let results = self.call(Op::Fetch(fetch.clone())).await?.fetched;
        let watermarks = &mut self.shared.borrow_mut().watermarks;
        for (part, result) in fetch.parts.into_iter().zip(&results) {
            let reported = result.iter().map(|fetched| (fetched.bounds.stable, fetched.bounds.end));
            watermarks.entry(part.at).or_default().extend(reported);
        }
        Ok(results)
    }

    fn now_ms(&self) -> u64 {
        self.shared.borrow().now_us / MS
    }
}
