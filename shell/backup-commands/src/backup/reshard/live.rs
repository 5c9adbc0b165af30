//! A reshard that copies while the keyspace serves. The nodes copy, and this module decides on the next pass and the pause.
//!
//! Passes repeat until one is short. The comparison follows, then further passes, and then the pause with the last pass.

use std::time::{Duration, Instant};

use cli_support::{failure::Failure, progress::Progress};
use futures_util::future::{Either, select};
use quorate::api::reshard::{PassReport, PassWork};
use tokio::time::sleep;

use super::{
    NodeSurvey,
    census::beyond_quota,
    command::{ReshardJob, Resharded},
    rounds::{PassFailure, Rounds},
    unmovable,
};
use crate::{args::Unmovable, backup::changes::Changes};

/// Attempts with passes, before the command pauses the keyspace for the whole copy.
pub const ATTEMPTS_MAX: u32 = 3;
/// Duration of a pass from which the next pass is short enough for the pause.
const SHORT_PASS: Duration = Duration::from_millis(300);
/// Rows and bytes below which a pass takes only its round trips, so that no further pass is shorter.
const SMALL_PASS: (u64, u64) = (1_000, 256 * 1024);
/// Small passes in a row that may exceed `--pause-max`, since one slow sync says little about the next.
const SLOW_SMALL_PASSES_MAX: u32 = 5;
/// Share of a pass's duration, in percent, below which the next pass counts as shorter.
const SHORTER_PERCENT: u32 = 75;
/// Time of the pause beside the last pass: the freeze, the close and the switch, on a local network.
const PHASES: Duration = Duration::from_millis(100);
/// Interval between the passes while the pause is prepared. Each pass costs its nodes a view.
const PREPARING_PASS_EVERY: Duration = Duration::from_millis(500);

/// Runs the reshard. `None` if the passes keep failing, and the keyspace serves its old shards.
pub async fn run(job: ReshardJob<'_>, changes: &mut Changes) -> Result<Option<Resharded>, Failure> {
    let (name, client, mut resurveyed) = (job.wanted.name, job.target.client(), None);
    if job.pause_max.is_some_and(|most| most < PHASES) {
        let next =
            format!("allow more than {} ms, which the phases of any pause may take", PHASES.as_millis());
        return Err(job.beyond_pause_max("would last").next(next));
    }
    let mut cause = format!("the passes have failed {ATTEMPTS_MAX} times");
    for attempt in 1..=ATTEMPTS_MAX {
        let progress = Progress::in_phases("reshard", job.json);
        let Some(senders) = resurveyed.as_ref().unwrap_or(job.survey).senders(job.old.shards) else {
            cause = "this command reaches no replica of some shard".to_owned();
            break;
        };
        let number = job.target.begin_live(name, &job.settings()).await?;
        let result =
            LiveReshard { job, rounds: Rounds::new(job, number, senders, &progress), changes }.run().await;
        progress.finish();
        match result {
            Ok((reports, pause)) => return Ok(Some(conclude(job, &reports, pause, changes).await)),
            Err(PassFailure::Final(failure)) => return Err(failure),
            Err(PassFailure::Lost(failure)) if !job.target.give_up(name, number).await? => {
                return Err(failure);
            }
            Err(PassFailure::Lost(failure)) => {
                let next = match ATTEMPTS_MAX - attempt {
                    0 => "",
                    1 if job.pause_max.is_none() => {
                        "; the copy begins again, and after another failure the keyspace pauses until all is copied"
                    }
                    _ => "; the copy begins again",
                };
                let cause = failure.message;
                changes.add([format!(
                    "attempt {attempt} of {ATTEMPTS_MAX} has failed, and lost no data: {cause}{next}"
                )]);
            }
        }
        resurveyed = Some(NodeSurvey::of(client, name).await?);
    }
    if job.pause_max.is_some_and(|most| most < job.survey.copy_time(job.survey.size().1, job.new)) {
        let does = format!("has to cover the whole copy, since {cause}, and would last");
        return Err(job.beyond_pause_max(&does));
    }
    changes.add([format!("keyspace {name} pauses for the whole copy, since {cause}")]);
    Ok(None)
}

/// Describes the new shards after the switch.
async fn conclude(
    job: ReshardJob<'_>,
    reports: &[PassReport],
    pause: Duration,
    changes: &mut Changes,
) -> Resharded {
    let (name, drop) = (job.wanted.name, job.wanted.drop);
    let dropped = unmovable::check_reports(name, reports, drop).unwrap_or_default();
    changes.add(dropped.iter().map(|data| format!("keyspace {name} continues without {data}")));
    let after = NodeSurvey::of(job.target.client(), name).await.ok();
    changes.add(after.as_ref().and_then(|after| beyond_quota(name, job.new, after.key_bytes())));
    let sent = |count: fn(&PassReport) -> u64| reports.iter().map(count);
    let keeps = |kind| !drop.contains(&kind);
    let (keys, idempotency_keys) = match after.map(|after| after.size().0) {
        // Clients may have written since the switch.
        Some(size) if keeps(Unmovable::Leases) => (sent(|it| it.keys).sum(), size.records),
        Some(size) => (size.keys, size.records),
        None => (sent(|it| it.keys).sum(), sent(|it| it.idempotency_keys).max().unwrap_or(0)),
    };
    let streams = if keeps(Unmovable::Streams) { reports[0].streams } else { 0 };
    Resharded { keys, streams, idempotency_keys, pause }
}

struct LiveReshard<'a> {
    job: ReshardJob<'a>,
    rounds: Rounds<'a>,
    changes: &'a mut Changes,
}

impl LiveReshard<'_> {
    /// Returns the reports of the last passes, and the length of the pause.
    async fn run(mut self) -> Result<(Vec<PassReport>, Duration), PassFailure> {
        let (job, name, number) = (self.job, self.job.wanted.name, self.rounds.number());
        self.rounds.run(PassWork::Pass).await?;
        if job.is_checked {
            let later = NodeSurvey::of(job.target.client(), name).await?;
            job.survey.check_idempotency_keys(&later)?;
        }
        self.catch_up().await?;
        self.rounds.run(PassWork::Comparison).await?;
        self.catch_up().await?;
        self.prepare().await?;
        if !self.catch_up().await? {
            let seconds = self.rounds.expected_pause().as_secs_f64();
            self.changes
                .add([format!("keyspace {name} changes too fast for a short pause; expect {seconds:.1} s")]);
        }
        self.rounds.announce_pause();
        let (paused, rounds, changes) = (Instant::now(), &mut self.rounds, &*self.changes);
        let reports = job
            .pausing(async {
                rounds.follow_freeze(&job.target.freeze(name, number).await?);
                let reports = rounds.run(PassWork::LastPass).await?;
                rounds.run(PassWork::Close).await?;
                job.target.switch(name, changes).await?;
                Ok::<_, PassFailure>(reports)
            })
            .await?;
        Ok((reports, paused.elapsed()))
    }

    /// Repeats passes until one is short, and returns true. If they do not get shorter, it raises the pace, and at the
    /// highest pace returns false.
    async fn catch_up(&mut self) -> Result<bool, PassFailure> {
        let (job, mut last, mut slow_small_passes) = (self.job, Duration::MAX, 0);
        let short = job.pause_max.map_or(SHORT_PASS, |most| SHORT_PASS.min(most / 2));
        loop {
            let (begun, is_urgent) = (Instant::now(), self.rounds.is_urgent(PassWork::Pass));
            let reports = self.rounds.run(PassWork::Pass).await?;
            let (rows, bytes) = reports.iter().fold((0, 0), |sum, it| (sum.0 + it.rows, sum.1 + it.bytes));
            let took = begun.elapsed();
            let is_allowed = job.pause_max.is_none_or(|most| took + PHASES <= most);
            // Only a pass at full speed shows the length of the last pass.
            if is_urgent {
                self.rounds.expect_pause(took + PHASES);
                let is_small = rows < SMALL_PASS.0 && bytes < SMALL_PASS.1;
                if is_allowed && (took <= short || is_small) {
                    return Ok(true);
                }
                slow_small_passes = if is_small { slow_small_passes + 1 } else { 0 };
                if slow_small_passes == SLOW_SMALL_PASSES_MAX {
                    return Err(job.beyond_pause_max("would last").into());
                } else if is_small {
                    continue;
                }
            } else if self.rounds.is_urgent(PassWork::Pass) {
                continue;
            }
            if took < last / 100 * SHORTER_PERCENT {
                last = took;
                continue;
            }
            if !self.rounds.hurry().await {
                return if is_allowed { Ok(false) } else { Err(job.beyond_pause_max("would last").into()) };
            }
            last = Duration::MAX;
        }
    }

    /// Waits for the standby side and for Kafka's open transactions, while the passes continue.
    async fn prepare(&mut self) -> Result<(), PassFailure> {
        let (name, number) = (self.job.wanted.name, self.rounds.number());
        let mut prepared = Box::pin(self.job.target.prepare_pause(name, number, self.changes));
        loop {
            if let Either::Left((result, _)) =
                select(&mut prepared, Box::pin(sleep(PREPARING_PASS_EVERY))).await
            {
                return Ok(result?);
            }
            self.rounds.run(PassWork::Pass).await?;
        }
    }
}
