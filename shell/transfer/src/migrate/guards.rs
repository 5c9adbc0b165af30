//! Checks of the keyspace before the first write.

use cli_support::failure::Failure;
use etcd::pb::etcdserverpb::{
    DeleteRangeRequest, RangeRequest, RangeResponse, RequestOp, TxnRequest, request_op::Request,
};
use keyspace::restore::REVISIONS_SKIPPED;

use super::{
    history::{self, Evidence},
    pages::{Keys, Pages},
    target::{SOURCE, TARGET},
};
use crate::{
    args::Migrate,
    copies::{Copies, ListStore, emptied_source, rolled_back_source},
    etcd_client::{Etcd, failed},
};

/// Refuses an occupied keyspace, a source that has lost copied writes, and the emptying of a protected keyspace.
pub(super) async fn check_target(
    args: &Migrate,
    source: &Etcd,
    to: &Etcd,
    keys: &Keys,
) -> Result<(Copies, Evidence), Failure> {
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
        if !args.trusts_source() {
            return Err(emptied_source());
        }
        // This branch never runs, but the node judges it like any deletion of the range.
        let all = DeleteRangeRequest { key: keys.start.clone(), range_end: keys.end.clone(), prev_kv: false };
        let failure = vec![RequestOp { request: Some(Request::RequestDeleteRange(all)) }];
        let txn = TxnRequest { failure, ..TxnRequest::default() };
        to.call(async |etcd| etcd.kv().txn(txn.clone()).await)
            .await
            .map_err(|refused| failed(TARGET, &refused))?;
    }
    let evidence = history::examine(source, to, keys, &copies).await?;
    match &evidence.endangered {
        Some(key) if !args.trusts_source() => Err(rolled_back_source(key)),
        _ => {
            let [theirs, ours] =
                sides.map(|side| side.header.map_or(0, |header| header.revision.cast_unsigned()));
            outrun_source(to, theirs, ours).await?;
            Ok((copies, evidence))
        }
    }
}

/// Lets the keyspace's revisions continue far above those that the source has and will have. So every fencing token
/// rises, and no revision of the source matches a key of the keyspace.
async fn outrun_source(to: &Etcd, theirs: u64, ours: u64) -> Result<(), Failure> {
    // A resumed migration has done it before.
    if ours > theirs.saturating_add(REVISIONS_SKIPPED / 2) {
        return Ok(());
    }
    let skipped =
        to.clone().ask_list("SKIP", &theirs.saturating_add(REVISIONS_SKIPPED).to_be_bytes()).await?;
    skipped.map(drop).map_err(|reason| {
        Failure::error(format!(
            "the keyspace's revisions cannot be raised above etcd's, so nothing was copied: {reason}"
        ))
        .next("use a Raft keyspace in an upgraded cluster, and a user with `admin` on that keyspace")
    })
}

/// Whether the keyspace has copies, and shares no key with the source.
async fn loses_all_copies(source: &Etcd, to: &Etcd, keys: &Keys, copies: &Copies) -> Result<bool, Failure> {
    let (mut ours, mut theirs, mut has_copies) = (Pages::of(to, keys, 0), Pages::of(source, keys, 0), false);
    while let Some(copy) = ours.next().await.map_err(|refused| failed(TARGET, &refused))? {
        if theirs.seek(&copy.key).await.map_err(|refused| failed(SOURCE, &refused))?.is_some() {
            return Ok(false);
        }
        has_copies |= copies.has_key(&copy.key);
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
    let answer = side.call(async |etcd| etcd.kv().range(request.clone()).await).await;
    Ok(answer.map_err(|refused| failed(name, &refused))?.into_inner())
}
