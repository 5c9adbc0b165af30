//! Clients' requests about keyspaces, on whichever node receives them.
//!
//! Each request becomes requests to the meta group, sent to its leader like any other: changes are compare-and-sets of
//! the keyspace's record, and the others are linearizable reads. A change is answered once this node follows it, since
//! each node's replica of the meta group keeps the contracts. A creation is answered once the keyspace's group runs
//! here and knows a leader, so that its client can use it at once. A creation also succeeds if a keyspace of that name
//! exists with an equal contract, so a creation whose outcome is unknown can be repeated.

use std::sync::Arc;

use keyspace::{Outcome, Query, TxnOutcome};
use storage::{ReadRows, Row};
use types::{
    Applied, Contract, ErrorCode, GroupId, Problem,
    contract::{Read, Replication},
    limits::RANGE_ITEMS_MAX,
    topology::ChangeFacts,
    unexpected,
};

use super::{
    checks::refuse_contract,
    cluster_version, deleted_terms, facts, first_revisions,
    meta_link::MetaLink,
    placements,
    placing::PlacingFacts,
    records::{self, Creation},
    refusals::{
        being_resharded, changed_meanwhile, configured, fixed, other_contract, other_version,
        upgraded_meanwhile,
    },
    reshard, topology,
};
use crate::{
    api::{
        NodeConfig, Op, Reply, ReplyBody, Request,
        catalog::{CatalogAnswer, CatalogOp, ContractChange, KeyspaceInfo, TopologyOp, UpgradeOp},
        placer::PlacerOp,
    },
    placer::PlacerFacts,
    problems::{self, meta_mismatch, not_understood},
    tasks::{LocalState, Task},
};

/// This node's knowledge at the arrival of a request. A field that the operation does not need has its default value.
#[derive(Debug, Default)]
pub(crate) struct ArrivalFacts {
    pub nodes: ChangeFacts,
    pub placer: PlacerFacts,
    pub creation: Creation,
    /// The highest term among the known leaders of the keyspace's shards.
    pub leader_term: u64,
    pub wall_ms: u64,
}

/// Whether this node follows a change that is done.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum CatchUpState {
    Yes,
    NotYet,
    /// The keyspace was deleted since.
    Deleted,
}

/// The refusal of an operation that needs no step, in a cluster of this size.
pub(crate) fn refuse(config: &NodeConfig, name: &str, op: &CatalogOp, nodes: u32) -> Option<Problem> {
    match op {
        CatalogOp::Create(contract) => refuse_contract(name, contract, nodes),
        CatalogOp::Show | CatalogOp::Alter { .. } | CatalogOp::Delete { .. }
            if name == records::VERSION_NAME =>
        {
            Some(problems::keyspace_not_found(name))
        }
        CatalogOp::Delete { .. } if config.keyspaces.iter().any(|own| own == name) => Some(configured(name)),
        _ => None,
    }
}

/// Carries out a client's [`Op::Catalog`] that has passed [`refuse`].
pub(crate) async fn run(task: Task, request: Request, arrival: ArrivalFacts) -> Result<Reply, Problem> {
    let Request { keyspace: name, op: Op::Catalog(op), options } = request else {
        unreachable!("the caller matched the operation")
    };
    let only_reads = match &op {
        CatalogOp::Topology(op) => **op == TopologyOp::Show,
        op => matches!(op, CatalogOp::Show | CatalogOp::List | CatalogOp::Placer(PlacerOp::Show)),
    };
    let read = options.read.filter(|read| *read == Read::Eventual && only_reads);
    let mut meta = MetaLink { task, read, receipt: None };
    let result = match &op {
        CatalogOp::Create(contract) => create(&mut meta, &name, contract, arrival).await,
        CatalogOp::Alter { to, version } => alter(&mut meta, &name, to, *version).await,
        CatalogOp::Delete { version } => delete(&mut meta, &name, *version, &arrival).await,
        CatalogOp::Show => show(&mut meta, &name).await,
        CatalogOp::List => list(&mut meta).await,
        CatalogOp::Fact(op) => facts::run(&mut meta, &name, op).await.map(CatalogAnswer::Fact),
        CatalogOp::Upgrade(op) => upgrade(&mut meta, *op).await.map(CatalogAnswer::Upgraded),
        CatalogOp::Topology(op) => topology::run(&mut meta, op, arrival.nodes, &arrival.placer).await,
        CatalogOp::Placer(op) => {
            let facts = PlacingFacts { nodes: arrival.nodes, placer: arrival.placer };
            facts.order(&mut meta, &name, op).await
        }
        CatalogOp::Reshard(op) => {
            let facts = PlacingFacts { nodes: arrival.nodes, placer: arrival.placer };
            reshard::run(&mut meta, &name, op, facts, arrival.wall_ms).await
        }
    };
    let answer = match result.map_err(|problem| of_change(&op, problem))? {
        answer @ (CatalogAnswer::Shown(_)
        | CatalogAnswer::Listed(_)
        | CatalogAnswer::Fact(_)
        | CatalogAnswer::Reshard(_)
        | CatalogAnswer::Started(_)
        | CatalogAnswer::Reported(_)
        | CatalogAnswer::Cancelled(_)
        | CatalogAnswer::Frozen(_)) => answer,
        answer => catch_up(&mut meta.task, &name, answer).await?,
    };
    let receipt = meta.receipt.expect("every answer rests on a step");
    Ok(Reply { body: ReplyBody::Catalog(answer), receipt })
}

/// The cluster's size, as this node knows it now.
async fn cluster_size(meta: &mut MetaLink) -> u32 {
    meta.task.read(|local| local.directory.topology().size()).await
}

async fn create(
    meta: &mut MetaLink,
    name: &str,
    wanted: &Contract,
    mut arrival: ArrivalFacts,
) -> Result<CatalogAnswer, Problem> {
    let nodes = cluster_size(meta).await;
    arrival.creation.revisions_from =
        first_revisions::above_deleted(meta, arrival.creation.revisions_from).await?;
    let contract = wanted.resolved(nodes);
    // Both writes require that the record is absent, so only one of several concurrent creations succeeds.
    let created = if contract.is_placed() {
        let facts = PlacingFacts { nodes: arrival.nodes, placer: arrival.placer };
        facts.create(meta, name, contract, arrival.creation).await?
    } else {
        let fixed_replicas = wanted.replicas.filter(|_| wanted.replication == Replication::Leaderless);
        let outcome =
            meta.apply(records::create(name, &contract, fixed_replicas.is_some(), arrival.creation)).await;
        match outcome {
            Ok(Outcome::Put { create_revision, version, .. }) => {
                let group = GroupId::of_keyspace(create_revision);
                Some(KeyspaceInfo { name: name.to_owned(), group, version, contract, fixed_replicas })
            }
            Ok(Outcome::Conflict { .. }) => None,
            Ok(_) => return Err(unexpected()),
            // The workers that would free the disk create their keyspace at each start.
            Err(problem) if problem.code == ErrorCode::NoSpace => {
                meta.keyspace(name).await?.ok_or(problem)?;
                None
            }
            Err(problem) => return Err(problem),
        }
    };
    if let Some(keyspace) = created {
        return Ok(CatalogAnswer::Created { keyspace, created: true });
    }
    // The name was taken, perhaps by an earlier try of the same client. Somebody may have deleted that keyspace since.
    let (existing, row) = meta.keyspace(name).await?.ok_or_else(|| changed_meanwhile(name, 0))?;
    let nodes = cluster_size(meta).await;
    if existing.contract != contract.with_placement_of(&existing.contract, nodes) {
        return Err(other_contract(&existing, &contract, row.mod_revision));
    }
    Ok(CatalogAnswer::Created { keyspace: existing, created: false })
}

/// Reads the keyspace that a change is about. Its contract must have `version`, if that is given.
async fn find(meta: &mut MetaLink, name: &str, version: Option<u64>) -> Result<(KeyspaceInfo, Row), Problem> {
    let (found, row) = meta.keyspace(name).await?.ok_or_else(|| problems::keyspace_not_found(name))?;
    if version.is_some_and(|version| version != found.version) {
        return Err(other_version(&found, row.mod_revision));
    }
    Ok((found, row))
}

async fn alter(
    meta: &mut MetaLink,
    name: &str,
    to: &ContractChange,
    version: Option<u64>,
) -> Result<CatalogAnswer, Problem> {
    let (found, row) = find(meta, name, version).await?;
    let nodes = cluster_size(meta).await;
    let wanted = match to {
        ContractChange::But(changes) => changes.apply(found.contract),
        ContractChange::Whole(contract) => contract.with_placement_of(&found.contract, nodes),
    };
    let contract = wanted.resolved(nodes);
    if let Some((field, reason)) = found.contract.refuses_change(&contract) {
        return Err(fixed(&found, field, reason));
    }
    if let Some(problem) = refuse_contract(name, &wanted, nodes) {
        return Err(problem);
    }
    let changes = found.contract.differences(&contract);
    let mut keyspace = KeyspaceInfo { contract, ..found };
    if !changes.is_empty() {
        // The write compares the record's revision, so the checks above hold for the contract that it replaces.
        keyspace.version = match meta.apply(records::alter(&keyspace, &row)).await? {
            Outcome::Put { version, .. } => version,
            Outcome::Conflict { current, .. } => return Err(changed_meanwhile(name, current)),
            _ => return Err(unexpected()),
        };
    }
    Ok(CatalogAnswer::Altered { keyspace, changes })
}

async fn delete(
    meta: &mut MetaLink,
    name: &str,
    version: Option<u64>,
    arrival: &ArrivalFacts,
) -> Result<CatalogAnswer, Problem> {
    let (mut found, mut row) = find(meta, name, version).await?;
    let own = name.to_owned();
    if meta.task.read(move |local| local.directory.successor_of(&own).is_some()).await {
        return Err(being_resharded(name));
    }
    // The fact precedes the cluster's first deletion, so no crash lets a later keyspace repeat this one's revisions.
    if let Some(note) = meta.task.read(first_revisions::note_deletion).await {
        // A conflict means that another deletion has recorded the fact.
        let ReplyBody::Outcome(Outcome::Put { .. } | Outcome::Conflict { .. }) = meta.call(note).await?
        else {
            return Err(unexpected());
        };
        (found, row) = find(meta, name, version).await?;
    }
    let first_term = records::creation(&row.value).lineage.map_or(0, |lineage| lineage.first_term);
    deleted_terms::note(meta, &found, arrival.leader_term.max(first_term)).await?;
    first_revisions::note_revisions(meta, &found, &row, arrival.creation.revisions_from).await?;
    // Both commands compare the record's revision, so they never delete a later keyspace of this name.
    let command = match found.contract.is_placed() {
        true => placements::delete(&found, row.mod_revision),
        false => records::delete(name, row.mod_revision),
    };
    match meta.apply(command).await? {
        Outcome::Txn(TxnOutcome::Done { succeeded: false, revision: current, .. })
        | Outcome::Conflict { current, .. } => Err(changed_meanwhile(name, current)),
        Outcome::Deleted { .. } | Outcome::Txn(TxnOutcome::Done { .. }) => Ok(CatalogAnswer::Deleted(found)),
        _ => Err(meta_mismatch()),
    }
}

async fn show(meta: &mut MetaLink, name: &str) -> Result<CatalogAnswer, Problem> {
    let mut found = meta.keyspace(name).await?;
    // Only a majority can tell that a keyspace does not exist.
    if found.is_none() && meta.read.take().is_some() {
        found = meta.keyspace(name).await?;
    }
    let (keyspace, _) = found.ok_or_else(|| problems::keyspace_not_found(name))?;
    Ok(CatalogAnswer::Shown(keyspace))
}

async fn list(meta: &mut MetaLink) -> Result<CatalogAnswer, Problem> {
    let all = Query::Range {
        range: records::all_keyspaces(),
        limit: RANGE_ITEMS_MAX,
        keys_only: false,
        descending: false,
    };
    let (items, _) = meta.call(Op::Query(all)).await?.into_range()?;
    let infos = meta.task.read(move |local| records::infos(&items, local.directory.topology())).await;
    infos.map(CatalogAnswer::Listed).map_err(not_understood)
}

/// Finalizes or holds an upgrade by a compare-and-set. Returns the revision of its row.
async fn upgrade(meta: &mut MetaLink, op: UpgradeOp) -> Result<u64, Problem> {
    let row = meta.get(cluster_version::key_of(op)).await?;
    let newest = meta.task.read(|local| local.config.newest_version).await;
    let Some(command) = cluster_version::change_of(op, row.as_ref(), newest).map_err(not_understood)? else {
        return Ok(row.map_or(0, |row| row.mod_revision));
    };
    match meta.apply(command).await? {
        Outcome::Put { revision, .. } => Ok(revision),
        Outcome::Conflict { current, .. } => Err(upgraded_meanwhile(current)),
        _ => Err(unexpected()),
    }
}

/// Holds back the answer to a committed change until this node follows the change, or until the deadline.
async fn catch_up(task: &mut Task, name: &str, answer: CatalogAnswer) -> Result<CatalogAnswer, Problem> {
    let answer = Arc::new(answer);
    let state = loop {
        // Earlier in a poll, the store may have a new keyspace that the directory lacks, which would look deleted.
        task.end_of_poll().await;
        let answer = answer.clone();
        let state = task.read(move |local| follows(local, &answer)).await;
        if state != CatchUpState::NotYet || task.left_ms() == 0 {
            break state;
        }
    };
    match (state, Arc::unwrap_or_clone(answer)) {
        (CatchUpState::Yes, answer)
        | (CatchUpState::NotYet, answer @ (CatalogAnswer::Topology(_) | CatalogAnswer::Placer(_))) => {
            Ok(answer)
        }
        (CatchUpState::Deleted, _) => Err(problems::keyspace_deleted(name, Applied::Applied)),
        (CatchUpState::NotYet, CatalogAnswer::Created { .. }) => Err(problems::not_started(name)),
        (CatchUpState::NotYet, _) => Err(problems::not_followed(name)),
    }
}

fn follows(local: &LocalState<'_>, answer: &CatalogAnswer) -> CatchUpState {
    let LocalState { directory, store, raft, .. } = *local;
    let (wanted, leaders) = match answer {
        CatalogAnswer::Created { keyspace, .. } => (keyspace, true),
        CatalogAnswer::Altered { keyspace, .. } => (keyspace, false),
        CatalogAnswer::Deleted(keyspace) if directory.is_deleted(store, keyspace.group) => {
            return CatchUpState::Yes;
        }
        CatalogAnswer::Upgraded(revision) if store.state(GroupId::META).revision >= *revision => {
            return CatchUpState::Yes;
        }
        CatalogAnswer::Topology(answer) if directory.topology().revision >= answer.topology.revision => {
            return CatchUpState::Yes;
        }
        CatalogAnswer::Placer(answer)
            if !answer.is_changed || directory.placed.revision >= answer.revision =>
        {
            return CatchUpState::Yes;
        }
        _ => return CatchUpState::NotYet,
    };
    // Other groups need no leader, or are on other nodes.
    let led = |group| raft.get(group).is_none_or(|group| group.raft().leader().is_some());
    match directory.get(&wanted.name) {
        Some(own) if own.group == wanted.group => {
            let followed = own.version >= wanted.version && (!leaders || own.groups().all(led));
            if followed { CatchUpState::Yes } else { CatchUpState::NotYet }
        }
        _ if directory.is_deleted(store, wanted.group) => CatchUpState::Deleted,
        _ => CatchUpState::NotYet,
    }
}

/// Rewords an error of the meta group for the client's operation.
fn of_change(op: &CatalogOp, problem: Problem) -> Problem {
    let next_step = match op {
        _ if problem.applied != Applied::Unknown => return problem,
        CatalogOp::Create(_) => "create it again with the same contract: this is safe, and shows the result",
        CatalogOp::Alter { .. } => {
            "show the keyspace: its version and contract show whether the change was applied"
        }
        CatalogOp::Delete { .. } => {
            "show the keyspace: if it still has the same group number, it was not deleted"
        }
        CatalogOp::Fact(_) => "read the record again: its revision shows whether the change was applied",
        CatalogOp::Upgrade(_) => "check the result with quorate upgrade status",
        CatalogOp::Topology(_) | CatalogOp::Placer(_) | CatalogOp::Reshard(_) => {
            "repeat the command: this is safe, and shows the result"
        }
        CatalogOp::Show | CatalogOp::List => return problem,
    };
    Problem { next_step: next_step.into(), ..problem }
}
