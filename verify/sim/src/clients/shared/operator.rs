//! The operator of a swarm's shop: opens it in each era, reshards and restores it, and requests refused pairs.

use node::{
    CatalogAnswer, CatalogOp, KeyspaceInfo, Op, ReplyBody, Request,
    catalog::{ReshardOp, ReshardSettings},
    lost_writes::LostItem,
};
use scenario::swarm::{EXCLUSIONS, Feature, Obstacle};
use stream::{Change, Delivery};
use types::{Applied, Contract, ErrorCode, Sharding};

use super::{
    Customer, consumer, early, kafka, liveness, request, reshard,
    restore::RestoreJob,
    returning,
    users::{self, PARTITIONS, change},
};
use crate::{
    swarm::plan::with_setting,
    world::{
        failure::Violation,
        plan::{MS, SECOND},
    },
};

pub(super) async fn run(mut client: Customer) -> Option<()> {
    client.is_operator = true;
    client.choose_node();
    let (mut reshard_us, restore_us) = (client.below(3 * SECOND), 2 * SECOND + client.below(4 * SECOND));
    let mut restore = None::<RestoreJob>;
    let mut has_cancelled = false;
    // A recovery can begin an era after the faults, and the other clients then wait for the shop to open.
    while !has_cancelled || !client.shop.is_open.get() || !client.is_alone() {
        let is_due = |feature, due_us| {
            client.plan.has(feature) && client.now_us() > due_us && client.shop.outage.borrow().is_none()
        };
        if let Some(job) = restore.as_ref().filter(|_| client.shop.is_restoring.get()) {
            job.run(&client).await;
        } else if !client.shop.is_open.get() {
            client.follow_era();
            open(&client).await?;
        } else if !client.in_chaos() {
            if !std::mem::replace(&mut has_cancelled, true) {
                // A request that timed out may have begun a reshard after its cancellation.
                reshard::cancel_any(&client).await;
            }
        } else if restore.is_none() && is_due(Feature::Restore, restore_us) {
            client.choose_node();
            restore = RestoreJob::prepare(&client).await;
            match &restore {
                Some(job) => job.run(&client).await,
                None => reshard::cancel_any(&client).await,
            }
        } else if is_due(Feature::Reshard, reshard_us) {
            reshard::run(&client).await;
            reshard_us = client.now_us() + client.below(5 * SECOND);
        }
        client.pause(50 * MS).await;
    }
    if client.plan.has(Feature::Reshard) {
        early::reshard_lost_writes(&client).await;
    }
    for _ in 0..5 {
        client.repeat_any().await;
    }
    liveness::probe_healed(&client).await;
    if client.shop.recovery.get().is_some_and(|kept| kept.has_risks) {
        let listed = early::lost_items(&client).await?;
        if !listed.iter().any(|item| matches!(item, LostItem::Recovery(_))) {
            let message = format!("the risks of the recovery are not in {listed:?}");
            client.require(Err(Violation::safety("lost_writes_stay_listed", message)));
        }
    }
    if client.chance(200) {
        request_refused_pair(&client).await;
    }
    Some(())
}

pub(super) async fn show(client: &Customer) -> Option<KeyspaceInfo> {
    match client.obtain(&request(Op::Catalog(CatalogOp::Show))).await?.body {
        ReplyBody::Catalog(CatalogAnswer::Shown(keyspace)) => Some(keyspace),
        body => client.unexpected("a read of the contract", &body),
    }
}

/// Creates the keyspace unless it exists. A recovered cluster may still have too few nodes for that.
pub(super) async fn create(client: &Customer, contract: Contract) -> KeyspaceInfo {
    loop {
        let shown = client.insist(&request(Op::Catalog(CatalogOp::Show))).await.map(|reply| reply.body);
        if let Ok(ReplyBody::Catalog(CatalogAnswer::Shown(keyspace))) = shown {
            client.shop.young_until_us.set(client.now_us() + 2 * SECOND);
            return keyspace;
        }
        if client.insist(&request(Op::Catalog(CatalogOp::Create(contract)))).await.is_err() {
            client.pause(200 * MS).await;
        }
    }
}

async fn create_stream(client: &Customer, name: &str) {
    let mut contract =
        Box::new(stream::Contract { partitions: PARTITIONS as u32, ..stream::Contract::default() });
    if name == consumer::STREAM || name == returning::STREAM {
        contract.delivery = Delivery::ExactlyOnce;
    }
    client.obtain(&change(Change::Create { stream: name.to_owned(), contract })).await;
}

/// Creates the keyspace and its streams. In a later era, repeats the commands that the era may have lost.
async fn open(client: &Customer) -> Option<()> {
    let (shop, contract) = (&client.shop, client.plan.swarm.as_ref()?.contract());
    // A recovery may have brought a reshard back.
    reshard::cancel_any(client).await;
    if shop.opened_us.get().is_none() || shop.may_have_lost_all() {
        create(client, contract).await;
        for (feature, stream) in [
            (Feature::Producer, users::STREAM),
            (Feature::KafkaTransactions, kafka::STREAM),
            (Feature::Streams, consumer::STREAM),
        ] {
            if client.plan.has(feature) {
                create_stream(client, stream).await;
            }
        }
        if returning::is_present(&client.plan) {
            create_stream(client, returning::STREAM).await;
        }
    }
    let revoked = shop.revoked.borrow().clone();
    for (id, _) in revoked.into_iter().filter(|(_, at_us)| shop.may_have_lost(&(0..*at_us))) {
        client.revoke(id).await;
    }
    shop.opened_us.update(|first| first.or(Some(client.now_us())));
    shop.is_open.set(!client.is_cut());
    Some(())
}

/// Requests a pair that the product is said to refuse, in a keyspace of its own.
async fn request_refused_pair(client: &Customer) {
    // No contract has an upgrade. The operators who invite standby nodes meet that refusal.
    let rows = EXCLUSIONS.iter().filter(|row| row.sides[1] != [Feature::Upgrade]);
    let rows = Vec::from_iter(rows.filter(|row| row.obstacle == Obstacle::Refused));
    let pair = client.pick(&rows).sides.map(|side| client.pick(side));
    let catalog = |op| Request::new("refused", Op::Catalog(op));
    let mut refused = catalog(CatalogOp::Create(pair.into_iter().fold(Contract::default(), with_setting)));
    if pair.contains(&Feature::Reshard) {
        client.obtain(&refused).await;
        let to = ReshardSettings::new(Sharding::xxh3(2));
        refused = catalog(CatalogOp::Reshard(ReshardOp::Start(to)));
    }
    let result = client.insist(&refused).await;
    if !result
        .as_ref()
        .is_err_and(|it| (it.code, it.applied) == (ErrorCode::InvalidArgument, Applied::NotApplied))
    {
        client.require(Err(Violation::safety(
            "answers_fit",
            format!("the refused pair {pair:?} got {result:?}"),
        )));
    }
    drop(client.insist(&catalog(CatalogOp::Delete { version: None })).await);
}
