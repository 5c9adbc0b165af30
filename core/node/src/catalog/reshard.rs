//! The phases in which a Raft keyspace gets other shards (`docs/internals/reshard.md`).
//!
//! Guarantee G-RESHARD: a write is either refused, or is in the shards that serve the keyspace afterwards.
//!
//! The new shards are a hidden keyspace, the *successor*, whose record in the meta group decides the reshard.
//! The switch and the cancellation both remove that record by a compare-and-set, so only one of them succeeds. A client
//! copies the data between the freeze and the switch.

use keyspace::{
    Outcome, Query, QueryAnswer, Txn, TxnOp,
    remembered::Summary,
    restore::{FreezeStep, REVISIONS_SKIPPED},
};
use storage::{GroupState, ReadRows, Row};
use types::{
    Applied, Contract, ErrorCode, Feature, GroupId, Problem, Replica, SessionToken,
    contract::{Ack, OnPartition, Read, Replication, check_name},
    shard::successor_name,
    versions,
};

use super::{
    meta_link::MetaLink,
    pins,
    placing::{Draft, PlacingFacts},
    records::{self, Creation},
    renewals,
    standby::StandbyCuts,
    standby_copy,
    view::MetaView,
};
use crate::{
    api::{
        Op, Options, Reply, ReplyBody, Request,
        catalog::{CatalogAnswer, KeyspaceInfo, ReshardFacts, ReshardOp, ShardSize, SuccessorContract},
    },
    directory::{Lineage, TERMS_SKIPPED},
    placer,
    tasks::{LocalState, Task},
};

/// Time for Kafka's open transactions to end before the freeze, in milliseconds. The copy aborts the others.
const TRANSACTIONS_WAIT_MS: u64 = 10_000;
/// Interval at which a phase repeats its question, in milliseconds.
const ASK_EVERY_MS: u64 = 50;

/// Carries out one phase.
pub(super) async fn run(
    meta: &mut MetaLink,
    name: &str,
    op: ReshardOp,
    facts: PlacingFacts,
) -> Result<CatalogAnswer, Problem> {
    check_name(name)?;
    versions::require("a reshard", Feature::Reshard.since(), facts.version)?;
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
            ReshardOp::Renew { number } => {
                let Reshard { old, successor, record, .. } = Reshard::find(&draft.view, name, number)?;
                draft.unchanged.push((records::keyspace_key(&successor.name), record.mod_revision));
                draft.writes.push(TxnOp::put(renewals::key(&successor.name), Vec::new()));
                CatalogAnswer::Shown(old)
            }
            ReshardOp::Freeze { number } => {
                let reshard = Reshard::find(&draft.view, name, number)?;
                reshard.await_transactions(&mut meta.task).await?;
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
        let Some(view) = draft.commit(meta, facts.version).await? else { continue };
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
        (
            shard,
            ShardSize {
                revision,
                keys,
                bytes: bytes + store.segment_bytes(group).unwrap_or(0),
                idempotency_keys,
            },
        )
    });
    ReshardFacts {
        successor: successor.map(|(info, record)| (info, gets_backup(&record))),
        shards: shards.collect(),
        idempotency_keys_max: limits.caps_idempotency_keys.then_some(limits.idempotency_keys_max),
        standby_obstacle,
    }
}

/// Drafts the removal of a successor's record, and of the placements of the shards that begin with the group `ended`.
fn remove(draft: &mut Draft, successor: &KeyspaceInfo, record: &Row, ended: GroupId) {
    draft.unchanged.push((records::keyspace_key(&successor.name), record.mod_revision));
    draft.writes.extend(renewals::removal(&successor.name, ended));
}

/// Drafts an empty successor. It replaces an earlier successor in one step, so frozen shards stay frozen, and the
/// requests of the earlier copy find no shards.
async fn begin(
    task: &mut Task,
    draft: &mut Draft,
    name: &str,
    wanted: SuccessorContract,
    facts: &PlacingFacts,
) -> Result<KeyspaceInfo, Problem> {
    let (old, record) = draft.view.keyspace(name)?;
    let is_restore = matches!(wanted, SuccessorContract::Restored(_));
    if draft.view.successor_of(name).is_some_and(|(_, earlier)| gets_backup(&earlier) != is_restore) {
        return Err(already_running(name));
    }
    let contract = contract_after(&old, wanted)?.resolved(draft.view.topology.size());
    let mut members = if contract.is_placed() {
        facts.admit(&contract, &draft.view)?;
        placer::first_members(&draft.view.placer_input(&facts.placer), &contract)
    } else {
        contract.admit(draft.view.topology.size(), facts.version)?;
        Vec::new()
    };
    // The answers also show that every shard can be frozen.
    let probes =
        call_shards(task, &old, &SessionToken::default(), |_| Op::Query(Query::Txn(Txn::default()))).await?;
    let highest = |of: fn(&Reply) -> u64| probes.iter().map(of).max().unwrap_or(0);
    let (before, group) = (records::creation(&record.value), old.group);
    let (origin, revisions_from) = match wanted {
        SuccessorContract::Moved(_) => {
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
        SuccessorContract::Moved(to) => {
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
    // The new shards inherit the old shards' dependencies on other keyspaces.
    let mut session = SessionToken::default();
    reshard
        .call(task, FreezeStep::Freeze, &session)
        .await?
        .iter()
        .for_each(|it| session.join(&it.receipt.session));
    session.retain(|group| group.create_revision() != keyspace.group.create_revision());
    let opened = reshard.call(task, FreezeStep::Open, &session).await?;
    let Reshard { successor, record: hidden, lineage, .. } = reshard;
    let first = records::creation(&hidden.value).revisions_from;
    if !opened
        .iter()
        .all(|reply| is_complete(reply) && (lineage.origin.is_none() || revision_of(reply) > first))
    {
        let message = format!("the new shards of keyspace {name} lack a complete copy");
        return Err(Problem::not_applied(
            ErrorCode::Conflict,
            message,
            "finish the copy, or cancel the reshard",
        ));
    }
    let topology = &draft.view.topology;
    let gets_copy = |disk: Replica| successor.contract.is_placed() || topology.keeps_unplaced(disk.node);
    if awaits_standby && topology.standby_side().any(gets_copy) {
        await_standby(task, name, successor.group).await?;
    }
    draft.put(records::keyspace_key(name), record.mod_revision, records::switched(&successor, &hidden));
    remove(draft, &successor, &hidden, keyspace.group);
    pins::move_leaders(draft, &keyspace, &successor);
    let changes = keyspace.contract.differences(&successor.contract);
    let keyspace = KeyspaceInfo { name: keyspace.name, version: keyspace.version + 1, ..successor };
    Ok(CatalogAnswer::Altered { keyspace, changes })
}

/// Waits for a cut of the new shards, since the switch erases the old shards on the standby side too. Only shards with a
/// complete copy get a cut.
async fn await_standby(task: &mut Task, name: &str, successor: GroupId) -> Result<(), Problem> {
    let has_cut = move |local: &LocalState<'_>| {
        let mut cuts = StandbyCuts::default();
        cuts.follow(local.store).is_ok() && cuts.keyspaces.contains_key(&successor)
    };
    // The rest of the time is for the switch itself.
    let until_ms = task.now_ms() + task.left_ms() / 4 * 3;
    while !task.read(has_cut).await {
        if task.read(move |local| local.directory.of_group(successor).is_none()).await {
            return Err(is_over(name));
        }
        if task.now_ms() >= until_ms {
            return Err(Problem::not_applied(
                ErrorCode::Unavailable,
                format!("the standby side has not stored the new shards of keyspace {name} yet"),
                "wait for its nodes, which `quorate status` shows, or run the command with --without-standby",
            ));
        }
        task.pause(ASK_EVERY_MS).await;
    }
    Ok(())
}

/// A reshard that has begun, and can still succeed.
struct Reshard {
    old: KeyspaceInfo,
    successor: KeyspaceInfo,
    /// The successor's record.
    record: Row,
    lineage: Lineage,
}

impl Reshard {
    fn find(view: &MetaView, name: &str, number: u64) -> Result<Reshard, Problem> {
        let (old, replaced) = view.keyspace(name)?;
        let (successor, record) = view.keyspace(&successor_name(name, number)).map_err(|_| is_over(name))?;
        let lineage = records::creation(&record.value).lineage;
        let lineage =
            lineage.filter(|it| it.replaced_revision == replaced.mod_revision).ok_or_else(|| {
                let message = format!("the contract of keyspace {name} has changed since the reshard began");
                Problem::not_applied(ErrorCode::Conflict, message, "run the command again")
            })?;
        Ok(Reshard { old, successor, record, lineage })
    }

    /// Waits for the end of Kafka's open transactions. The leader of shard 0 refuses new transactions meanwhile.
    async fn await_transactions(&self, task: &mut Task) -> Result<(), Problem> {
        let (until_ms, mut after) = (task.now_ms() + TRANSACTIONS_WAIT_MS.min(task.left_ms() / 2), None);
        while self.lineage.origin.is_some() && task.now_ms() < until_ms {
            let query = Op::Query(Query::Stream(stream::Query::Transactions { after: after.clone() }));
            // A shard that is frozen already refuses the query.
            let Ok(Reply { body: ReplyBody::Answer(QueryAnswer::Stream { result, .. }), .. }) =
                task.call(request(&self.old, query, &SessionToken::default())).await
            else {
                break;
            };
            let stream::Answer::Transactions { transactions, more } = result? else { break };
            if transactions.iter().any(|it| matches!(it.state, stream::TransactionState::Open { .. })) {
                task.pause(ASK_EVERY_MS).await;
            } else if more {
                after = transactions.last().map(|last| last.id.clone());
            } else {
                break;
            }
        }
        Ok(())
    }

    /// Freezes all old shards. Returns an answer of each from after the last change of its data.
    async fn freeze(&self, task: &mut Task) -> Result<Vec<Reply>, Problem> {
        // A frozen shard decides nothing. It forgets a decision only when all shards have applied their parts.
        let session = SessionToken::default();
        while !self.call(task, FreezeStep::Freeze, &session).await?.iter().all(is_complete) {
            task.pause(ASK_EVERY_MS).await;
        }
        // A shard may have answered before it applied its part of another shard's decision.
        self.call(task, FreezeStep::Freeze, &session).await
    }

    async fn call(
        &self,
        task: &mut Task,
        step: FreezeStep,
        session: &SessionToken,
    ) -> Result<Vec<Reply>, Problem> {
        let keyspace = if step == FreezeStep::Open { &self.successor } else { &self.old };
        let op = |shard| Op::Command(step.at(shard, self.successor.group.create_revision()));
        let replies = call_shards(task, keyspace, session, op).await?;
        let is_late =
            |reply: &Reply| matches!(reply.body, ReplyBody::Outcome(Outcome::Conflict { current: 0, .. }));
        if step == FreezeStep::Freeze && replies.iter().any(is_late) {
            return Err(is_over(&self.old.name));
        }
        Ok(replies)
    }
}

/// Sends an operation to every shard of a keyspace.
async fn call_shards(
    task: &mut Task,
    keyspace: &KeyspaceInfo,
    session: &SessionToken,
    op: impl Fn(u32) -> Op,
) -> Result<Vec<Reply>, Problem> {
    let (name, first) = (keyspace.name.clone(), keyspace.group);
    if !task.read(move |local| local.directory.get(&name).is_some_and(|own| own.group == first)).await {
        let message = format!("this node does not follow the last change of keyspace {} yet", keyspace.name);
        return Err(Problem::not_applied(ErrorCode::Unavailable, message, "retry, or use another node"));
    }
    let requests = (0..keyspace.contract.shards)
        .map(|shard| (first.shard(shard), request(keyspace, op(shard), session)));
    let requests = requests.collect();
    task.call_all(requests).await
}

fn request(keyspace: &KeyspaceInfo, op: Op, session: &SessionToken) -> Request {
    let (read, ack) = (Some(Read::Strong), Some(Ack::Quorum));
    Request {
        keyspace: keyspace.name.clone(),
        op,
        options: Options { read, ack, session: session.clone(), ..Options::default() },
    }
}

fn revision_of(reply: &Reply) -> u64 {
    reply.receipt.revision.unwrap_or(0)
}

fn is_complete(reply: &Reply) -> bool {
    matches!(reply.body, ReplyBody::Outcome(Outcome::Restored { .. }))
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

fn is_over(name: &str) -> Problem {
    let message =
        format!("this reshard of keyspace {name} was cancelled, or another command has taken it over");
    Problem::not_applied(ErrorCode::Conflict, message, "`quorate status` shows whether a reshard is running")
}
