//! The cluster runs a [reshard](super::reshard) as a job, whose whole state is in facts of the meta group.
//!
//! The group's leader writes the job's row, which orders the next round. Each [sender](crate::sender_duty) follows that
//! row in its own replica, and answers in a row of its own. Every write compares the revision of the job's row.
//!
//! Guarantee G-RESHARD: a new leader continues where the last one has stopped, and a deposed leader or a late sender
//! changes nothing.

pub(crate) mod driver;
mod pace;
pub(crate) mod steps;

use std::collections::BTreeMap;

use keyspace::{Command, Compare, KeyRange, Keys, Relation, Target, Txn, TxnOp, prefix_range};
use serde::de::DeserializeOwned;
use storage::{ReadRows, Row, StoreError};
use types::{ErrorCode, Feature, GroupId, NodeId, Problem, versions};

use super::{
    facts::{self, Fact},
    meta_link::MetaLink,
    placing::Draft,
    records,
    reshard::{already_running, check_movable, gets_backup, remove},
};
use crate::api::{
    Op, Request,
    catalog::{CatalogOp, ReshardOp},
    reshard::{Pace, ReshardJob, ReshardSettings, ReshardStage, SenderReport},
};

/// Beginning of the names of the jobs' facts. The keyspace follows.
const JOBS: &str = "reshard/job/";

pub(super) fn key(name: &str) -> Vec<u8> {
    facts::key(&format!("{JOBS}{name}"))
}

/// Beginning of the keys of a keyspace's reports. The node follows.
fn reports_prefix(name: &str) -> Vec<u8> {
    facts::key(&format!("reshard/sender/{name}/"))
}

fn decode(value: &[u8], revision: u64) -> Option<ReshardJob> {
    Some(ReshardJob { revision, ..serde_json::from_slice(value).ok()? })
}

/// The jobs among a node's facts, in the order of their keyspaces.
pub fn among(facts: &BTreeMap<String, Fact>) -> Vec<ReshardJob> {
    let own = facts.range(JOBS.to_owned()..).take_while(|(name, _)| name.starts_with(JOBS));
    own.filter_map(|(_, fact)| decode(&fact.value, fact.revision)).collect()
}

/// The request that stores a node's report, unless the job has changed. The answer is `CatalogAnswer::Reported`.
pub fn report_request(job: &ReshardJob, node: NodeId, report: SenderReport) -> Request {
    let op = ReshardOp::Report { revision: job.revision, node, report: Box::new(report) };
    Request::new(job.keyspace.as_str(), Op::Catalog(CatalogOp::Reshard(op)))
}

/// The values with this prefix in a replica of the meta group, each with its revision.
fn scan<T: DeserializeOwned>(rows: &dyn ReadRows, prefix: &[u8]) -> Result<Vec<(T, u64)>, StoreError> {
    let (KeyRange { start, end }, mut found) = (prefix_range(prefix), Vec::new());
    rows.scan(GroupId::META, &start, end.as_deref(), &mut |_, row| {
        found.extend(serde_json::from_slice(&row.value).ok().map(|value: T| (value, row.mod_revision)));
        true
    })?;
    Ok(found)
}

/// All jobs in a replica of the meta group.
pub(crate) fn all(rows: &dyn ReadRows) -> Result<Vec<ReshardJob>, StoreError> {
    let found = scan::<ReshardJob>(rows, &key(""))?.into_iter();
    Ok(found.map(|(job, revision)| ReshardJob { revision, ..job }).collect())
}

/// The job that runs with the successor of this number, in such a replica.
pub(crate) fn owner_of(
    rows: &dyn ReadRows,
    name: &str,
    number: u64,
) -> Result<Option<ReshardJob>, StoreError> {
    let job = rows.get(GroupId::META, &key(name))?.and_then(|row| decode(&row.value, row.mod_revision));
    Ok(job.filter(|job| job.number == number && job.stage.is_running()))
}

/// The reports on a job's current round, in such a replica.
pub(crate) fn reports(rows: &dyn ReadRows, job: &ReshardJob) -> Result<Vec<SenderReport>, StoreError> {
    let found = scan::<SenderReport>(rows, &reports_prefix(&job.keyspace))?.into_iter().map(|(it, _)| it);
    Ok(found.filter(|report| (report.number, report.round) == (job.number, job.round)).collect())
}

/// Reads a keyspace's job. The revision is that of its row, or 0.
pub(super) async fn read(meta: &mut MetaLink, name: &str) -> Result<(Option<ReshardJob>, u64), Problem> {
    let row = meta.get(key(name)).await?;
    Ok(row.map_or((None, 0), |Row { value, mod_revision, .. }| (decode(&value, mod_revision), mod_revision)))
}

fn encode(value: &impl serde::Serialize) -> Vec<u8> {
    serde_json::to_vec(value).expect("jobs and reports are plain data")
}

/// The transaction that writes one row while a job's row has this revision. No node has to read the catalog again.
fn put_if_unchanged(name: &str, revision: u64, put: TxnOp) -> Command {
    let (keys, target) = (Keys::One(key(name)), Target::ModRevision(revision));
    let compares = vec![Compare { keys, target, relation: Relation::Equal }];
    Command::Txn(Txn { compares, then: vec![put], otherwise: Vec::new() })
}

/// The write of a report.
pub(super) fn put_report(name: &str, revision: u64, node: NodeId, report: &SenderReport) -> Command {
    let key = [reports_prefix(name), node.to_string().into_bytes()].concat();
    put_if_unchanged(name, revision, TxnOp::put(key, encode(report)))
}

/// Drafts the next state of a job that has no senders afterwards, or new ones.
fn draft_job(draft: &mut Draft, job: &ReshardJob) {
    draft.put(key(&job.keyspace), job.revision, encode(job));
    draft.writes.push(TxnOp::delete(Keys::Range(prefix_range(&reports_prefix(&job.keyspace)))));
}

/// Like [`draft_job`], and removes the attempt's successor. The old shards then open by themselves.
pub(super) fn draft_abandonment(draft: &mut Draft, job: &ReshardJob) {
    let successor = draft.view.successor_of(&job.keyspace);
    if let Some((successor, record)) = successor.filter(|(_, record)| !gets_backup(record)) {
        remove(draft, &successor, &record, successor.group);
    }
    draft_job(draft, job);
}

/// Records a new job, which the leader then finds. Returns the running job instead if it has the same new shards.
pub(super) async fn start(
    meta: &mut MetaLink,
    name: &str,
    settings: &ReshardSettings,
    wall_ms: u64,
) -> Result<ReshardJob, Problem> {
    loop {
        let (last, revision) = read(meta, name).await?;
        let mut draft = Draft::read(meta).await?;
        let (old, record) = draft.view.keyspace(name)?;
        check_movable(name, &old.contract)?;
        let version = meta.task.read(|local| local.cluster_version).await;
        versions::require("a reshard", Feature::ReshardJobs.since(), version)?;
        if let Some(running) = last.clone().filter(|job| job.stage.is_running()) {
            let is_same = running.settings.sharding() == settings.sharding();
            return if is_same { Ok(running) } else { Err(already_running(name)) };
        }
        if draft.view.successor_of(name).is_some_and(|(_, record)| gets_backup(&record)) {
            return Err(already_running(name));
        }
        if let Some(most_ms) = settings.pause_max_ms.filter(|most_ms| *most_ms < pace::PHASES_MS) {
            let message = pace::beyond_pause_max(name, "would last", most_ms).message;
            let next_step =
                format!("allow more than {} ms, which the phases of any pause may take", pace::PHASES_MS);
            return Err(Problem::not_applied(ErrorCode::InvalidArgument, message, next_step));
        }
        let job = ReshardJob {
            revision,
            id: draft.view.revision,
            keyspace: name.to_owned(),
            group: old.group,
            record_revision: record.mod_revision,
            switches: last.map_or(0, |job| job.switches),
            from_shards: old.contract.shards,
            settings: settings.clone(),
            stage: ReshardStage::Waiting,
            attempt: 1,
            number: 0,
            senders: Vec::new(),
            round: 0,
            turn: 0,
            passes: 0,
            pace: Pace::default(),
            frozen: Vec::new(),
            started_ms: wall_ms,
            paused_ms: None,
            ended_ms: None,
            keys: 0,
            counts: BTreeMap::new(),
            changes: Vec::new(),
            error: None,
        };
        // The draft compares the topology, which the beginning of a restore rewrites.
        draft_job(&mut draft, &job);
        draft.unchanged.push((records::keyspace_key(name), record.mod_revision));
        if let Some(view) = draft.commit(meta).await? {
            return Ok(ReshardJob { revision: view.revision, ..job });
        }
    }
}
