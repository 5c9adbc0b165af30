//! A keyspace whose number of shards keeps changing, with clients that ignore the shards and retry.

mod copy;
mod operator;
mod users;

use std::{
    cell::{Cell, RefCell},
    collections::BTreeMap,
    ops::Deref,
    rc::Rc,
};

use keyspace::{Command, IdempotencyKey, Outcome};
use node::{Op, Reply, ReplyBody, Request};
use scenario::Kind;
use types::{ErrorCode, LeaseId, Problem};

use super::procedure::Client;
use crate::world::{World, failure::Violation, plan::MS};

const KEYSPACE: &str = "shop";

/// The knowledge that the clients share.
#[derive(Default)]
struct Shop {
    is_open: Cell<bool>,
    /// The acknowledged requests with idempotency keys, and their outcomes.
    acknowledged: RefCell<Vec<(Request, ReplyBody)>>,
    /// Each granted lease, with the [`generation`] of its shard.
    leases: RefCell<BTreeMap<LeaseId, u64>>,
    /// The lock's last token, and whether its holder still has the lock.
    lock: Cell<(u64, bool)>,
}

/// A client of the shop.
struct Customer {
    base: Client,
    shop: Rc<Shop>,
    think_us: u64,
}

impl Deref for Customer {
    type Target = Client;

    fn deref(&self) -> &Client {
        &self.base
    }
}

fn request(op: Op) -> Request {
    let mut request = Request::new(KEYSPACE, op);
    request.options.may_cross = true;
    request
}

fn once(number: u64, command: Command) -> Request {
    request(Op::Once(
        IdempotencyKey::new(number.to_string().into_bytes()).expect("the key is short"),
        command,
    ))
}

/// Returns a number that rises with each set of shards.
fn generation(reply: &Reply) -> u64 {
    reply.receipt.session.iter().map(|(group, _)| group.create_revision()).max().unwrap_or(0)
}

impl Customer {
    fn expect(&self, holds: bool, message: impl FnOnce() -> String) {
        self.require(if holds { Ok(()) } else { Err(Violation::safety("reshards_lose_nothing", message())) });
    }

    async fn think(&self) {
        self.pause(self.below(2 * self.think_us + 1)).await;
    }

    async fn until_open(&self) {
        while !self.shop.is_open.get() {
            self.pause(50 * MS).await;
        }
    }

    /// Sends a request to any nodes until it has a result that a client library would not retry.
    async fn insist(&self, request: &Request) -> Result<Reply, Problem> {
        use ErrorCode::{Conflict, IdempotencyKeyReused, InvalidArgument, KeyspaceNotFound, LeaseNotFound};
        loop {
            self.choose_node();
            match self.call(request.clone()).await {
                Ok(Reply {
                    body: ReplyBody::Outcome(Outcome::Stream { result: Err(stream::Refusal::OtherShard), .. }),
                    ..
                }) => {}
                Err(problem)
                    if !matches!(
                        problem.code,
                        Conflict | IdempotencyKeyReused | InvalidArgument | KeyspaceNotFound | LeaseNotFound
                    ) => {}
                result => return result,
            }
            self.pause(20 * MS + self.below(100 * MS)).await;
        }
    }

    /// Like [`Customer::insist`], for a request that must succeed.
    async fn obtain(&self, request: &Request) -> Reply {
        loop {
            match self.insist(request).await {
                Ok(reply) => return reply,
                Err(problem) => self.expect(false, || format!("{:?} is refused: {problem}", request.op)),
            }
            self.pause(100 * MS).await;
        }
    }
}

impl World {
    /// Creates the clients, if the plan has them.
    pub(crate) fn spawn_reshard_clients(&mut self) {
        if self.plan.reshards.is_empty() {
            return;
        }
        let (pool, plan, shop) = (&mut self.procedures, &self.plan, Rc::new(Shop::default()));
        let customer = |base| Customer { base, shop: shop.clone(), think_us: plan.think_us };
        pool.spawn(Kind::Transfers, |base| operator::run(customer(base), plan.reshards.clone()));
        pool.spawn(Kind::Transfers, |base| users::produce(customer(base)));
        for _ in 0..2 {
            pool.spawn(Kind::Transfers, |base| users::pay(customer(base)));
            pool.spawn(Kind::Transfers, |base| users::hold(customer(base)));
        }
    }
}
