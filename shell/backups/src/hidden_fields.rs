//! An older `quorate restore` creates a keyspace without the contract's fields that are hidden from its release. The
//! node takes these fields from the head of a shard, before the first keys arrive.

use node::{CatalogAnswer, CatalogOp, ContractChange, KeyspaceInfo, PlacerOp, TopologyOp};
use types::{Contract, ErrorCode, Problem, contract::ReleaseNumber};

use crate::{
    calls::unexpected,
    plan::{StreamNames, placement, unalterable},
    restore::Target,
    state::streams,
};

/// Gives the keyspace the hidden fields of `saved`. Returns a sentence about each setting that the keyspace cannot get.
pub(crate) async fn restore(
    target: &Target<'_>,
    found: &KeyspaceInfo,
    saved: Contract,
    release: ReleaseNumber,
) -> Result<Vec<String>, Problem> {
    let old = found.contract;
    let whole = old.with_hidden_of(&saved, release, |_| false);
    if whole == old {
        return Ok(Vec::new());
    }
    let CatalogAnswer::Topology(nodes) =
        target.catalog("", CatalogOp::Topology(Box::new(TopologyOp::Show))).await?
    else {
        return Err(unexpected());
    };
    let topology = nodes.topology;
    let mut altered = Contract { placement: old.placement, ..whole };
    let wanted = match whole.is_placed() && !old.is_placed() {
        true => placement::on_hosts(
            Contract { replicas: saved.replicas, ..whole },
            topology.hosts().count() as u32,
        ),
        false => Contract { replicas: found.fixed_replicas, ..altered },
    };
    wanted.admit(topology.size_for(&wanted), target.node.cluster_version())?;
    let change = |op| target.catalog(&target.keyspace, op);
    let (mut is_placed, mut is_deleted, mut missing) = (wanted.is_placed(), false, Vec::new());
    if let Some((field, _)) = old.refuses_change(&altered) {
        match delete_empty(target, found, field).await {
            Ok(()) => is_deleted = true,
            // The old keys are deleted by now, and every hash puts the backup's keys into the only shard.
            Err(Problem {
                code: ErrorCode::InvalidArgument | ErrorCode::PermissionDenied, message, ..
            }) if (field, old.shards) == ("hash", 1) => {
                altered.hash = old.hash;
                missing.push(format!("hash = {}: {message}", saved.hash.name()));
            }
            Err(problem) => return Err(problem),
        }
    }
    if is_deleted {
        change(CatalogOp::Create(wanted)).await?;
    } else {
        if altered != old {
            change(CatalogOp::Alter { to: ContractChange::Whole(altered), version: Some(found.version) })
                .await?;
        }
        if is_placed && !old.is_placed() {
            match change(CatalogOp::Placer(PlacerOp::Place { replicas: wanted.replicas })).await {
                // The old keys are deleted by now, and the backup's keys fit any placement.
                Err(problem) if problem.code == ErrorCode::PermissionDenied => is_placed = false,
                placed => drop(placed?),
            }
        }
    }
    missing.extend((whole.is_placed() && !is_placed && target.shard == 0).then(|| {
        let name = &target.keyspace;
        format!(
            "placement = balanced, which needs three nodes and `operate`; run `quorate keyspace place {name}`"
        )
    }));
    Ok(missing)
}

/// Deletes a keyspace whose `field` cannot be changed, unless it has data.
async fn delete_empty(target: &Target<'_>, found: &KeyspaceInfo, field: &str) -> Result<(), Problem> {
    if target.holds_keys(found).await?
        || streams::stream_names(target, &found.contract).await? != StreamNames::default()
    {
        return Err(unalterable(&target.keyspace, field, "it has keys, streams or consumer groups"));
    }
    match target.catalog(&target.keyspace, CatalogOp::Delete { version: Some(found.version) }).await {
        Err(problem) if problem.code == ErrorCode::InvalidArgument => {
            Err(unalterable(&target.keyspace, field, &problem.message))
        }
        deleted => deleted.map(drop),
    }
}
