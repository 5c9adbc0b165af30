//! A client of the shop: its retries, and the checks that depend on its era.

use std::{cell::Cell, ops::Deref, rc::Rc};

use keyspace::Outcome;
use node::{Op, Reply, ReplyBody, Request};
use scenario::swarm::Feature;
use types::{Applied, ErrorCode, Problem, contract::Ack};

use super::{KEYSPACE, Shop, generation};
use crate::{
    clients::procedure::Client,
    swarm::overlaps::Presence,
    world::{
        failure::Violation,
        plan::{MS, Plan},
    },
};

/// Factor by which clients pause longer in a lasting outage, which saves most of its cost.
const OUTAGE_SLOWDOWN: u64 = 8;

/// A client of the shop. It works in rounds, and a recovery or a restore *cuts* the round that is running.
pub(super) struct Customer {
    base: Client,
    pub shop: Rc<Shop>,
    pub plan: Plan,
    /// An operator stays connected in a restore, and keeps its node until a request fails.
    pub is_operator: bool,
    /// The number of eras that had begun before the present round.
    era: Cell<usize>,
}

impl Deref for Customer {
    type Target = Client;

    fn deref(&self) -> &Client {
        &self.base
    }
}

impl Customer {
    pub fn new(base: Client, shop: Rc<Shop>, plan: Plan) -> Customer {
        Customer { base, shop, plan, is_operator: false, era: Cell::new(0) }
    }

    pub fn is_cut(&self) -> bool {
        self.era() < self.shop.eras.borrow().len()
    }

    pub fn era(&self) -> usize {
        self.era.get()
    }

    /// Continues in the present era.
    pub fn follow_era(&self) {
        self.era.set(self.shop.eras.borrow().len());
    }

    /// Begins a round once the shop is open. Returns whether the faults continue.
    pub async fn begin_round(&self) -> bool {
        while !self.shop.is_open.get() {
            self.pause(50 * MS).await;
        }
        self.follow_era();
        self.in_chaos()
    }

    /// Checks a fact that only a new era within the round may change.
    pub fn expect(&self, holds: bool, message: impl FnOnce() -> String) {
        self.expect_always(holds || self.is_cut(), message);
    }

    /// Checks a fact that holds across all eras.
    pub fn expect_always(&self, holds: bool, message: impl FnOnce() -> String) {
        if holds {
            return;
        }
        let message = format!("{}; eras: {:?}", message(), self.shop.eras.borrow());
        self.require(Err(match self.shop.recovery.get() {
            Some(_) => Violation::safety("recovery_loses_only_what_it_says", message),
            None if self.shop.eras.borrow().is_empty() => Violation::safety("reshards_lose_nothing", message),
            None => Violation::safety("restores_return_to_the_backup", message),
        }));
    }

    /// Ends a round at a response that only a new era can explain.
    pub fn unexpected<T>(&self, what: &str, body: &ReplyBody) -> Option<T> {
        self.expect(false, || format!("{what} got {body:?}"));
        None
    }

    /// Reports that a feature has state in the keyspace.
    pub fn enter(&self, feature: Feature) -> Presence {
        self.shop.overlaps.enter(feature, Some(KEYSPACE))
    }

    pub async fn think(&self) {
        let factor = if self.shop.outage.borrow().is_some() { OUTAGE_SLOWDOWN } else { 1 };
        self.pause(factor * self.below(2 * self.plan.think_us + 1)).await;
    }

    /// Sends a request once. A write waits for its commit, whatever the contract says.
    pub async fn attempt(&self, mut request: Request) -> Result<Reply, Problem> {
        if self.plan.has(Feature::LeaderAck) && !matches!(request.op, Op::Catalog(_)) {
            request.options.ack = Some(Ack::Quorum);
        }
        while self.shop.is_disconnected.get() && !self.is_operator {
            self.pause(50 * MS).await;
        }
        let _connection = self.shop.connections.clone();
        let is_shared = request.keyspace == KEYSPACE;
        let reply = self.call(request).await?;
        // G-KEYSPACE lets nodes that are cut off serve a deleted keyspace. Such a response says nothing about the new one.
        if is_shared && (1..self.shop.recreated.get()).contains(&generation(&reply)) {
            let problem =
                Problem::not_applied(ErrorCode::Unavailable, "a deleted keyspace has answered", "retry");
            return Err(Problem { applied: Applied::Unknown, ..problem });
        }
        Ok(reply)
    }

    /// Sends a request to any nodes until it has a result that a client library would not retry.
    pub async fn insist(&self, request: &Request) -> Result<Reply, Problem> {
        use ErrorCode::{
            Conflict, Fenced, IdempotencyKeyReused, InvalidArgument, KeyspaceNotFound, LeaseNotFound,
        };
        if !self.is_operator {
            self.choose_node();
        }
        loop {
            let is_young = request.keyspace == KEYSPACE
                && !matches!(request.op, Op::Catalog(_))
                && self.now_us() < self.shop.young_until_us.get();
            match self.attempt(request.clone()).await {
                Ok(Reply {
                    body: ReplyBody::Outcome(Outcome::Stream { result: Err(stream::Refusal::OtherShard), .. }),
                    ..
                }) => {}
                Err(Problem { code: KeyspaceNotFound, .. }) if is_young => {}
                Err(problem)
                    if !matches!(
                        problem.code,
                        Conflict
                            | Fenced
                            | IdempotencyKeyReused
                            | InvalidArgument
                            | KeyspaceNotFound
                            | LeaseNotFound
                    ) => {}
                result => return result,
            }
            self.back_off().await;
            self.choose_node();
        }
    }

    /// Pauses before a retry.
    pub async fn back_off(&self) {
        let factor = if self.shop.outage.borrow().is_some() { OUTAGE_SLOWDOWN / 2 } else { 1 };
        self.pause(factor * (20 * MS + self.below(100 * MS))).await;
    }

    /// Like [`Customer::insist`], for a request that must succeed unless the round is cut.
    pub async fn obtain(&self, request: &Request) -> Option<Reply> {
        let result = self.insist(request).await;
        result
            .inspect_err(|problem| self.expect(false, || format!("{:?} is refused: {problem}", request.op)))
            .ok()
    }
}
