//! Reshards in responses: a keyspace's job, and the running reshards of a status.

use node::catalog::{DataKind, ReshardJob, ReshardProgress, ReshardStage, RunningReshard};
use quorate_api::reshard::{self as api, ReshardError, ReshardPhase, ReshardStatus};
use survey::{reshards, words::counted};

fn progress(progress: ReshardProgress) -> api::ReshardProgress {
    let ReshardProgress { pass, is_comparing, rows, rows_left, expected_pause_ms, write_delay_ms } = progress;
    api::ReshardProgress { pass, comparing: is_comparing, rows, rows_left, expected_pause_ms, write_delay_ms }
}

/// A running reshard or restore in a status.
pub(crate) fn status(running: &RunningReshard) -> ReshardStatus {
    let RunningReshard { ref keyspace, shards, is_paused, .. } = *running;
    let progress = running.progress.map(progress);
    let message = match is_paused {
        true => reshards::paused(keyspace),
        false => reshards::copying(keyspace, shards, progress.as_ref()),
    };
    ReshardStatus { keyspace: keyspace.clone(), shards, paused: is_paused, progress, message }
}

/// A keyspace's running reshard, or its last one.
pub(super) fn job(job: &ReshardJob, passes: ReshardProgress) -> api::ReshardJob {
    let (name, to, progress) = (&job.keyspace, job.settings.sharding(), progress(passes));
    let pause_ms =
        job.ended_ms.zip(job.paused_ms).map(|(ended_ms, paused_ms)| ended_ms.saturating_sub(paused_ms));
    let count =
        |kind| job.counts.get(&kind).copied().filter(|_| !job.settings.drop.contains(&kind)).unwrap_or(0);
    let copying = || reshards::copying(name, to.shards, Some(&progress).filter(|it| it.pass > 0));
    let kept = format!("keyspace {name} serves its old shards again");
    let (phase, message) = match job.stage {
        ReshardStage::Waiting
        | ReshardStage::Copying
        | ReshardStage::Comparing
        | ReshardStage::CatchingUp => (ReshardPhase::Copying, copying()),
        ReshardStage::Preparing => (
            ReshardPhase::Preparing,
            format!(
                "keyspace {name} serves, and its reshard waits for any standby nodes and open Kafka transactions"
            ),
        ),
        ReshardStage::Settling => (ReshardPhase::Preparing, copying()),
        ReshardStage::Freezing | ReshardStage::LastPass | ReshardStage::Closing => {
            (ReshardPhase::Paused, format!("keyspace {name} is paused for a reshard's last pass and switch"))
        }
        ReshardStage::Done => {
            let (shards, seconds) =
                (counted(to.shards.into(), "shard"), pause_ms.unwrap_or(0) as f64 / 1_000.0);
            (
                ReshardPhase::Done,
                format!(
                    "the reshard of keyspace {name} into {shards} succeeded, after a pause of {seconds:.2} s"
                ),
            )
        }
        ReshardStage::Cancelled => {
            (ReshardPhase::Cancelled, format!("the reshard of keyspace {name} was cancelled; {kept}"))
        }
        ReshardStage::Failed => {
            let cause = job.error.as_ref().map(|error| format!(": {}", error.message)).unwrap_or_default();
            (ReshardPhase::Failed, format!("the reshard of keyspace {name} failed{cause}; {kept}"))
        }
    };
    api::ReshardJob {
        id: job.id,
        keyspace: name.clone(),
        from_shards: job.from_shards,
        shards: to.shards,
        hash: to.hash.name().to_owned(),
        phase,
        attempt: job.attempt,
        progress,
        started_ms: job.started_ms,
        ended_ms: job.ended_ms,
        pause_ms,
        keys: job.keys,
        streams: count(DataKind::Streams),
        idempotency_keys: count(DataKind::IdempotencyKeys),
        changes: job.changes.clone(),
        error: job.error.as_ref().map(|error| ReshardError {
            code: error.code.to_string(),
            message: error.message.clone(),
            next_step: error.next_step.clone(),
        }),
        message,
    }
}
