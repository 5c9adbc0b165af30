//! The phases in which a Raft keyspace gets other shards (`core/node/RESHARD.md`).
//!
//! Guarantee G-RESHARD: a write is either refused, or is in the shards that serve the keyspace afterwards.
//!
//! The new shards are a hidden keyspace, the *successor*, whose record in the meta group decides the reshard.
//! The switch and the cancellation both remove that record by a compare-and-set, so only one of them succeeds. The
//! [cluster](super::reshard_job) runs the phases of a reshard, and a client those of a restore into other shards.

use keyspace::{Outcome, Query, Txn, TxnOutcome, restore::REVISIONS_SKIPPED};
use storage::{GroupState, ReadRows, Row, Store, StoreError};
use types::{
    Applied, Contract, ErrorCode, GroupId, Problem, Replica, SessionToken,
    contract::{OnPartition, Replication, check_name},
    limits::{GROUPS_MAX, KEYSPACES_MAX},
    shard::successor_name,
};

pub use super::reshard_steps::STANDBY_NEXT_STEP;
use super::{
    meta_link::MetaLink,
    pins,
    placing::{Draft, PlacingFacts},
    records::{self, Creation},
    renewals, reshard_job,
    reshard_steps::{Reshard, await_standby, call_shards, revision_of},
    standby_copy,
};
use crate::{
    api::{
        Op, Reply,
        catalog::{
            CatalogAnswer, ClusterTotals, KeyspaceInfo, ReshardFacts, ReshardOp, ShardContents, ShardSize,
        },
        reshard::{ReshardJob, ReshardStage},
    },
    directory::{Lineage, TERMS_SKIPPED},
    placer,
    tasks::{LocalState, Task},
};

/// Carries out a request that has arrived at this time of day.
pub(super) async fn run(
    meta: &mut MetaLink,
    name: &str,
    op: &ReshardOp,
    facts: PlacingFacts,
    wall_ms: u64,
) -> Result<CatalogAnswer, Problem> {
    check_name(name)?;
    loop {
        let (answer, draft) = match *op {
            ReshardOp::Start(ref settings) => {
                return Ok(CatalogAnswer::Started(Box::new(
                    reshard_job::start(meta, name, settings, wall_ms).await?,
                )));
            }
            ReshardOp::Report { revision, node, ref report } => {
                let outcome = meta.apply(reshard_job::put_report(name, revision, node, report)).await?;
                let is_stored = matches!(outcome, Outcome::Txn(TxnOutcome::Done { succeeded: true, .. }));
                return Ok(CatalogAnswer::Reported(is_stored));
            }
            ReshardOp::Show => {
                // The view comes first, since the job names the new shards from the switch on.
                let view = Draft::read(meta).await?.view;
                let group = view.keyspace(name).ok().map(|(keyspace, _)| keyspace.group);
                let job = reshard_job::read(meta, name)
                    .await?
                    .0
                    .filter(|job| group.is_some_and(|it| it <= job.group));
                let obstacle = standby_copy::obstacle(&view, name, &facts.placer);
                let totals = view.totals_beside_successor(name);
                let (name, successor) = (name.to_owned(), view.successor_of(name));
                let facts = meta
                    .task
                    .read(move |local| facts_of(local, &name, job, successor, obstacle, totals))
                    .await;
                return Ok(CatalogAnswer::Reshard(Box::new(facts)));
            }
            ReshardOp::Begin(contract) => {
                let (job, revision) = reshard_job::read(meta, name).await?;
                let mut draft = Draft::read(meta).await?;
                check_raft(name, &draft.view.keyspace(name)?.0.contract).and(check_raft(name, &contract))?;
                if job.is_some_and(|job| job.stage.is_running()) {
                    return Err(already_running(name));
                }
                let keyspace = begin(&mut meta.task, &mut draft, name, (contract, false), &facts).await?;
                draft.unchanged.push((reshard_job::key(name), revision));
                (CatalogAnswer::Created { keyspace, created: true }, draft)
            }
            ReshardOp::Renew { number } => {
                let mut draft = Draft::read(meta).await?;
                let Reshard { old, successor, record, .. } = find_restore(&draft, name, number)?;
                draft.unchanged.push((records::keyspace_key(&successor.name), record.mod_revision));
                draft.writes.push(renewals::renewal(&successor.name));
                (CatalogAnswer::Shown(old), draft)
            }
            ReshardOp::Freeze { number } => {
                let reshard = find_restore(&Draft::read(meta).await?, name, number)?;
                let frozen = reshard.freeze(&mut meta.task).await.map_err(|problem| match problem.code {
                    // The restore is over, so its shards open again.
                    ErrorCode::Conflict => problem,
                    // Other shards may be frozen.
                    _ => Problem { applied: Applied::Unknown, ..problem },
                });
                return frozen.map(CatalogAnswer::Frozen);
            }
            ReshardOp::Switch { number, awaits_standby } => {
                let mut draft = Draft::read(meta).await?;
                (switch(&mut meta.task, &mut draft, name, number, awaits_standby).await?, draft)
            }
            ReshardOp::Cancel { number } => {
                let (job, revision) = reshard_job::read(meta, name).await?;
                let (job, mut draft) = (job.filter(|job| job.stage.is_running()), Draft::read(meta).await?);
                let successor = draft.view.successor_of(name);
                if let Some(job) = job.filter(|job| number.is_none_or(|it| it == job.id || it == job.number))
                {
                    types::planted!(if let Some((successor, _)) = &successor
                        && types::Planted::CancelAfterSwitch.is_planted()
                    {
                        let (step, old) = (keyspace::restore::FreezeStep::Thaw, draft.view.keyspace(name)?.0);
                        let thaw = |shard| Op::Command(step.at(shard, successor.group.create_revision()));
                        call_shards(&mut meta.task, &old, &SessionToken::default(), thaw).await?;
                        return Ok(CatalogAnswer::Cancelled(true));
                    });
                    let job = ReshardJob { stage: ReshardStage::Cancelled, ended_ms: Some(wall_ms), ..job };
                    reshard_job::draft_abandonment(&mut draft, &job);
                } else if let Some((successor, record)) = successor
                    .filter(|(info, _)| number.is_none_or(|it| info.name == successor_name(name, it)))
                {
                    remove(&mut draft, &successor, &record, successor.group);
                    // A job that has started meanwhile must not lose only its successor.
                    draft.unchanged.push((reshard_job::key(name), revision));
                } else {
                    return Ok(CatalogAnswer::Cancelled(false));
                }
                (CatalogAnswer::Cancelled(true), draft)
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

/// The restore with this number. No client runs a phase of a reshard.
fn find_restore(draft: &Draft, name: &str, number: u64) -> Result<Reshard, Problem> {
    let found = Reshard::find(&draft.view, name, number)?;
    if gets_backup(&found.record) { Ok(found) } else { Err(not_a_restore(name)) }
}

/// The refusal of a restore's request for the successor of a reshard.
pub fn not_a_restore(name: &str) -> Problem {
    let message = format!("the cluster itself runs the reshards of keyspace {name}");
    Problem::not_applied(ErrorCode::Conflict, message, "use `quorate keyspace reshard` of the nodes' release")
}

/// Whether standby nodes get the new shards.
pub(super) fn has_standby_copy(draft: &Draft, reshard: &Reshard) -> bool {
    let topology = &draft.view.topology;
    let gets_copy =
        |disk: Replica| reshard.successor.contract.is_placed() || topology.keeps_unplaced(disk.node);
    topology.standby_side().any(gets_copy)
}

/// Whether a successor's record is that of a restore.
pub(super) fn gets_backup(record: &Row) -> bool {
    records::creation(&record.value).lineage.is_some_and(|it| it.origin.is_none())
}

fn facts_of(
    local: &LocalState<'_>,
    name: &str,
    job: Option<ReshardJob>,
    successor: Option<(KeyspaceInfo, Row)>,
    standby_obstacle: Option<String>,
    totals: ClusterTotals,
) -> ReshardFacts {
    let (store, limits) = (local.store, &local.config.limits);
    let groups = local.directory.get(name).into_iter().flat_map(|keyspace| (0..).zip(keyspace.groups()));
    // A read error only makes the estimate too low. The copy then fails.
    let shards = groups
        .filter(|(_, group)| local.raft.get(*group).is_some())
        .filter_map(|(shard, group)| Some((shard, shard_size(store, group).ok()?)));
    let idempotency_keys_max = limits.caps_idempotency_keys.then_some(limits.idempotency_keys_max);
    let with_progress = |job: ReshardJob| {
        let progress = job.progress(&reshard_job::reports(store, &job).unwrap_or_default());
        (job, progress)
    };
    ReshardFacts {
        job: job.map(with_progress),
        successor: successor.map(|(info, record)| (info, gets_backup(&record))),
        shards: shards.collect(),
        idempotency_keys_max,
        standby_obstacle,
        totals,
    }
}

fn shard_size(store: &Store, group: GroupId) -> Result<ShardSize, StoreError> {
    let GroupState { revision, bytes, .. } = store.state(group);
    let (contents, stream_bytes) = (ShardContents::of(store, group, None)?, store.segment_bytes(group));
    Ok(ShardSize { revision, bytes: bytes + stream_bytes, stream_bytes, contents })
}

/// Drafts the removal of a successor's record, and of the placements of the shards that begin with the group `ended`.
pub(super) fn remove(draft: &mut Draft, successor: &KeyspaceInfo, record: &Row, ended: GroupId) {
    draft.unchanged.push((records::keyspace_key(&successor.name), record.mod_revision));
    draft.writes.extend(renewals::removal(&successor.name, ended));
}

/// Drafts an empty successor, which gets passes if it `is_live`, and otherwise a backup. It replaces an earlier successor
/// in one step, so the requests of the earlier copy find no shards. Frozen shards stay frozen for a further restore.
pub(super) async fn begin(
    task: &mut Task,
    draft: &mut Draft,
    name: &str,
    (contract, is_live): (Contract, bool),
    facts: &PlacingFacts,
) -> Result<KeyspaceInfo, Problem> {
    let (old, record) = draft.view.keyspace(name)?;
    if draft.view.successor_of(name).is_some_and(|(_, earlier)| gets_backup(&earlier) == is_live) {
        return Err(already_running(name));
    }
    check_totals(name, contract.shards, draft.view.totals_beside_successor(name))?;
    let contract = contract.resolved(draft.view.topology.size());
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
    let (origin, revisions_from) = if is_live {
        let first =
            task.read(move |local| local.directory.of_group(group).map(|own| own.revisions_from)).await;
        (before.lineage.and_then(|it| it.origin).or(Some(old.group.0)), first.unwrap_or(0))
    } else {
        // The backup's revisions may be far below those that clients have seen.
        (None, highest(revision_of) + REVISIONS_SKIPPED)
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

/// Refuses a successor with these shards if it would exceed a limit of the cluster.
pub fn check_totals(name: &str, shards: u32, totals: ClusterTotals) -> Result<(), Problem> {
    let (wanted, spare) = (totals.shards + u64::from(shards), GROUPS_MAX.saturating_sub(totals.shards));
    let (excess, next_step) = if totals.keyspaces >= KEYSPACES_MAX {
        (format!("{} keyspaces, more than {KEYSPACES_MAX}", totals.keyspaces + 1), String::new())
    } else if wanted > GROUPS_MAX {
        let fewer = if spare > 0 { format!("pass at most --shards {spare}, ") } else { String::new() };
        (format!("{wanted} shards, more than {GROUPS_MAX}"), fewer)
    } else {
        return Ok(());
    };
    Err(Problem::not_applied(
        ErrorCode::InvalidArgument,
        format!("with both copies of keyspace {name}, the cluster would have {excess}"),
        format!("{next_step}delete a keyspace, or wait until other reshards and restores have ended"),
    ))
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

/// Opens the new shards of a restore, and drafts the switch to them.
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
    let reshard = find_restore(draft, name, number)?;
    reshard.open(task).await?;
    if awaits_standby && has_standby_copy(draft, &reshard) {
        await_standby(task, name, reshard.successor.group).await?;
    }
    let (changes, successor) =
        (keyspace.contract.differences(&reshard.successor.contract), reshard.successor.clone());
    draft_switch(draft, reshard);
    let keyspace = KeyspaceInfo { name: keyspace.name, version: keyspace.version + 1, ..successor };
    Ok(CatalogAnswer::Altered { keyspace, changes })
}

/// Drafts the record that gives the name to the new shards. Each node erases the old shards once it has that record.
pub(super) fn draft_switch(draft: &mut Draft, Reshard { old, successor, record, lineage }: Reshard) {
    draft.put(
        records::keyspace_key(&old.name),
        lineage.replaced_revision,
        records::switched(&successor, &record),
    );
    remove(draft, &successor, &record, old.group);
    pins::move_leaders(draft, &old, &successor);
}

/// The refusal of a command that would end another command's reshard or restore.
pub fn already_running(name: &str) -> Problem {
    Problem::not_applied(
        ErrorCode::Conflict,
        format!("a reshard or restore of keyspace {name} is running"),
        format!("wait for its end, or run `quorate keyspace reshard {name} --cancel`"),
    )
}
