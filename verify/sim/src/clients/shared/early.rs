//! `lost_writes_stay_listed`: a write that only its leader has acknowledged is in the last era, or on the list.

use node::{
    Op, ReplyBody, Request,
    lost_writes::{LostAnswer, LostItem, LostOp},
};
use scenario::swarm::Feature;
use types::{Applied, contract::Ack};

use super::{Customer, KEYSPACE, operator, request, reshard};
use crate::world::{
    failure::Violation,
    plan::{MS, SECOND},
};

/// Time after the faults within which former leaders have reported their writes.
const REPORTED_WITHIN_US: u64 = 10 * SECOND;

/// Returns the items of the keyspace on the list of lost writes.
pub(super) async fn lost_items(client: &Customer) -> Option<Vec<LostItem>> {
    let body = client.obtain(&Request::new("", Op::Lost(LostOp::List { after: None }))).await?.body;
    let ReplyBody::Lost(LostAnswer::Listed { mut items, more: false }) = body else {
        return client.unexpected("the list of lost writes", &body);
    };
    items.retain(|item| match item {
        LostItem::Write(it) => it.keyspace == KEYSPACE,
        LostItem::Bound(it) => it.keyspace == KEYSPACE,
        LostItem::More(it) => it.keyspace == KEYSPACE,
        LostItem::Recovery(it) => it.keyspace == KEYSPACE,
    });
    Some(items)
}

/// Reshards the healed keyspace if it has lost writes, which must stay listed. Few reshards succeed amid the faults that
/// lose a write.
pub(super) async fn reshard_lost_writes(client: &Customer) -> Option<()> {
    let mut before = lost_items(client).await?;
    before.retain(|item| matches!(item, LostItem::Write(write) if write.decided));
    before.first()?;
    let old = operator::show(client).await?.group;
    before.retain(|item| matches!(item, LostItem::Write(write) if write.group >= old));
    while !before.is_empty() && operator::show(client).await?.group == old {
        reshard::run(client).await?;
        client.back_off().await;
    }
    // The nodes remove the items of deleted shards in the background.
    client.pause(SECOND).await;
    let after = lost_items(client).await?;
    let gone = before.iter().find(|item| !after.contains(item))?;
    client.require(Err(Violation::safety(
        "lost_writes_stay_listed",
        format!("a reshard has removed {gone:?}"),
    )));
    None
}

/// With `early_acks`, some writes have `ack = none`, which promises nothing unless the write is refused.
pub(super) async fn run(client: Customer, feature: Feature) -> Option<()> {
    let (mut acknowledged, mut refused) = (Vec::new(), Vec::new());
    while client.begin_round().await {
        let open = (client.enter(feature), client.shop.connections.clone());
        // Only the leader's own node reaches a leader that is cut off.
        let sent = [(); 3].map(|()| {
            let key = format!("{feature}/{}", client.unique());
            let mut write = request(Op::Command(client.put(key.clone(), None)));
            write.options.ack = (!client.plan.has(Feature::LeaderAck)).then_some(Ack::Leader);
            let is_promised = feature == Feature::EarlyWrites || client.chance(500);
            if !is_promised {
                write.options.ack = Some(Ack::None);
            }
            client.choose_node();
            (key, is_promised, client.now_us(), client.send(write, 200))
        });
        for (key, is_promised, sent_us, token) in sent {
            match client.response(token).await {
                Ok(_) if is_promised => acknowledged.push((key, sent_us)),
                Err(problem) if problem.applied == Applied::NotApplied => {
                    refused.push((key, sent_us..client.now_us()))
                }
                _ => {}
            }
        }
        drop(open);
        client.think().await;
    }
    // A lost node may have been the only one with an earlier write. The recovery's own item stands for these writes.
    // A restore of one keyspace does not bring its list back.
    acknowledged.retain(|(_, sent_us)| client.shop.eras.borrow().iter().all(|kept| *sent_us > kept.at_us));
    refused.retain(|(_, times_us)| !client.shop.may_have_lost(times_us));
    client.until_moves_end().await;
    let until_us = client.now_us() + REPORTED_WITHIN_US;
    loop {
        let (stored, listed) = (client.list(feature.name()).await?, lost_items(&client).await?);
        let is_stored = |key: &String| stored.iter().any(|item| item.key == key.as_bytes());
        let found = refused.iter().find(|(key, _)| is_stored(key));
        client.expect(found.is_none(), || format!("{found:?} was not applied, and exists"));
        let is_late = client.now_us() > until_us;
        let is_listed = |key: &String| {
            listed.iter().any(|item| match item {
                LostItem::Write(write) => write.key == key.as_bytes(),
                // A bound stays only for a node that can no longer report.
                LostItem::Bound(_) => is_late,
                LostItem::More(_) | LostItem::Recovery(_) => false,
            })
        };
        let (key, sent_us) = acknowledged.iter().find(|(key, _)| !is_stored(key) && !is_listed(key))?;
        if is_late {
            let message =
                format!("{key} of {sent_us} us was acknowledged, and is neither stored nor in {listed:?}");
            client.require(Err(Violation::safety("lost_writes_stay_listed", message)));
            return None;
        }
        client.pause(500 * MS).await;
    }
}
