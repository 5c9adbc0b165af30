//! New clients that must succeed: on the healthy shards during a lasting outage, and on all shards after the heal.

use keyspace::{
    Command, LeaseAnswer, LeaseCommand, LeaseOutcome, LeaseQuery, LockWait, Outcome, Query, QueryAnswer, Txn,
    TxnOp, TxnOutcome,
};
use node::{Op, RedisAnswer, ReplyBody, Request};
use scenario::swarm::Feature;
use types::{Problem, Sharding};

use super::{
    Customer,
    backup::{self, Source},
    once, operator, redis, request,
    users::{ACCOUNTS, LOCK, hold_once},
};
use crate::{
    swarm::outage::HealthyPart,
    world::{
        failure::Violation,
        plan::{MS, SECOND},
    },
};

/// Time before the heal at which a probe gives up. Its last request then ends within the outage.
const MARGIN_US: u64 = 5 * SECOND / 2;

/// Returns a key of a shard that no other client uses.
pub(super) fn key_in(sharding: Sharding, shard: u32, name: &str) -> String {
    let mut keys = (0..u32::MAX).map(|number| format!("probe/{name}{number}"));
    keys.find(|key| sharding.shard_of(key.as_bytes()) == shard).expect("every shard has keys")
}

/// Returns a transaction that writes keys without changing their numbers.
pub(super) fn touch(keys: impl Iterator<Item = String>) -> Request {
    let then = keys.map(|key| TxnOp::Increment { key: key.into_bytes(), by: 0 }).collect();
    request(Op::Command(Command::Txn(Txn { then, ..Txn::default() })))
}

fn is_committed(body: &ReplyBody) -> bool {
    matches!(
        body,
        ReplyBody::Outcome(
            Outcome::Txn(TxnOutcome::Done { .. }) | Outcome::Across { txn: TxnOutcome::Done { .. }, .. }
        )
    )
}

fn healthy_part(client: &Customer) -> Option<HealthyPart> {
    client.shop.outage.borrow().as_ref()?.healthy.clone()
}

/// Repeats a request until it has the wanted response. Returns `None` if one of its shards stops meanwhile.
async fn demand(
    client: &Customer,
    shards: &[u32],
    request: Request,
    is_wanted: fn(&ReplyBody) -> bool,
) -> Option<ReplyBody> {
    let attempt = async || match client.attempt(request.clone()).await.map(|reply| reply.body) {
        Ok(body) if is_wanted(&body) => Ok(body),
        result => Err(format!("{:?} gets {result:?}", request.op)),
    };
    repeat(client, shards, attempt).await
}

async fn repeat<T>(
    client: &Customer,
    shards: &[u32],
    attempt: impl AsyncFn() -> Result<T, String>,
) -> Option<T> {
    let mut failure = None;
    loop {
        let healthy =
            healthy_part(client).filter(|it| shards.iter().all(|shard| it.shards.contains(shard)))?;
        if client.now_us() + MARGIN_US > client.healed_us() {
            let message = format!("{}, and needs only the shards {shards:?} of {healthy:?}", failure?);
            client.require(Err(Violation::liveness("healthy_shards_serve", message)));
            return None;
        }
        client.node.set(client.pick(&healthy.nodes));
        match attempt().await {
            Ok(done) => return Some(done),
            Err(result) => failure = Some(result),
        }
        client.pause(200 * MS).await;
    }
}

pub(super) async fn probe_outage(client: Customer) {
    while client.in_chaos() && healthy_part(&client).is_none() {
        client.pause(100 * MS).await;
    }
    client.follow_era();
    use_healthy_shards(&client).await;
    client.shop.is_probed.set(true);
}

/// Uses each healthy shard, and all of them together. The expiry of a lease shows that background work continues.
async fn use_healthy_shards(client: &Customer) -> Option<()> {
    let HealthyPart { sharding, shards, .. } = healthy_part(client).filter(|it| !it.shards.is_empty())?;
    let shards = Vec::from_iter(shards);
    for &shard in &shards {
        let increment = redis::command(&format!("INCR {}", key_in(sharding, shard, "redis")));
        demand(client, &[shard], increment, |it| matches!(it, ReplyBody::Redis(RedisAnswer::Ran(_)))).await?;
        let (key, is_outcome) =
            (key_in(sharding, shard, "leased"), |it: &ReplyBody| matches!(it, ReplyBody::Outcome(_)));
        let grant = Command::Lease(LeaseCommand::Grant {
            id: None,
            ttl_ms: 500,
            beside: key.clone().into(),
            owner: None,
        });
        let body = demand(client, &[shard], request(Op::Command(grant)), is_outcome).await?;
        let ReplyBody::Outcome(Outcome::Lease(LeaseOutcome::Granted { id, .. })) = body else {
            return client.unexpected("a grant", &body);
        };
        demand(client, &[shard], once(client.unique(), client.put(key, Some(id))), is_outcome).await?;
    }
    demand(client, &shards, touch(shards.iter().map(|shard| key_in(sharding, *shard, "txn"))), is_committed)
        .await?;
    for shard in shards {
        if client.plan.has(Feature::PartialBackup) {
            let _running = client.enter(Feature::PartialBackup);
            let describe = |problem: Problem| format!("a backup gets {problem}");
            let attempt = async || {
                let until_us = client.healed_us() - MARGIN_US;
                client
                    .within(until_us, backup::export(client, shard, Source::Majority))
                    .await
                    .ok_or("a backup waits")?
                    .map_err(describe)
            };
            repeat(client, &[shard], attempt).await?;
        }
        let get = request(Op::Query(Query::Get { key: key_in(sharding, shard, "leased").into() }));
        demand(client, &[shard], get, |it| {
            matches!(it, ReplyBody::Answer(QueryAnswer::Get { row: None, .. }))
        })
        .await?;
    }
    Some(())
}

/// Writes every shard and every account, and takes the lock, once the other clients have finished. The world's deadline
/// ends a request that never succeeds.
pub(super) async fn probe_healed(client: &Customer) -> Option<()> {
    let sharding = operator::show(client).await?.contract.sharding();
    let keys = (0..sharding.shards).map(|shard| key_in(sharding, shard, "txn"));
    let body =
        client.obtain(&touch(keys.chain((0..5).map(|account| format!("{ACCOUNTS}{account}"))))).await?.body;
    client.expect(is_committed(&body), || format!("a transaction over all shards got {body:?}"));
    client.audit().await?;
    hold_once(client, None).await?;
    let lock = Query::Lease(LeaseQuery::Lock { name: LOCK.to_vec(), wait: LockWait::No });
    match client.obtain(&request(Op::Query(lock))).await?.body {
        ReplyBody::Answer(QueryAnswer::Lease(LeaseAnswer::Lock { holder: None, waiters: 0, .. })) => Some(()),
        body => client.unexpected("a read of the released lock", &body),
    }
}
