//! Checks of the keyspace before the first write.

use std::cmp::Ordering;

use cli_support::failure::Failure;
use etcd::pb::etcdserverpb::{
    DeleteRangeRequest, RangeRequest, RangeResponse, RequestOp, TxnRequest, request_op::Request,
};

use super::{
    pages::{Keys, Pages},
    target::{SCOPE, SOURCE, TARGET},
};
use crate::{
    args::Migrate,
    copies::{Copies, emptied_source},
    etcd_client::{Etcd, failed},
};

/// Refuses an occupied keyspace, a source that has lost all copied keys, and the emptying of a protected keyspace.
/// Returns the list of copies.
pub(super) async fn check_target(
    args: &Migrate,
    source: &Etcd,
    to: &Etcd,
    keys: &Keys,
) -> Result<Copies, Failure> {
    let sides = [first_key(source, SOURCE, keys).await?, first_key(to, TARGET, keys).await?];
    let is_occupied = !sides[1].kvs.is_empty();
    if is_occupied && !args.resume {
        return Err(Failure::error("the keyspace already has keys, which a migration could replace")
            .next("use an empty keyspace; or, to continue after an interruption, add --resume"));
    }
    let [from_id, to_id] = sides.map(|side| side.header.map_or(0, |header| header.cluster_id));
    let mut copies = Copies::open(&format!("etcd {from_id} {to_id}"), args.delete_surplus);
    if !is_occupied && args.prefix.is_empty() {
        copies.clear();
    }
    if is_occupied && loses_all_copies(source, to, keys, &copies).await? {
        if !args.delete_surplus {
            return Err(emptied_source());
        }
        // This branch never runs, but the node judges it like any deletion of the range.
        let all = DeleteRangeRequest { key: keys.start.clone(), range_end: keys.end.clone(), prev_kv: false };
        let failure = vec![RequestOp { request: Some(Request::RequestDeleteRange(all)) }];
        to.kv()
            .txn(TxnRequest { failure, ..TxnRequest::default() })
            .await
            .map_err(|refused| failed(TARGET, &refused))?;
    }
    Ok(copies)
}

/// Whether the keyspace has copies, and shares no key with the source.
async fn loses_all_copies(source: &Etcd, to: &Etcd, keys: &Keys, copies: &Copies) -> Result<bool, Failure> {
    let (mut ours, mut theirs, mut has_copies) = (Pages::of(to, keys, 0), Pages::of(source, keys, 0), false);
    while let Some(has) = ours.peek().await.map_err(|refused| failed(TARGET, &refused))? {
        has_copies |= copies.may_delete(SCOPE, &has.key);
        let wanted = theirs.peek().await.map_err(|refused| failed(SOURCE, &refused))?;
        match wanted.map_or(Ordering::Less, |wanted| has.key.cmp(&wanted.key)) {
            Ordering::Equal => return Ok(false),
            Ordering::Less => ours.take(),
            Ordering::Greater => theirs.take(),
        };
    }
    Ok(has_copies)
}

async fn first_key(side: &Etcd, name: &str, keys: &Keys) -> Result<RangeResponse, Failure> {
    let request = RangeRequest {
        key: keys.start.clone(),
        range_end: keys.end.clone(),
        limit: 1,
        keys_only: true,
        ..RangeRequest::default()
    };
    Ok(side.kv().range(request).await.map_err(|refused| failed(name, &refused))?.into_inner())
}
