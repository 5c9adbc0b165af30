//! Leases with items in several shards, and writes under the fence of a lock in any shard.

use keyspace::{
    Command, Expect, Fence, LeaseAnswer, LeaseCommand, LeaseOutcome, LeaseQuery, Outcome, PutLease, PutValue,
    Query, QueryAnswer, Txn, TxnOp, lease::stored_lock_name,
};
use node::{Acquire, LockLease, Op, Reply, ReplyBody};
use types::LeaseId;

use super::{
    teller::{Teller, request},
    writes::transfer,
};

pub(super) async fn run(teller: Teller) {
    while teller.think(2).await {
        if teller.setup.is_open.get() {
            use_lease(&teller).await;
        }
    }
}

/// Grants a lease, and writes under it beyond its expiry or its revocation.
async fn use_lease(teller: &Teller) -> Option<()> {
    let ttl_ms = 200 + teller.below(200);
    let command = |command| request(Op::Command(Command::Lease(command)));
    let granted = teller
        .ask(command(LeaseCommand::Grant { id: None, ttl_ms, beside: teller.item(), owner: None }))
        .await
        .ok()?;
    let ReplyBody::Outcome(Outcome::Lease(LeaseOutcome::Granted { id, .. })) = granted.body else {
        return None;
    };
    let fence = if teller.chance(600) { lock(teller, id).await } else { None };
    for left in (0..3 + teller.below(3)).rev() {
        if left == 0 && teller.chance(600) {
            teller.ledger().leases.entry(id).and_modify(|is_revoked| *is_revoked = true);
            // The revocation races with the last write.
            teller.start(command(LeaseCommand::Revoke { id }));
        } else if teller.chance(300) {
            renew(teller, id, ttl_ms).await;
        }
        let (key, value) = (teller.item(), teller.value());
        let write = match teller.below(3) {
            0 if fence.is_some() => transfer(teller, teller.account()),
            1 => Command::Put { key, value, expect: Expect::Anything, lease: Some(id) },
            _ => {
                let put = |key| TxnOp::Put {
                    key,
                    value: PutValue::Given(value.clone()),
                    lease: PutLease::Given(Some(id)),
                    prev: false,
                };
                let other = Some(teller.item()).filter(|other| *other != key);
                Command::Txn(Txn {
                    then: other.into_iter().chain([key]).map(put).collect(),
                    ..Txn::default()
                })
            }
        };
        teller.write(write, fence.clone().filter(|_| teller.chance(800))).await;
        teller.think(1).await.then_some(())?;
    }
    Some(())
}

async fn lock(teller: &Teller, lease: LeaseId) -> Option<Fence> {
    let name = stored_lock_name(teller.pick(&["left", "right"]).as_bytes(), teller.setup.sharding);
    let acquire =
        Acquire { name: name.clone(), under: LockLease::Lease(lease), value: None, keep_place: false };
    match teller.response(teller.send(request(Op::Acquire(acquire)), 250)).await.ok()?.body {
        ReplyBody::Acquired(held) => Some(Fence { name, token: held.token }),
        _ => None,
    }
}

async fn renew(teller: &Teller, id: LeaseId, ttl_ms: u64) {
    // A leader's clock may be fast.
    let until_us = teller.now_us() + ttl_ms * (995 - teller.setup.plan.clock_drift_ppm / 1_000);
    let renewed =
        teller.response(teller.start(request(Op::Query(Query::Lease(LeaseQuery::KeepAlive { id }))))).await;
    if let Ok(Reply {
        body: ReplyBody::Answer(QueryAnswer::Lease(LeaseAnswer::Lease { lease: Some(_), .. })),
        ..
    }) = renewed
    {
        teller.require(teller.ledger().promise(id, until_us));
    }
}
