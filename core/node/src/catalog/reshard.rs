//! The phases in which a Raft keyspace gets other shards (`core/node/RESHARD.md`).
//!
//! Guarantee G-RESHARD: a write is either refused, or is in the shards that serve the keyspace afterwards.
//!
//! The new shards are a hidden keyspace, the *successor*, whose record in the meta group decides the reshard.
//! The switch and the cancellation both remove that record by a compare-and-set, so only one of them succeeds. In a live
//! reshard, [senders](crate::senders) copy most data before the freeze. Otherwise a client copies it after the freeze.

use keyspace::{
    Query, Txn,
    idempotency::Summary,
    restore::{FreezeStep, REVISIONS_SKIPPED},
};
use storage::{GroupState, ReadRows, Row};
use types::{
    Applied, Contract, ErrorCode, GroupId, Problem, Replica, SessionToken,
    contract::{OnPartition, Replication, check_name},
    shard::successor_name,
};

use super::{
    meta_link::MetaLink,
    pins,
    placing::{Draft, PlacingFacts},
    records::{self, Creation},
    renewals,
    reshard_steps::{Reshard, await_standby, call_shards, revision_of},
    standby_copy,
};
use crate::{
    api::{
        Op, Reply,
        catalog::{CatalogAnswer, KeyspaceInfo, ReshardFacts, ReshardOp, ShardSize, SuccessorContract},
    },
    directory::{Lineage, TERMS_SKIPPED},
    placer,
    tasks::{LocalState, Task},
};

/// Carries out one phase.
pub(super) async fn run(
    meta: &mut MetaLink,
    name: &str,
    op: ReshardOp,
    facts: PlacingFacts,
) -> Result<CatalogAnswer, Problem> {
    check_name(name)?;
    loop {
        let mut draft = Draft::read(meta).await?;
        let answer = match op {
            ReshardOp::Show => {
                let obstacle = standby_copy::obstacle(&draft.view, name, &facts.placer);
                let (name, successor) = (name.to_owned(), draft.view.successor_of(name));
                CatalogAnswer::Reshard(Box::new(
                    meta.task.read(move |local| facts_of(local, &name, successor, obstacle)).await,
                ))
            }
            ReshardOp::Begin(wanted) => {
                let keyspace = begin(&mut meta.task, &mut draft, name, wanted, &facts).await?;
                CatalogAnswer::Created { keyspace, created: true }
            }
            ReshardOp::Renew { number, progress } => {
                let Reshard { old, successor, record, .. } = Reshard::find(&draft.view, name, number)?;
                draft.unchanged.push((records::keyspace_key(&successor.name), record.mod_revision));
                draft.writes.push(renewals::renewal(&successor.name, progress));
                CatalogAnswer::Shown(old)
            }
            ReshardOp::Prepare { number, .. } | ReshardOp::Freeze { number }
                if let reshard = Reshard::find(&draft.view, name, number)?
                    && reshard.lineage.is_copying =>
            {
                if matches!(op, ReshardOp::Prepare { awaits_standby: true, .. })
                    && has_standby_copy(&draft, &reshard)
                {
                    reshard.await_passes_on_standby(&mut meta.task).await?;
                    // The wait may have outlasted a renewal.
                    draft = Draft::read(meta).await?;
                }
                announce_pause(&mut draft, name, number)?;
                draft.commit(meta).await?;
                continue;
            }
            ReshardOp::Prepare { number, .. } => {
                let reshard = Reshard::find(&draft.view, name, number)?;
                reshard.await_transactions(&mut meta.task).await?;
                return Ok(CatalogAnswer::Shown(reshard.old));
            }
            ReshardOp::Freeze { number } => {
                let reshard = Reshard::find(&draft.view, name, number)?;
                // Passes continue during this wait, so their command requests it separately.
                if !reshard.lineage.is_live {
                    reshard.await_transactions(&mut meta.task).await?;
                }
                let replies = reshard.freeze(&mut meta.task).await.map_err(|problem| match problem.code {
                    // The reshard is over, so its shards open again.
                    ErrorCode::Conflict => problem,
                    // Other shards may be frozen.
                    _ => Problem { applied: Applied::Unknown, ..problem },
                })?;
                let position = |(shard, reply): (u32, &Reply)| {
                    (reply.receipt.session.seen(reshard.old.group.shard(shard)), revision_of(reply))
                };
                CatalogAnswer::Frozen((0..).zip(&replies).map(position).collect())
            }
            ReshardOp::Switch { number, awaits_standby } => {
                switch(&mut meta.task, &mut draft, name, number, awaits_standby).await?
            }
            ReshardOp::Cancel { number } => {
                let found = draft.view.successor_of(name);
                let is_meant = |(info, _): &(KeyspaceInfo, Row)| {
                    number.is_none_or(|it| info.name == successor_name(name, it))
                };
                let Some((successor, record)) = found.filter(is_meant) else {
                    return Ok(CatalogAnswer::Cancelled(false));
                };
                types::planted!(if types::Planted::CancelAfterSwitch.is_planted() {
                    let thaw =
                        |shard| Op::Command(FreezeStep::Thaw.at(shard, successor.group.create_revision()));
                    let old = draft.view.keyspace(name)?.0;
                    call_shards(&mut meta.task, &old, &SessionToken::default(), thaw).await?;
                    return Ok(CatalogAnswer::Cancelled(true));
                });
                remove(&mut draft, &successor, &record, successor.group);
                CatalogAnswer::Cancelled(true)
            }
        };
        let Some(view) = draft.commit(meta).await? else { continue };
        if matches!(op, ReshardOp::Cancel { .. }) {
            // The client's next request may depend on this node's list of keyspaces.
            let revision = view.revision;
            while meta.task.left_ms() > 0
                && meta.task.read(move |local| local.directory.placed.revision < revision).await
            {
                meta.task.end_of_poll().await;
            }
        }
        return Ok(match answer {
            CatalogAnswer::Created { keyspace, created } => {
                let keyspace = KeyspaceInfo { group: GroupId::of_keyspace(view.revision), ..keyspace };
                CatalogAnswer::Created { keyspace, created }
            }
            answer => answer,
        });
    }
}

/// Drafts the end of the phase in which no client notices a live reshard.
fn announce_pause(draft: &mut Draft, name: &str, number: u64) -> Result<(), Problem> {
    let Reshard { successor, record, lineage, .. } = Reshard::find(&draft.view, name, number)?;
    let lineage = Some(Lineage { is_copying: false, ..lineage });
    let (creation, members) = (records::creation(&record.value), records::first_members(&record.value));
    let value =
        records::encode_record(&successor.contract, false, Creation { lineage, ..creation }, &members);
    draft.put(records::keyspace_key(&successor.name), record.mod_revision, value);
    Ok(())
}

/// Whether standby nodes get the new shards.
fn has_standby_copy(draft: &Draft, reshard: &Reshard) -> bool {
    let topology = &draft.view.topology;
    let gets_copy =
        |disk: Replica| reshard.successor.contract.is_placed() || topology.keeps_unplaced(disk.node);
    topology.standby_side().any(gets_copy)
}

/// Whether a successor's record is that of a restore.
fn gets_backup(record: &Row) -> bool {
    records::creation(&record.value).lineage.is_some_and(|it| it.origin.is_none())
}

fn facts_of(
    local: &LocalState<'_>,
    name: &str,
    successor: Option<(KeyspaceInfo, Row)>,
    standby_obstacle: Option<String>,
) -> ReshardFacts {
    let (store, limits) = (local.store, &local.config.limits);
    let groups = local.directory.get(name).into_iter().flat_map(|keyspace| (0..).zip(keyspace.groups()));
    // A read error only makes the estimate too low. The copy then fails.
    let shards = groups.filter(|(_, group)| local.raft.get(*group).is_some()).map(|(shard, group)| {
        let GroupState { revision, keys, bytes, .. } = store.state(group);
        let idempotency_keys = Summary::of(store, group).map_or(0, |summary| summary.keys());
        let stream_bytes = store.segment_bytes(group);
        (shard, ShardSize { revision, keys, bytes: bytes + stream_bytes, stream_bytes, idempotency_keys })
    });
    let idempotency_keys_max = limits.caps_idempotency_keys.then_some(limits.idempotency_keys_max);
    let mut new_groups = local.directory.successor_of(name).into_iter().flat_map(|own| own.groups());
    let cuts_keys = |group| {
        idempotency_keys_max
            .zip(Summary::of(store, group).ok())
            .is_some_and(|(most, it)| it.cuts_chosen_keys(most))
    };
    ReshardFacts {
        cuts_idempotency_keys: new_groups.any(cuts_keys),
        successor: successor.map(|(info, record)| (info, gets_backup(&record))),
        shards: shards.collect(),
        idempotency_keys_max,
        standby_obstacle,
    }
}

/// Drafts the removal of a successor's record, and of the placements of the shards that begin with the group `ended`.
fn remove(draft: &mut Draft, successor: &KeyspaceInfo, record: &Row, ended: GroupId) {
    draft.unchanged.push((records::keyspace_key(&successor.name), record.mod_revision));
    draft.writes.extend(renewals::removal(&successor.name, ended));
}

/// Drafts an empty successor. It replaces an earlier successor in one step, so the requests of the earlier copy
/// find no shards. Frozen shards stay frozen, unless the new reshard is live.
async fn begin(
    task: &mut Task,
    draft: &mut Draft,
    name: &str,
    wanted: SuccessorContract,
    facts: &PlacingFacts,
) -> Result<KeyspaceInfo, Problem> {
    let (old, record) = draft.view.keyspace(name)?;
    let is_restore = matches!(wanted, SuccessorContract::Restored(_));
    let is_live = matches!(wanted, SuccessorContract::Live(_));
    if draft.view.successor_of(name).is_some_and(|(_, earlier)| gets_backup(&earlier) != is_restore) {
        return Err(already_running(name));
    }
    let contract = contract_after(&old, wanted)?.resolved(draft.view.topology.size());
    let mut members = if contract.is_placed() {
        facts.admit(&contract, &draft.view)?;
        placer::first_members(&draft.view.placer_input(&facts.placer), &contract)
    } else {
        contract.admit(draft.view.topology.size())?;
        Vec::new()
    };
    // The answers also show that every shard can be frozen.
    let probes =
        call_shards(task, &old, &SessionToken::default(), |_| Op::Query(Query::Txn(Txn::default()))).await?;
    let highest = |of: fn(&Reply) -> u64| probes.iter().map(of).max().unwrap_or(0);
    let (before, group) = (records::creation(&record.value), old.group);
    let (origin, revisions_from) = match wanted {
        SuccessorContract::Moved(_) | SuccessorContract::Live(_) => {
            let first =
                task.read(move |local| local.directory.of_group(group).map(|own| own.revisions_from)).await;
            (before.lineage.and_then(|it| it.origin).or(Some(old.group.0)), first.unwrap_or(0))
        }
        // The backup's revisions may be far below those that clients have seen.
        SuccessorContract::Restored(_) => (None, highest(revision_of) + REVISIONS_SKIPPED),
    };
    let mut lineage = Lineage {
        number: draft.view.revision,
        replaced_revision: record.mod_revision,
        first_term: highest(|reply| reply.receipt.term) + TERMS_SKIPPED,
        origin,
        is_live,
        is_copying: is_live,
        ..Lineage::default()
    };
    let pins = pins::inherit(&draft.view, &old, &mut members, &mut lineage);
    let version = task.read(|local| local.config.newest_version).await;
    let creation = Creation { revisions_from, version, lineage: Some(lineage) };
    let hidden = successor_name(name, lineage.number);
    draft.put_record(&hidden, 0, records::encode_record(&contract, false, creation, &members));
    // Every beginning rewrites the topology, which the draft compares. So no keyspace gets two successors.
    draft.unchanged.push((records::keyspace_key(name), record.mod_revision));
    draft.unchanged.extend(pins);
    if let Some((earlier, record)) = draft.view.successor_of(name) {
        remove(draft, &earlier, &record, earlier.group);
    }
    let fixed_replicas = contract.replicas.filter(|_| contract.is_placed());
    Ok(KeyspaceInfo { name: hidden, group: old.group, version: 1, contract, fixed_replicas })
}

fn contract_after(old: &KeyspaceInfo, wanted: SuccessorContract) -> Result<Contract, Problem> {
    match wanted {
        SuccessorContract::Moved(to) | SuccessorContract::Live(to) => {
            check_movable(&old.name, &old.contract)?;
            Ok(Contract { shards: to.shards, hash: to.hash, ..old.contract })
        }
        SuccessorContract::Restored(new) => {
            check_raft(&old.name, &old.contract).and(check_raft(&old.name, &new)).map(|()| new)
        }
    }
}

fn check_raft(name: &str, contract: &Contract) -> Result<(), Problem> {
    if contract.replication == Replication::Raft {
        return Ok(());
    }
    Err(Problem::not_applied(
        ErrorCode::InvalidArgument,
        format!("keyspace {name} cannot pause for a reshard with replication = {}", contract.replication),
        "stop its writers, take a backup, and run `quorate restore --shards N --replace`",
    ))
}

/// Refuses a keyspace whose writes cannot be stopped.
pub fn check_movable(name: &str, contract: &Contract) -> Result<(), Problem> {
    check_raft(name, contract)?;
    if contract.on_partition == OnPartition::Reject {
        return Ok(());
    }
    Err(Problem::not_applied(
        ErrorCode::InvalidArgument,
        format!("a node that is cut off could accept writes to keyspace {name}, which a reshard would lose"),
        format!(
            "run `quorate keyspace alter {name} --on-partition reject` first, and change it back afterwards"
        ),
    ))
}

/// Drafts the record that gives the name to the new shards. Each node erases the old shards once it has that record.
async fn switch(
    task: &mut Task,
    draft: &mut Draft,
    name: &str,
    number: u64,
    awaits_standby: bool,
) -> Result<CatalogAnswer, Problem> {
    let (keyspace, record) = draft.view.keyspace(name)?;
    if records::creation(&record.value).lineage.is_some_and(|lineage| lineage.number == number) {
        return Ok(CatalogAnswer::Altered { keyspace, changes: Vec::new() });
    }
    let reshard = Reshard::find(&draft.view, name, number)?;
    let is_complete = !reshard.lineage.is_copying && {
        let mut session = SessionToken::default();
        let frozen = reshard.call(task, FreezeStep::Freeze, &session).await?;
        // The new shards inherit the old shards' dependencies on other keyspaces.
        frozen.iter().for_each(|it| session.join(&it.receipt.session));
        session.retain(|group| group.create_revision() != keyspace.group.create_revision());
        reshard.open(task, &frozen, &session).await?
    };
    if !is_complete {
        let message = format!("the new shards of keyspace {name} lack a complete copy");
        return Err(Problem::not_applied(
            ErrorCode::Conflict,
            message,
            "finish the copy, or cancel the reshard",
        ));
    }
    if awaits_standby && has_standby_copy(draft, &reshard) {
        await_standby(task, name, reshard.successor.group).await?;
    }
    let Reshard { successor, record: hidden, .. } = reshard;
    draft.put(records::keyspace_key(name), record.mod_revision, records::switched(&successor, &hidden));
    remove(draft, &successor, &hidden, keyspace.group);
    pins::move_leaders(draft, &keyspace, &successor);
    let changes = keyspace.contract.differences(&successor.contract);
    let keyspace = KeyspaceInfo { name: keyspace.name, version: keyspace.version + 1, ..successor };
    Ok(CatalogAnswer::Altered { keyspace, changes })
}

/// The refusal of a command that would end another command's reshard or restore.
pub fn already_running(name: &str) -> Problem {
    Problem::not_applied(
        ErrorCode::Conflict,
        format!("a reshard or restore of keyspace {name} is running"),
        format!(
            "wait for its end; if its command has stopped, wait a minute or run `quorate keyspace reshard {name} --cancel`"
        ),
    )
}
