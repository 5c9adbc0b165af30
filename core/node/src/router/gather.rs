//! Reads of all shards of a keyspace: each shard is asked for its part, and the parts are put together.
//!
//! Each part has the guarantees of its own receipt. Together the parts are not a snapshot, since the shards have no
//! common order. The combined receipt therefore has no revision, and names the number of shards.

use keyspace::{Query, QueryAnswer, merge_pages, shard_limit};
use types::{Problem, Receipt};

use crate::{
    api::{Op, Reply, ReplyBody, Request},
    directory::{Directory, Keyspace},
    problems::not_understood,
    tasks::Task,
};

/// The keyspace of a client's range, if several shards must answer the range.
pub(crate) fn needs_task<'a>(directory: &'a Directory, request: &Request) -> Option<&'a Keyspace> {
    let keyspace = directory.get(&request.keyspace)?;
    (keyspace.contract.shards > 1 && request.options.shard.is_none()).then_some(keyspace)
}

/// Reads a valid range in all shards. The first failure of a shard ends the read, since a page would lack its keys.
pub(crate) async fn run(mut task: Task, keyspace: Keyspace, mut request: Request) -> Result<Reply, Problem> {
    let Op::Query(Query::Range { limit, .. }) = &mut request.op else {
        unreachable!("the caller matched the operation")
    };
    let page_limit = *limit;
    *limit = shard_limit(page_limit, keyspace.contract.shards);
    let parts = keyspace.groups().map(|group| (group, request.clone())).collect();
    put_together(page_limit, task.call_all(parts).await?)
}

fn put_together(limit: u32, parts: Vec<Reply>) -> Result<Reply, Problem> {
    let mut pages = Vec::with_capacity(parts.len());
    let mut receipts = Vec::with_capacity(parts.len());
    for Reply { body, receipt } in parts {
        let ReplyBody::Answer(QueryAnswer::Range { items, next, .. }) = body else {
            return Err(not_understood("a shard's answer is to another question".into()));
        };
        pages.push((items, next));
        receipts.push(receipt);
    }
    let receipt = Receipt::of_all(receipts).expect("a keyspace has a shard");
    let (items, next) = merge_pages(pages, limit);
    let answer = QueryAnswer::Range { revision: 0, items, next };
    Ok(Reply { body: ReplyBody::Answer(answer), receipt })
}
