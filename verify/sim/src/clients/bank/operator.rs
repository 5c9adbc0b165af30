//! The bank's operator, who creates the keyspace, takes backups and changes the quota. Also steps at unusual times.

use keyspace::{KeyRange, Keys, Outcome, TxnOp, commit::Step, prefix_range};
use node::{
    CatalogOp, ContractChange, Op, Reply, ReplyBody, Request,
    cuts::{BackupOp, CutReply},
};
use types::Contract;

use super::{
    ITEMS, reads,
    teller::{Teller, request},
    touch_accounts,
};
use crate::{checks::bank::KEYSPACE, world::plan::MS};

pub(super) async fn run(teller: Teller) {
    let (setup, shards) = (&teller.setup, teller.setup.sharding.shards);
    let quota_bytes = setup.quota_bytes.map(|bytes| bytes * u64::from(shards));
    let create = CatalogOp::Create(Contract { shards, quota_bytes, ..Contract::default() });
    while teller.call(request(Op::Catalog(create.clone()))).await.is_err() {
        teller.choose_node();
        teller.pause(20 * MS).await;
    }
    setup.is_created.set(true);
    write_all_accounts(&teller).await;
    setup.is_open.set(true);
    while teller.think(4).await {
        match quota_bytes {
            // A part that was prepared under the higher quota must still finish.
            Some(usual) if teller.chance(700) => {
                for bytes in [u64::from(shards), usual] {
                    let changes = serde_json::from_value(serde_json::json!({"quota_bytes": bytes}));
                    let to = ContractChange::But(changes.expect("they are changes"));
                    drop(teller.call(request(Op::Catalog(CatalogOp::Alter { to, version: None }))).await);
                }
            }
            _ if teller.chance(250) && setup.plan.hot_key_per_mille < 1_000 => back_up(&teller).await,
            _ => {}
        }
    }
    // The healed cluster ends every lease, and holds no key.
    teller.until_alone().await;
    while !teller.ledger().leases.is_empty() {
        teller.pause(50 * MS).await;
    }
    write_all_accounts(&teller).await;
    while reads::list(&teller, KeyRange::default(), true).await.is_none() {
        teller.pause(50 * MS).await;
    }
    teller.require(teller.ledger().check_finished());
}

/// Repeats a transaction over all shards until it succeeds.
async fn write_all_accounts(teller: &Teller) {
    loop {
        let mut txn = touch_accounts(teller.setup.sharding, &teller.setup.plan);
        if !teller.setup.is_open.get() {
            // Items may have used up the quota.
            txn.then.push(TxnOp::delete(Keys::Range(prefix_range(ITEMS.as_bytes()))));
        }
        let command = teller.named(txn, teller.account());
        if let Ok(Reply { body: ReplyBody::Outcome(Outcome::Across { .. }), .. }) =
            teller.try_write(&request(Op::Command(command)), 1).await
        {
            return;
        }
        teller.pause(50 * MS).await;
    }
}

async fn back_up(teller: &Teller) {
    let (cut, before) = (teller.unique(), teller.ledger().revision());
    teller.choose_node();
    let Ok(reply) = teller.response(teller.send(request(Op::Backup(BackupOp::Fork { cut })), 600)).await
    else {
        return;
    };
    let ReplyBody::Cut(CutReply::Forked { nodes, indexes }) = reply.body else {
        return teller.unfit(&reply.body);
    };
    teller.require(teller.ledger().check_backup(cut, before, &nodes, &indexes));
    teller.pause(20 * MS).await;
    for node in nodes {
        teller.node.set(node);
        teller.send(request(Op::Backup(BackupOp::Release { cut })), 100);
    }
}

/// Sends steps that only extreme clocks and delays would cause: inquiries about young parts, and copies of old steps.
/// The commit's safety depends on no timing, so they must change nothing.
pub(super) async fn untimely_steps(teller: Teller) {
    let step = |command| Request::new(KEYSPACE, Op::Command(command));
    while teller.think(1).await {
        let count = teller.ledger().parts.len();
        let is_copied = teller.chance(100);
        let first = if is_copied { teller.below(count as u64) as usize } else { count.saturating_sub(3) };
        let parts = Vec::from_iter(
            teller.ledger().parts[first..].iter().take(if is_copied { 1 } else { 3 }).cloned(),
        );
        for (attempt, asker, steps) in parts.into_iter().filter(|(.., steps)| is_copied || steps.len() == 1) {
            for copy in steps.into_iter().filter(|_| is_copied) {
                drop(teller.response(teller.send(step(copy), 100)).await);
            }
            let home = attempt.group.shard_number().unwrap_or(0);
            teller.start(step(Step::Ask { asker, attempts: vec![attempt] }.at(home)));
        }
    }
}
