//! `rewinds_skip_changed_keys`: an operator rewinds the accounts while payments continue.

use keyspace::{
    Command, Effect, Outcome, Query, QueryAnswer, Txn, TxnOp, TxnOutcome, TxnResult, prefix_range,
    rewind::{Rewind, RewindAnswer, RewindQuery},
};
use node::{Op, ReplyBody};
use scenario::swarm::Feature;
use storage::Row;

use super::{
    Customer, generation, once, operator, request,
    users::{ACCOUNTS, number_in},
};
use crate::{
    checks::past::AppliedCommand,
    world::{World, failure::Violation},
};

/// An account that only this operator writes.
const OWN_ACCOUNT: &str = "a/mistake";

fn violation(message: String) -> Violation {
    Violation::safety("rewinds_skip_changed_keys", message)
}

pub(super) async fn run(client: Customer) {
    while client.begin_round().await {
        undo_mistake(&client).await;
        client.think().await;
        client.think().await;
    }
}

/// Makes a wrong payment, and rewinds all accounts to the time before. Returns `None` if that history is gone.
async fn undo_mistake(client: &Customer) -> Option<()> {
    let (keyspace, range) = (operator::show(client).await?, prefix_range(ACCOUNTS.as_bytes()));
    let (before, mut revisions) = (client.read_after(OWN_ACCOUNT, None).await?, Vec::new());
    for shard in 0..keyspace.contract.shards {
        let mut list = request(Op::Query(Query::Range {
            range: range.clone(),
            limit: 1,
            keys_only: true,
            descending: false,
        }));
        list.options.shard = Some(shard);
        let reply = client
            .insist(&list)
            .await
            .ok()
            .filter(|it| generation(it) == keyspace.group.create_revision())?;
        revisions.push(reply.receipt.revision?);
    }
    let then =
        [(OWN_ACCOUNT, 5), ("a/0", -5)].map(|(key, by)| TxnOp::Increment { key: key.into(), by }).into();
    client.obtain(&once(client.unique(), Command::Txn(Txn { then, ..Txn::default() }))).await?;
    let _running = client.enter(Feature::Rewind);
    for (shard, to) in (0..).zip(revisions) {
        let query = RewindQuery::Differences {
            shard,
            to,
            from: None,
            range: range.clone(),
            restores_deadlines: true,
        };
        let body = client.insist(&request(Op::Query(Query::Rewind(query)))).await.ok()?.body;
        let ReplyBody::Answer(QueryAnswer::Rewind(RewindAnswer::Differences(page))) = body else {
            return None;
        };
        let keys = Vec::from_iter(page.items.into_iter().map(|item| item.key));
        if keys.is_empty() {
            continue;
        }
        // The operator reads the differences.
        client.pause(client.below(client.plan.think_us)).await;
        let rewind =
            Rewind { shard, to, from: page.from, drops_leases: false, keys, restores_deadlines: true };
        let body = client.insist(&request(Op::Command(Command::Rewind(rewind)))).await.ok()?.body;
        let ReplyBody::Outcome(Outcome::Txn(TxnOutcome::Done { .. })) = body else { return None };
    }
    let after = client.read_after(OWN_ACCOUNT, None).await?;
    if after != before && !client.is_cut() {
        client.require(Err(violation(format!("{OWN_ACCOUNT} was {before}, and is rewound to {after}"))));
    }
    Some(())
}

impl World {
    /// Compares a committed rewind with the past, and adds its changes to the total that the accounts must have.
    pub(crate) fn follow_rewind(&mut self, entry: &AppliedCommand) -> Result<(), Violation> {
        let (Command::Rewind(rewind), Effect::Done { outcome, .. }) = (&entry.command, &entry.effect) else {
            return Ok(());
        };
        let (Outcome::Txn(TxnOutcome::Done { results, .. }), Some(past)) =
            (outcome, self.oracle.past.of(entry.group))
        else {
            return Ok(());
        };
        let balance = |row: Option<&Row>| row.and_then(|row| number_in(&row.value));
        for (key, before, after) in &entry.changes {
            let change = balance(after.as_ref()).unwrap_or(0) - balance(before.as_ref()).unwrap_or(0);
            self.shop.total.update(|total| total + change);
            self.shop.rewound_us.set(self.now_us);
            self.counts.add("keys_rewound", 1);
            if before.as_ref() != past.at(key, rewind.from) {
                return Err(violation(format!("{rewind:?} overwrites {before:?}")));
            }
        }
        for (key, result) in rewind.keys.iter().zip(results) {
            let now = past.at(key, entry.revision);
            let is_right = match result {
                TxnResult::Txn { succeeded: true, .. } => balance(now) == balance(past.at(key, rewind.to)),
                _ => now != past.at(key, rewind.from),
            };
            if !is_right {
                return Err(violation(format!("{rewind:?} leaves {now:?}, with {result:?}")));
            }
        }
        Ok(())
    }
}
