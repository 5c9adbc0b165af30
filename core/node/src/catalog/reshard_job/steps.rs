//! The steps that carry out the [leader's](super::driver) decisions. Each may be repeated, also by a deposed leader.

use keyspace::{Keys, TxnOp};
use types::{Contract, ErrorCode, NodeId, Now, Problem};

use super::{draft_abandonment, draft_job, encode, key, pace, put_if_unchanged};
use crate::{
    api::reshard::{ReshardJob, ReshardStage},
    catalog::{
        meta_link::MetaLink,
        placing::{Draft, PlacingFacts},
        records::{self, Creation},
        reshard::{begin, draft_switch, has_standby_copy},
        reshard_steps::{Reshard, await_standby},
        standby_copy,
    },
    directory::Lineage,
    placer::PlacerFacts,
    tasks::Task,
};

/// A change of a job, or the work that leads to one.
#[derive(Debug)]
pub(crate) enum Step {
    /// Creates the attempt's successor, and orders the first pass.
    Begin,
    /// Writes the next order.
    Write(Box<ReshardJob>),
    /// Waits until the standby side has the passes so far, announces the pause, and waits for Kafka's transactions.
    Prepare,
    /// Freezes the old shards, and orders the last pass.
    Freeze,
    /// Opens the new shards, and gives them the keyspace's name.
    Switch,
    /// Removes the successor, and writes the job that follows the attempt.
    Abandon(Box<ReshardJob>),
    /// Removes the outcome of a keyspace that is gone.
    Forget,
}

impl Step {
    /// The step's time limit. It spans an election, or the waits of the preparation.
    pub fn time_limit_ms(&self) -> u64 {
        if matches!(self, Step::Prepare) { 30_000 } else { 4_000 }
    }
}

/// The reason why a step has not changed its job.
#[derive(Debug)]
pub(crate) enum Setback {
    Failure(Problem),
    /// The standby side cannot store the new shards, for this reason.
    StandbyObstacle(String),
    /// The standby side has not stored them yet.
    StandbyLag,
}

impl From<Problem> for Setback {
    fn from(problem: Problem) -> Setback {
        Setback::Failure(problem)
    }
}

/// The leader's knowledge when a step begins.
#[derive(Debug)]
pub(crate) struct StepFacts {
    pub now: Now,
    pub placer: PlacerFacts,
    /// The leader of each old shard; `None` unless all are known and can be reached.
    pub leaders: Option<Vec<NodeId>>,
}

/// Runs a step. It succeeds without an effect if another write has come first.
pub(crate) async fn run(task: Task, job: ReshardJob, step: Step, facts: StepFacts) -> Result<(), Setback> {
    let meta = &mut MetaLink { task, read: None, receipt: None };
    let mut draft = match step {
        Step::Write(next) => return write(meta, &next).await,
        _ => Draft::read(meta).await?,
    };
    match &step {
        Step::Write(_) => {}
        Step::Begin => {
            check_standby(&draft, &job, &facts)?;
            draft_attempt(&mut meta.task, &mut draft, job, facts).await?;
        }
        Step::Prepare => return prepare(meta, draft, job, &facts).await,
        Step::Freeze => {
            let reshard = Reshard::find(&draft.view, &job.keyspace, job.number)?;
            check_standby(&draft, &job, &facts)?;
            let frozen = reshard.freeze(&mut meta.task).await?;
            return write(meta, &pace::with_round(ReshardJob { frozen, ..job }, ReshardStage::LastPass))
                .await;
        }
        Step::Switch => switch(&mut meta.task, &mut draft, job, &facts).await?,
        Step::Abandon(next) => draft_abandonment(&mut draft, next),
        Step::Forget => {
            draft.unchanged.push((key(&job.keyspace), job.revision));
            draft.writes.push(TxnOp::delete(Keys::One(key(&job.keyspace))));
        }
    }
    draft.commit(meta).await?;
    Ok(())
}

async fn write(meta: &mut MetaLink, job: &ReshardJob) -> Result<(), Setback> {
    meta.apply(put_if_unchanged(&job.keyspace, job.revision, TxnOp::put(key(&job.keyspace), encode(job))))
        .await?;
    Ok(())
}

async fn draft_attempt(
    task: &mut Task,
    draft: &mut Draft,
    job: ReshardJob,
    facts: StepFacts,
) -> Result<(), Problem> {
    let (name, to) = (job.keyspace.clone(), job.settings.sharding());
    let senders = facts.leaders.ok_or_else(|| {
        let message = format!("a shard of keyspace {name} has no leader");
        Problem::not_applied(ErrorCode::Unavailable, message, "`quorate status` shows the shard")
    })?;
    let contract = Contract { shards: to.shards, hash: to.hash, ..draft.view.keyspace(&name)?.0.contract };
    let placing = PlacingFacts { nodes: Default::default(), placer: facts.placer };
    begin(task, draft, &name, (contract, true), &placing).await?;
    draft.unchanged.push((records::keyspace_key(&name), job.record_revision));
    let job = ReshardJob { number: draft.view.revision, senders, ..job };
    draft_job(draft, &pace::with_round(job, ReshardStage::Copying));
    Ok(())
}

/// Fails if the switch would now wait in vain for the standby side.
fn check_standby(draft: &Draft, job: &ReshardJob, facts: &StepFacts) -> Result<(), Setback> {
    match standby_copy::obstacle(&draft.view, &job.keyspace, &facts.placer) {
        Some(obstacle) if !job.settings.without_standby => Err(Setback::StandbyObstacle(obstacle)),
        _ => Ok(()),
    }
}

/// A wait for the standby side ends with `UNAVAILABLE` when its time is up.
fn of_standby_wait(problem: Problem) -> Setback {
    if problem.code == ErrorCode::Unavailable { Setback::StandbyLag } else { Setback::Failure(problem) }
}

async fn prepare(
    meta: &mut MetaLink,
    mut draft: Draft,
    job: ReshardJob,
    facts: &StepFacts,
) -> Result<(), Setback> {
    let reshard = Reshard::find(&draft.view, &job.keyspace, job.number)?;
    if reshard.lineage.is_copying {
        check_standby(&draft, &job, facts)?;
        if !job.settings.without_standby && has_standby_copy(&draft, &reshard) {
            reshard.await_passes_on_standby(&mut meta.task).await.map_err(of_standby_wait)?;
        }
        // From this record on, the shards begin no Kafka transaction, and the gateways expect the pause.
        let Reshard { successor, record, lineage, .. } = &reshard;
        let lineage = Some(Lineage { is_copying: false, ..*lineage });
        let (creation, members) = (records::creation(&record.value), records::first_members(&record.value));
        let value =
            records::encode_record(&successor.contract, false, Creation { lineage, ..creation }, &members);
        draft.put(records::keyspace_key(&successor.name), record.mod_revision, value);
        if draft.commit(meta).await?.is_none() {
            return Ok(());
        }
    }
    reshard.await_transactions(&mut meta.task).await?;
    write(meta, &pace::with_round(job, ReshardStage::Settling)).await
}

async fn switch(
    task: &mut Task,
    draft: &mut Draft,
    job: ReshardJob,
    facts: &StepFacts,
) -> Result<(), Setback> {
    let reshard = Reshard::find(&draft.view, &job.keyspace, job.number)?;
    // A recovery can lose the freeze, and keep new shards that are open already. It also moves the old revisions.
    let revisions = reshard.open(task).await?;
    if !revisions.iter().eq(job.frozen.iter().map(|(_, revision)| revision)) {
        let message = format!("the old shards of keyspace {} have changed since their freeze", job.keyspace);
        return Err(Problem::not_applied(ErrorCode::Conflict, message, "begin the reshard again").into());
    }
    check_standby(draft, &job, facts)?;
    if !job.settings.without_standby && has_standby_copy(draft, &reshard) {
        await_standby(task, &job.keyspace, reshard.successor.group).await.map_err(of_standby_wait)?;
    }
    let (group, ended_ms) =
        (reshard.successor.group, facts.now.wall_ms + (task.now_ms() - facts.now.mono_ms));
    draft_switch(draft, reshard);
    let mut done = ReshardJob {
        stage: ReshardStage::Done,
        group,
        switches: job.switches + 1,
        ended_ms: Some(ended_ms),
        ..job
    };
    done.changes.extend(pace::dropped(&done));
    draft_job(draft, &done);
    Ok(())
}
