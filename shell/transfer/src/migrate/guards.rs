//! Checks of the keyspace before the first write.

use std::cmp::Ordering;

use bytes::Bytes;
use cli_support::failure::Failure;
use etcd::pb::etcdserverpb::{
    DeleteRangeRequest, RangeRequest, RangeResponse, RequestOp, TxnRequest, request_op::Request,
};

use super::{
    pages::{Keys, Pages},
    target::{SOURCE, TARGET},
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
    let mut copies = Copies::open(&mut to.clone(), args.delete_surplus).await?;
    copies.source = sides[0].header.as_ref().map_or(0, |header| header.cluster_id);
    if !is_occupied && args.prefix.is_empty() {
        copies.clear(&mut to.clone()).await?;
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
    while let Some((key, is_shared)) = next_key(&mut ours, &mut theirs).await? {
        if is_shared {
            return Ok(false);
        }
        has_copies |= copies.has_key(&key);
    }
    Ok(has_copies)
}

/// Takes the keyspace's next key, and returns whether the source has it too.
async fn next_key(ours: &mut Pages, theirs: &mut Pages) -> Result<Option<(Bytes, bool)>, Failure> {
    ours.peek().await.map_err(|refused| failed(TARGET, &refused))?;
    let Some(has) = ours.take() else { return Ok(None) };
    loop {
        let wanted = theirs.peek().await.map_err(|refused| failed(SOURCE, &refused))?;
        match wanted.map_or(Ordering::Less, |wanted| has.key.cmp(&wanted.key)) {
            Ordering::Greater => theirs.take(),
            order => return Ok(Some((has.key, order.is_eq()))),
        };
    }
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
