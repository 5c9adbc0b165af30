//! Deletes the runs of durable functions from a keyspace that a restore replaces.

use keyspace::{Command, Item, KeyRange, Keys, Outcome, Query, Txn, TxnOp, TxnOutcome};
use node::{Op, Options};
use types::{
    Problem,
    contract::Read,
    limits::{RANGE_ITEMS_MAX, RUN_KEY_PREFIX},
    unexpected,
};

use crate::restore::Target;

/// Most bytes of the values that one transaction deletes, since the history takes them over.
const DELETED_BYTES_MAX: u64 = 16 * 1024 * 1024;

/// Deletes all runs, unless the keyspace has other keys too. A repeated request continues the work.
pub(crate) async fn delete_if_alone(target: &Target<'_>, shards: u32) -> Result<(), Problem> {
    for shard in 0..shards {
        let of_clients = KeyRange { start: Vec::new(), end: Some(RUN_KEY_PREFIX.to_vec()) };
        let (items, next) = page(target, shard, of_clients).await?;
        if !items.is_empty() || next.is_some() {
            return Ok(());
        }
    }
    for shard in 0..shards {
        let mut rest = Some(RUN_KEY_PREFIX.to_vec());
        while let Some(start) = rest {
            let (mut items, next) = page(target, shard, KeyRange { start, end: None }).await?;
            let mut bytes = 0;
            let too_many = items.iter().position(|item| {
                bytes += item.value_bytes;
                bytes > DELETED_BYTES_MAX
            });
            rest = too_many.map(|at| items[at].key.clone()).or(next);
            items.truncate(too_many.unwrap_or(usize::MAX));
            if items.is_empty() {
                continue;
            }
            let then = items.into_iter().map(|item| TxnOp::delete(Keys::One(item.key))).collect();
            let outcome = target.command(Command::Txn(Txn { then, ..Txn::default() })).await?;
            if !matches!(outcome, Outcome::Txn(TxnOutcome::Done { .. })) {
                return Err(unexpected());
            }
        }
    }
    Ok(())
}

async fn page(
    target: &Target<'_>,
    shard: u32,
    range: KeyRange,
) -> Result<(Vec<Item>, Option<Vec<u8>>), Problem> {
    let query = Query::Range { range, limit: RANGE_ITEMS_MAX, keys_only: true, descending: false };
    let options = Options { read: Some(Read::Strong), shard: Some(shard), ..Options::default() };
    target.request(&target.keyspace, Op::Query(query), options).await?.body.into_range()
}
