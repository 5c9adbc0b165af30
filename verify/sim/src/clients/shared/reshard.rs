//! The command that reshards. It may be killed in each phase, and may be cancelled at any time.

use keyspace::{LeaseAnswer, LeaseQuery, Query, QueryAnswer};
use node::{
    CatalogAnswer, CatalogOp, Op, Reply, ReplyBody, Request,
    catalog::{ReshardOp, SuccessorContract},
    senders::PassGoal,
};
use scenario::swarm::Feature;
use types::{LeaseId, Problem, Sharding, contract::KeyHash, shard::split_successor};

use super::{
    Customer, KEYSPACE,
    backup::{self, Backup, Source},
    operator,
    passes::Passes,
    request,
    transfer::Transfer,
};
use crate::world::{failure::Violation, plan::MS};

/// Time limit of a phase, which may include an election.
const PHASE_MS: u64 = 4_000;

pub(super) fn phase(op: ReshardOp) -> Request {
    Request::new(KEYSPACE, Op::Catalog(CatalogOp::Reshard(op)))
}

fn answer(result: Result<Reply, Problem>) -> Option<CatalogAnswer> {
    let ReplyBody::Catalog(answer) = result.ok()?.body else { return None };
    Some(answer)
}

/// Ends any reshard, so that the keyspace serves.
pub(super) async fn cancel_any(client: &Customer) {
    client.obtain(&phase(ReshardOp::Cancel { number: None })).await;
    client.shop.reshard.take();
    client.shop.is_resharding.set(false);
}

/// Tries to create hidden shards. Returns their name and their number.
pub(super) async fn begin(client: &Customer, contract: SuccessorContract) -> Option<(String, u64)> {
    client.choose_node();
    let begun = client.response(client.send(phase(ReshardOp::Begin(contract)), PHASE_MS)).await;
    let CatalogAnswer::Created { keyspace, .. } = answer(begun)? else { return None };
    let (_, number) = split_successor(&keyspace.name)?;
    Some((keyspace.name, number))
}

/// Saves each shard from any replica that has reached its last index and revision.
async fn save(client: &Customer, shards: &[(u64, u64)]) -> Option<Backup> {
    let mut saved = Backup::default();
    for (shard, &(index, revision)) in (0..).zip(shards) {
        while !client.is_cut() {
            let copy = backup::export(client, shard, Source::Own).await.unwrap_or_default();
            let head = copy.heads().find(|head| head.index >= index && head.revision >= revision);
            if let Some(head) = head {
                client.expect(head.revision == revision, || format!("{head:?} froze at revision {revision}"));
                saved.0.extend(copy.0);
                break;
            }
            client.back_off().await;
            client.choose_node();
        }
    }
    (!client.is_cut()).then_some(saved)
}

/// Copies the keyspace while it serves, up to the freeze. Clients write between the passes.
async fn copy_live(client: &Customer, number: u64) -> Option<Passes<'_>> {
    let mut passes = Passes::new(client, number, operator::show(client).await?.contract.shards);
    let catch_ups = |most: u64| vec![PassGoal::CatchUp; client.below(most + 1) as usize];
    for goal in [vec![PassGoal::CatchUp], catch_ups(2), vec![PassGoal::Comparison], catch_ups(2)].concat() {
        passes.round(|_| goal).await.filter(|()| !client.chance(15))?;
        client.pause(client.below(300 * MS)).await;
    }
    if client.chance(800) {
        client.choose_node();
        let prepare = phase(ReshardOp::Prepare { number, awaits_standby: client.chance(500) });
        answer(client.response(client.send(prepare, PHASE_MS)).await)?;
    }
    Some(passes)
}

/// A lease that nobody renews.
struct IdleLease {
    id: LeaseId,
    /// The time from its request to the end of the freeze.
    used_us: u64,
}

impl IdleLease {
    const TTL_MS: u64 = 1_500;

    /// Checks the lease after a switch or a cancellation that began at `resumed_us`.
    async fn check(self, client: &Customer, resumed_us: u64) -> Option<()> {
        let show = request(Op::Query(Query::Lease(LeaseQuery::Show { id: self.id })));
        let body = client.insist(&show).await.ok()?.body;
        // A tenth covers the drift of the clocks.
        let has_time = self.used_us + (client.now_us() - resumed_us) < IdleLease::TTL_MS * MS / 10 * 9;
        let exists =
            matches!(body, ReplyBody::Answer(QueryAnswer::Lease(LeaseAnswer::Lease { lease: Some(_), .. })));
        let message = format!("lease {} had time left at the freeze, and now gets {body:?}", self.id);
        client.require(match exists || !has_time || client.is_cut() {
            true => Ok(()),
            false => Err(Violation::safety("pause_costs_leases_nothing", message)),
        });
        Some(())
    }
}

/// Runs the command, and often again after a failure. The new run replaces the hidden shards of the earlier run.
pub(super) async fn run(client: &Customer) {
    while run_once(client).await.is_none() && client.in_chaos() && !client.is_cut() && client.chance(800) {
        client.back_off().await;
    }
}

/// Runs the command once. It stops at a failure, and leaves the rest to the next run.
pub(super) async fn run_once(client: &Customer) -> Option<()> {
    let to =
        Sharding { shards: client.pick(&[1, 2, 3, 4]), hash: client.pick(&[KeyHash::Xxh3, KeyHash::Slots]) };
    client.shop.is_resharding.set(true);
    let is_live = client.chance(750);
    let contract = if is_live { SuccessorContract::Live(to) } else { SuccessorContract::Moved(to) };
    let (successor, number) = begin(client, contract).await?;
    client.shop.reshard.replace(Some(client.enter(Feature::Reshard)));
    let passes = if is_live { Some(copy_live(client, number).await?) } else { None };
    let asked_us = client.now_us();
    let lease = if is_live && client.chance(250) { client.grant(IdleLease::TTL_MS).await } else { None };
    let CatalogAnswer::Frozen(shards) = answer(client.insist(&phase(ReshardOp::Freeze { number })).await)?
    else {
        return None;
    };
    let lease = lease.map(|(id, _)| IdleLease { id, used_us: client.now_us() - asked_us });
    if lease.is_some() {
        client.pause(IdleLease::TTL_MS * MS).await;
    }
    let closed = |holds: bool, message: String| {
        client.require(if holds || client.is_cut() {
            Ok(())
        } else {
            Err(Violation::safety("frozen_shards_are_closed", message))
        });
    };
    client.choose_node();
    let read = client.call(request(Op::Query(Query::Get { key: b"a/0".to_vec() }))).await;
    closed(read.is_err(), format!("a strong read after the freeze got {read:?}"));
    let (switch, cancel) = (
        phase(ReshardOp::Switch { number, awaits_standby: true }),
        phase(ReshardOp::Cancel { number: Some(number) }),
    );
    match client.below(10) {
        0 => return None,
        1 => return answer(client.insist(&cancel).await).map(|_| drop(client.shop.reshard.take())),
        _ if let Some(mut passes) = passes => {
            if client.chance(100) {
                let early = client.response(client.send(switch.clone(), PHASE_MS)).await;
                let violation = Violation::safety(
                    "reshard_copies_match",
                    "a switch has preceded the last pass".to_owned(),
                );
                client.require(if early.is_ok() { Err(violation) } else { Ok(()) });
            }
            passes.round(|shard| PassGoal::Last(shards[shard].0)).await?;
            passes.round(|_| PassGoal::Close).await?;
        }
        _ => {
            Transfer::new(client, &successor, false).send_all(&save(client, &shards).await?.moved(to)).await?
        }
    }
    let _ending = client.shop.reshard.take();
    if let Some(lease) = lease {
        let resumed_us = client.now_us();
        let is_switch = client.chance(800);
        answer(client.insist(if is_switch { &switch } else { &cancel }).await)?;
        client.shop.switches.update(|count| count + u64::from(is_switch));
        return lease.check(client, resumed_us).await;
    }
    if client.chance(600) {
        return answer(client.insist(&switch).await).map(|_| client.shop.switches.update(|count| count + 1));
    }
    let switching = client.send(switch, PHASE_MS);
    client.pause(client.below(30 * MS)).await;
    let is_cancelled = answer(client.insist(&cancel).await) == Some(CatalogAnswer::Cancelled(true));
    let is_switched = client.response(switching).await.is_ok();
    client.shop.switches.update(|count| count + u64::from(is_switched));
    closed(!(is_cancelled && is_switched), format!("reshard {number} was both cancelled and switched"));
    Some(())
}
