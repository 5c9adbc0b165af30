//! A procedure's access to the world: pauses, requests and random choices.

use std::{
    cell::{Cell, RefCell},
    collections::BTreeMap,
    fmt,
    future::poll_fn,
    pin::pin,
    rc::Rc,
    task::Poll,
};

use node::{Input, Node, Reply, Request, WatchEvent};
use types::{NodeId, Now, Problem};

use super::{next_turn, pool::TOKENS_FROM};
use crate::{
    checks::invariants::CheckOutcome,
    world::{dice::Dice, failure::Violation, plan::MS},
};

/// A request that a client hands to the world.
#[derive(Debug)]
pub(super) struct Call {
    pub node: NodeId,
    pub request: Request,
    pub timeout_ms: u64,
}

type NodeReader = Box<dyn FnOnce(&mut Node, Now)>;

/// Work that a server would do beside its node.
pub(super) struct Inspection(pub NodeId, pub NodeReader);

impl fmt::Debug for Inspection {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Inspection of node {}", self.0)
    }
}

/// The state that the world shares with the client whose turn it is.
#[derive(Debug)]
pub(super) struct ClientContext {
    last_number: u64,
    pub healed_us: u64,
    pub now_us: u64,
    /// The nodes that are not lost for good.
    pub nodes: Vec<NodeId>,
    /// Whether all other clients of the workload have finished, and no node joins or leaves.
    pub is_alone: bool,
    /// Whether nodes still join or leave after the faults.
    pub awaits_moves: bool,
    /// New requests, with their tokens.
    pub calls: Vec<(u64, Call)>,
    /// New inputs without a response, each with its node.
    pub inputs: Vec<(NodeId, Input)>,
    /// Events of watches that no client has taken, by token.
    pub events: BTreeMap<u64, Vec<WatchEvent>>,
    /// The boot of each machine's running process.
    pub boots: Vec<Option<u64>>,
    /// Responses that no client has taken, by token.
    pub responses: BTreeMap<u64, Result<Reply, Problem>>,
    /// The time at which the client wants its next turn.
    pub wake_us: Option<u64>,
    /// The time by which all machines' clocks leap after this turn.
    pub leap_us: u64,
    pub violation: Option<Violation>,
    pub inspection: Option<Inspection>,
}

impl ClientContext {
    pub fn new(healed_us: u64) -> ClientContext {
        ClientContext {
            last_number: 0,
            healed_us,
            now_us: 0,
            nodes: Vec::new(),
            is_alone: false,
            awaits_moves: false,
            calls: Vec::new(),
            inputs: Vec::new(),
            events: BTreeMap::new(),
            boots: Vec::new(),
            responses: BTreeMap::new(),
            wake_us: None,
            leap_us: 0,
            violation: None,
            inspection: None,
        }
    }
}

/// One client. It may have several open requests, like a pool of connections.
pub(crate) struct Client {
    pub(super) shared: Rc<RefCell<ClientContext>>,
    /// The generator of its choices, which other clients may share.
    pub dice: Rc<RefCell<Dice>>,
    /// The node of its requests.
    pub node: Cell<NodeId>,
}

impl Client {
    /// Ends the world after this turn if a check has failed.
    pub fn require(&self, outcome: Result<(), Violation>) {
        if let Err(violation) = outcome.unless_left_out() {
            self.shared.borrow_mut().violation.get_or_insert(violation);
        }
    }

    pub fn below(&self, end: u64) -> u64 {
        self.dice.borrow_mut().below(end)
    }

    pub fn chance(&self, per_mille: u64) -> bool {
        self.dice.borrow_mut().chance(per_mille)
    }

    pub fn pick<T: Copy>(&self, items: &[T]) -> T {
        self.dice.borrow_mut().pick(items)
    }

    /// Returns a number above all that clients have drawn.
    pub fn unique(&self) -> u64 {
        let mut shared = self.shared.borrow_mut();
        shared.last_number += 1;
        shared.last_number
    }

    pub fn now_us(&self) -> u64 {
        self.shared.borrow().now_us
    }

    /// Returns the virtual time at which all faults end.
    pub fn healed_us(&self) -> u64 {
        self.shared.borrow().healed_us
    }

    pub fn in_chaos(&self) -> bool {
        self.now_us() < self.healed_us()
    }

    pub async fn pause(&self, us: u64) {
        let until_us = self.now_us() + us.max(1);
        self.shared.borrow_mut().wake_us = Some(until_us);
        while self.now_us() < until_us {
            next_turn().await;
        }
    }

    /// Moves the clocks of all machines ahead after this turn. Virtual time stays, so days cost no events.
    pub fn leap(&self, by_us: u64) {
        self.shared.borrow_mut().leap_us += by_us;
    }

    /// Whether the workload's other clients have finished, and no node joins or leaves.
    pub fn is_alone(&self) -> bool {
        self.shared.borrow().is_alone
    }

    /// Waits until this client [is alone](Client::is_alone).
    pub async fn until_alone(&self) {
        while !self.is_alone() {
            self.pause(50 * MS).await;
        }
    }

    /// Waits after the faults until no node joins or leaves.
    pub async fn until_moves_end(&self) {
        while self.shared.borrow().awaits_moves {
            self.pause(50 * MS).await;
        }
    }

    /// Calls the node directly. Returns `None` if it is down.
    pub async fn inspect<T: 'static>(&self, read: impl FnOnce(&mut Node, Now) -> T + 'static) -> Option<T> {
        let result = Rc::new(Cell::new(None));
        let target = result.clone();
        let read: NodeReader = Box::new(move |node, now| target.set(Some(read(node, now))));
        self.shared.borrow_mut().inspection = Some(Inspection(self.node.get(), read));
        self.pause(MS).await;
        result.take()
    }

    pub fn choose_node(&self) {
        self.node.set(self.pick(&self.shared.borrow().nodes));
    }

    /// Draws a time limit. Some limits end before a failover does, and others after it.
    pub fn timeout_ms(&self) -> u64 {
        if self.chance(300) { 100 + self.below(400) } else { 2_000 }
    }

    /// Sends a request, and returns its token.
    pub fn send(&self, request: Request, timeout_ms: u64) -> u64 {
        let token = self.token();
        self.shared.borrow_mut().calls.push((token, Call { node: self.node.get(), request, timeout_ms }));
        token
    }

    /// Sends a request, and waits for its response. A lost connection is `UNAVAILABLE`.
    pub async fn call(&self, request: Request) -> Result<Reply, Problem> {
        self.response(self.send(request, self.timeout_ms())).await
    }

    pub async fn response(&self, token: u64) -> Result<Reply, Problem> {
        loop {
            if let Some(response) = self.take(token) {
                return response;
            }
            next_turn().await;
        }
    }

    /// Waits for a response, but not beyond a time.
    pub async fn response_until(&self, token: u64, until_us: u64) -> Option<Result<Reply, Problem>> {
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

    /// Returns a new token for a request or a watch.
    pub fn token(&self) -> u64 {
        TOKENS_FROM + self.unique()
    }

    /// Returns the boot of the node's process, if one runs.
    pub fn boot(&self) -> Option<u64> {
        self.shared.borrow().boots[self.node.get().0 as usize]
    }

    /// Passes an input to a node after this turn, unless the node is down or paused.
    pub fn tell(&self, node: NodeId, input: Input) {
        self.shared.borrow_mut().inputs.push((node, input));
    }

    pub fn take_events(&self, token: u64) -> Vec<WatchEvent> {
        self.shared.borrow_mut().events.remove(&token).unwrap_or_default()
    }

    /// Waits for any response, or until a time.
    pub async fn wait(&self, until_us: Option<u64>) {
        self.shared.borrow_mut().wake_us = until_us;
        next_turn().await;
    }

    /// Gives some work up at a time.
    pub async fn within<T>(&self, until_us: u64, work: impl Future<Output = T>) -> Option<T> {
        let mut work = pin!(work);
        poll_fn(|context| {
            if self.now_us() >= until_us {
                return Poll::Ready(None);
            }
            let polled = work.as_mut().poll(context).map(Some);
            self.shared.borrow_mut().wake_us.get_or_insert(until_us);
            polled
        })
        .await
    }

    /// Takes a response that has arrived.
    pub fn take(&self, token: u64) -> Option<Result<Reply, Problem>> {
        self.shared.borrow_mut().responses.remove(&token)
    }
}
