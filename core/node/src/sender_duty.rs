//! A node's part in one attempt of a reshard: the next pieces of work for its [senders](crate::senders), and its reports
//! to the [job](crate::catalog::reshard_job). The driver runs the pieces, since they block on the disk.

use std::collections::BTreeMap;

use keyspace::reshard::{
    DroppedData,
    passes::{PassKind, SenderProgress, SenderSetup},
};
use types::{NodeId, Problem};

use crate::{
    api::reshard::{DataKind, ReshardJob, ReshardStage, SenderReport, is_temporary},
    senders::{PassGoal, PassOrder, ShardContents},
};

/// Interval between the reports on an unfinished round, in milliseconds.
const REPORT_EVERY_MS: u64 = 1_000;
/// Interval between the passes of a shard that waits for other shards, in milliseconds. They keep its notes small.
const WAITING_PASS_EVERY_MS: u64 = 2_000;
/// The same while the pause is prepared. Each pass costs its node a view.
const PREPARING_PASS_EVERY_MS: u64 = 500;
/// Time for which the work on a shard may fail, in milliseconds.
const FAILING_MS_MAX: u64 = 60_000;
/// The same in the pause, where clients wait.
const PAUSED_FAILING_MS_MAX: u64 = 3_000;
/// Shortest and longest pause before failed work is repeated, in milliseconds.
const RETRY_AFTER_MS: (u64, u64) = (2, 200);

/// The state of one old shard. Times are monotonic.
#[derive(Debug, Default)]
struct ShardDuty {
    /// The last result in the current round.
    latest: Option<(SenderProgress, ShardContents)>,
    /// Whether the round's work is done.
    is_done: bool,
    /// Whether a pass runs that no round has ordered.
    has_waiting_pass: bool,
    /// The end of the last piece.
    worked_ms: u64,
    failing_since_ms: Option<u64>,
}

/// The work of one node for one successor.
#[derive(Debug)]
pub struct SenderDuty {
    node: NodeId,
    setup: SenderSetup,
    job: ReshardJob,
    shards: BTreeMap<u32, ShardDuty>,
    /// The beginning of the round, and its duration once all shards are done.
    begun_ms: u64,
    took_ms: Option<u64>,
    failure: Option<Problem>,
    /// The last stored report, and its time.
    reported: Option<(SenderReport, u64)>,
}

/// The round's work for a shard.
fn goal(job: &ReshardJob, shard: u32) -> PassGoal {
    match job.stage {
        ReshardStage::Comparing => PassGoal::Comparison,
        ReshardStage::LastPass => {
            PassGoal::Last(job.frozen.get(shard as usize).map_or(0, |(index, _)| *index))
        }
        ReshardStage::Closing => PassGoal::Close,
        _ => PassGoal::CatchUp,
    }
}

impl SenderDuty {
    /// The duty of a node in a job's attempt; `None` if it sends no shard. No other start of a node may use the same
    /// `id`. See [`SenderSetup`] for `batch_changes`.
    pub fn new(
        job: &ReshardJob,
        node: NodeId,
        (id, batch_changes): (u64, usize),
        now_ms: u64,
    ) -> Option<SenderDuty> {
        let own = (0..).zip(&job.senders).filter(|(_, sender)| **sender == node && job.stage.is_running());
        let shards = BTreeMap::from_iter(own.map(|(shard, _)| (shard, ShardDuty::default())));
        let [idempotency_keys, leases, streams] =
            [DataKind::IdempotencyKeys, DataKind::Leases, DataKind::Streams]
                .map(|kind| job.settings.drop.contains(&kind));
        let setup =
            SenderSetup { id, dropped: DroppedData { idempotency_keys, leases, streams }, batch_changes };
        (!shards.is_empty()).then(|| SenderDuty {
            node,
            setup,
            job: job.clone(),
            shards,
            begun_ms: now_ms,
            took_ms: None,
            failure: None,
            reported: None,
        })
    }

    /// The job, as it was last followed.
    pub fn job(&self) -> &ReshardJob {
        &self.job
    }

    /// Takes the job from the node's replica of the meta group. Returns false if the attempt is over.
    pub fn follow(&mut self, job: &ReshardJob, now_ms: u64) -> bool {
        if job.number != self.job.number || !job.stage.is_running() {
            return false;
        }
        if job.round != self.job.round {
            (self.begun_ms, self.took_ms) = (now_ms, None);
            self.shards.values_mut().for_each(|shard| (shard.latest, shard.is_done) = (None, false));
        }
        self.job.clone_from(job);
        true
    }

    /// The pieces of work that are due, and may run at the same time. Unless the job is urgent, the shards take turns.
    pub fn orders(&mut self, now_ms: u64) -> Vec<PassOrder> {
        let (job, has_turn) = (&self.job, self.job.has_turn(self.node));
        // Before its first pass, a shard has no notes to keep small.
        if !has_turn && job.stage == ReshardStage::Copying && job.passes == 1 {
            return Vec::new();
        }
        let waiting_ms = match job.stage {
            ReshardStage::Preparing => PREPARING_PASS_EVERY_MS,
            stage if stage.is_paused() => u64::MAX,
            _ => WAITING_PASS_EVERY_MS,
        };
        let mut due = Vec::from_iter(self.shards.iter_mut().filter(|(_, shard)| {
            let backoff_ms = shard.failing_since_ms.map_or(0, |since_ms| {
                ((shard.worked_ms - since_ms) / 4).clamp(RETRY_AFTER_MS.0, RETRY_AFTER_MS.1)
            });
            let waits = shard.is_done || !has_turn;
            let rest_ms = if waits && !shard.has_waiting_pass { waiting_ms } else { backoff_ms };
            self.failure.is_none() && now_ms.saturating_sub(shard.worked_ms) >= rest_ms
        }));
        due.sort_by_key(|(_, shard)| shard.worked_ms);
        due.truncate(if job.is_urgent() { usize::MAX } else { 1 });
        let order = |(&number, shard): (&u32, &mut ShardDuty)| {
            shard.has_waiting_pass |= shard.is_done || !has_turn;
            let goal = if shard.has_waiting_pass { PassGoal::CatchUp } else { goal(job, number) };
            PassOrder {
                keyspace: job.keyspace.clone(),
                number: job.number,
                shard: number,
                goal,
                setup: self.setup,
            }
        };
        due.into_iter().map(order).collect()
    }

    /// Takes the result of an order's piece of work.
    pub fn note(
        &mut self,
        order: &PassOrder,
        result: Result<(SenderProgress, ShardContents), Problem>,
        now_ms: u64,
    ) {
        let shard = self.shards.get_mut(&order.shard).expect("the order is for an own shard");
        shard.worked_ms = now_ms;
        let (progress, contents) = match result {
            Ok(state) => state,
            Err(problem) => {
                let most_ms = if self.job.stage.is_paused() { PAUSED_FAILING_MS_MAX } else { FAILING_MS_MAX };
                let is_over = now_ms - *shard.failing_since_ms.get_or_insert(now_ms) >= most_ms;
                if is_over || !is_temporary(&problem) || keyspace::holders_in(&problem.message).is_some() {
                    let message = format!("at node {}: {}", self.node, problem.message);
                    self.failure.get_or_insert(Problem { message, ..problem });
                }
                return;
            }
        };
        shard.failing_since_ms = None;
        // A waiting pass may delay the round's work for long. Without its progress, the node would count as lost.
        if !shard.is_done {
            shard.latest = Some((progress, contents));
        }
        if shard.has_waiting_pass {
            shard.has_waiting_pass = !progress.is_done;
            return;
        }
        shard.is_done = progress.is_done
            && match order.goal {
                PassGoal::CatchUp => true,
                PassGoal::Comparison => progress.is_compared,
                PassGoal::Last(_) => progress.kind == PassKind::Last,
                PassGoal::Close => progress.kind == PassKind::Close,
            };
        if self.shards.values().all(|shard| shard.is_done) {
            self.took_ms = Some(now_ms - self.begun_ms);
        }
    }

    /// The report that is due. Once the meta group has stored it, it belongs into [`SenderDuty::confirm`].
    pub fn report(&self, now_ms: u64) -> Option<SenderReport> {
        let (number, round, failure) = (self.job.number, self.job.round, self.failure.clone());
        let mut report =
            SenderReport { number, round, took_ms: self.took_ms, failure, ..SenderReport::default() };
        for (number, (progress, contents)) in
            self.shards.iter().filter_map(|(at, it)| Some((*at, it.latest?)))
        {
            report.shards += 1;
            report.rows += progress.rows;
            report.rows_planned += progress.rows_planned;
            report.bytes += progress.bytes;
            report.notes_percent = report.notes_percent.max(contents.notes_percent);
            report.keys += contents.keys;
            report.chosen_idempotency_keys += contents.chosen_idempotency_keys;
            let checked = contents.received.zip(self.job.settings.idempotency_keys_max);
            let cuts = checked.map(|(received, most)| received.cuts_chosen_keys(most));
            report.cuts_idempotency_keys = report.cuts_idempotency_keys.max(cuts);
            for (kind, count) in [
                (DataKind::IdempotencyKeys, contents.idempotency_keys),
                (DataKind::Leases, contents.leases),
                // Shard 0 has all streams.
                (DataKind::Streams, if number == 0 { contents.streams } else { 0 }),
                (DataKind::ProvisionalWrites, contents.provisional_writes),
                (DataKind::Reservations, contents.reservations),
            ] {
                *report.counts.entry(kind).or_default() += count;
            }
        }
        let last_ms = self.reported.as_ref().map_or(0, |(_, at_ms)| *at_ms).max(self.begun_ms);
        let is_due =
            report.took_ms.is_some() || report.failure.is_some() || now_ms >= last_ms + REPORT_EVERY_MS;
        (is_due && self.reported.as_ref().is_none_or(|(last, _)| *last != report)).then_some(report)
    }

    /// Notes that the meta group has stored a report.
    pub fn confirm(&mut self, report: SenderReport, now_ms: u64) {
        self.reported = Some((report, now_ms));
    }
}
