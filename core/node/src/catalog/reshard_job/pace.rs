//! The rules of pacing: the round that follows a complete round, and the speed at which it runs.
//!
//! Passes repeat until one at full speed is short. If they do not get shorter, the pace rises by one level. The rules
//! read only the job and the reports, so every leader decides alike.

use types::{ErrorCode, Problem};

use crate::api::reshard::{DataKind, Pace, ReshardJob, ReshardStage, SenderReport};

/// Duration of a pass from which the next pass is short enough for the pause, in milliseconds.
const SHORT_PASS_MS: u64 = 300;
/// Rows and bytes below which a pass takes only its round trips, so that no further pass is shorter.
const SMALL_PASS: (u64, u64) = (1_000, 256 * 1024);
/// Rows of a pass below which the next pass runs at full speed.
const FEW_ROWS: u64 = 5_000;
/// Small passes in a row that may exceed the longest pause, since one slow sync says little about the next.
const SLOW_SMALL_PASSES_MAX: u32 = 5;
/// Share of a pass's duration, in percent, below which the next pass counts as shorter.
const SHORTER_PERCENT: u64 = 75;
/// Time of the pause beside the last pass, in milliseconds: the freeze, the close and the switch, on a local network.
pub(super) const PHASES_MS: u64 = 100;
/// For each level but the highest, the memory of a sender's notes from which it is too slow, in percent of the limit.
/// Full speed at most halves the rest of a pass, so an earlier end of the yielding would save little memory.
const NOTES_PERCENT_MAX: [u64; Pace::WRITE_DELAYS_MS.len() - 1] = [50, 60, 70, 75, 80, 85];

/// The failure for a pause that `does` take too long.
pub(super) fn beyond_pause_max(name: &str, does: &str, most_ms: u64) -> Problem {
    Problem::not_applied(
        ErrorCode::InvalidArgument,
        format!("the pause of keyspace {name} {does} longer than --pause-max, {most_ms} ms"),
        "raise --pause-max, or repeat the command at a time with fewer writes",
    )
}

/// The pace of a new attempt. The highest level stays, since the notes may have overflowed in spite of it.
pub(super) fn after_loss(pace: Pace) -> Pace {
    Pace { level: if pace.level < NOTES_PERCENT_MAX.len() { 0 } else { pace.level }, ..Pace::default() }
}

/// Raises the pace, and explains that. Returns false at the highest level.
fn hurry(job: &mut ReshardJob) -> bool {
    if job.pace.level >= NOTES_PERCENT_MAX.len() {
        return false;
    }
    job.pace = Pace { level: job.pace.level + 1, last_took_ms: None, ..job.pace };
    let remedy = match job.pace.write_delay_ms() {
        0 => "the nodes now copy at full speed".to_owned(),
        delay_ms => {
            types::mark!("reshard_slowed_writes");
            format!("its writes now wait up to {delay_ms} ms")
        }
    };
    job.changes.push(format!("keyspace {} changes too fast for the passes, so {remedy}", job.keyspace));
    true
}

/// The job with the next node's turn. Or at a higher pace, if the notes of a sender would overflow within the round.
pub(super) fn during_round(job: &ReshardJob, reports: &[SenderReport]) -> Option<ReshardJob> {
    let turn = reports.iter().filter(|it| it.took_ms.is_some()).count();
    if turn > job.turn && !job.is_urgent() {
        return Some(ReshardJob { turn, ..job.clone() });
    }
    let most = NOTES_PERCENT_MAX.get(job.pace.level).filter(|_| !job.stage.is_paused())?;
    let mut next = reports.iter().any(|it| it.notes_percent > *most).then(|| job.clone())?;
    hurry(&mut next).then_some(next)
}

/// The job with the order for another round.
pub(super) fn with_round(job: ReshardJob, stage: ReshardStage) -> ReshardJob {
    let is_pass = !matches!(stage, ReshardStage::Comparing | ReshardStage::Closing);
    ReshardJob { stage, round: job.round + 1, turn: 0, passes: job.passes + u64::from(is_pass), ..job }
}

/// The job after a round that all senders have completed, at this time of day.
///
/// # Errors
/// If no pass will be short enough for the longest pause, or the new shards cannot keep the idempotency keys.
pub(super) fn after_round(
    job: &ReshardJob,
    reports: &[SenderReport],
    wall_ms: u64,
) -> Result<ReshardJob, Problem> {
    use ReshardStage::{CatchingUp, Closing, Comparing, Copying, Freezing, LastPass, Preparing};
    let mut next = job.clone();
    next.keys = reports.iter().map(|it| it.keys).sum();
    next.counts.clear();
    for (kind, count) in reports.iter().flat_map(|it| &it.counts) {
        *next.counts.entry(*kind).or_default() += count;
    }
    check_records(job.settings.idempotency_keys_max, reports)?;
    match job.stage {
        Comparing => return Ok(with_round(next, CatchingUp)),
        LastPass => return Ok(with_round(next, Closing)),
        _ => {}
    }
    let Some(is_short) = judge_pass(&mut next, reports)? else { return Ok(with_round(next, job.stage)) };
    next.pace = Pace { last_took_ms: None, slow_small_passes: 0, ..next.pace };
    Ok(match job.stage {
        Copying => {
            next.pace.follows_few_rows = false;
            with_round(next, Comparing)
        }
        CatchingUp => ReshardJob { stage: Preparing, ..next },
        _ => {
            if !is_short {
                let (name, seconds) =
                    (&job.keyspace, next.pace.expected_pause_ms.unwrap_or(0) as f64 / 1_000.0);
                next.changes.push(format!(
                    "keyspace {name} changes too fast for a short pause; expect {seconds:.1} s"
                ));
            }
            ReshardJob { stage: Freezing, paused_ms: Some(wall_ms), ..next }
        }
    })
}

/// Fails if the old shards' chosen idempotency keys do not fit into one shard. Their sum is only an upper bound, since
/// old shards may have copies of the same keys. So the new shards decide, if a sender's node has one.
fn check_records(most: Option<u64>, reports: &[SenderReport]) -> Result<(), Problem> {
    let sum: u64 = reports.iter().map(|it| it.chosen_idempotency_keys).sum();
    let Some(most) = most.filter(|most| sum > *most) else { return Ok(()) };
    let gets = match reports.iter().filter_map(|it| it.cuts_idempotency_keys).max() {
        Some(false) => return Ok(()),
        Some(true) => "gets",
        None => "may get",
    };
    Err(Problem::not_applied(
        ErrorCode::InvalidArgument,
        format!(
            "each new shard {gets} more idempotency keys than limits.idempotency_keys_max, which is {most}"
        ),
        "raise the limit, or pass --drop idempotency-keys or --force",
    ))
}

/// Adapts the pace to a complete pass. Returns `None` if another pass follows, and otherwise whether this one was short.
fn judge_pass(job: &mut ReshardJob, reports: &[SenderReport]) -> Result<Option<bool>, Problem> {
    let (rows, bytes) = reports.iter().fold((0, 0), |sum, it| (sum.0 + it.rows, sum.1 + it.bytes));
    let took_ms = reports.iter().filter_map(|it| it.took_ms).max().unwrap_or(0);
    let (most_ms, was_urgent) = (job.settings.pause_max_ms.unwrap_or(u64::MAX), job.is_urgent());
    let (is_allowed, too_long) =
        (took_ms + PHASES_MS <= most_ms, beyond_pause_max(&job.keyspace, "would last", most_ms));
    job.pace.follows_few_rows = rows < FEW_ROWS;
    // Only a pass at full speed shows the length of the last pass.
    if was_urgent {
        job.pace.expected_pause_ms = Some(took_ms + PHASES_MS);
        let is_small = rows < SMALL_PASS.0 && bytes < SMALL_PASS.1;
        if is_allowed && (is_small || took_ms <= SHORT_PASS_MS.min(most_ms / 2)) {
            return Ok(Some(true));
        }
        job.pace.slow_small_passes = if is_small { job.pace.slow_small_passes + 1 } else { 0 };
        if is_small {
            return if job.pace.slow_small_passes < SLOW_SMALL_PASSES_MAX { Ok(None) } else { Err(too_long) };
        }
    } else if job.is_urgent() {
        return Ok(None);
    }
    if job.pace.last_took_ms.is_none_or(|last_ms| took_ms * 100 < last_ms * SHORTER_PERCENT) {
        job.pace.last_took_ms = Some(took_ms);
        return Ok(None);
    }
    match hurry(job) {
        true => Ok(None),
        false if is_allowed => Ok(Some(false)),
        false => Err(too_long),
    }
}

/// The word of `--drop` for a kind of data, and the noun for one piece of it.
fn words(kind: DataKind) -> (&'static str, &'static str) {
    match kind {
        DataKind::IdempotencyKeys => ("idempotency-keys", "idempotency key"),
        DataKind::Leases => ("leases", "lease"),
        DataKind::Streams => ("streams", "stream"),
        DataKind::ProvisionalWrites => ("provisional-writes", "provisional write"),
        DataKind::Reservations => ("reservations", "reservation"),
    }
}

fn counted(kind: DataKind, count: u64) -> String {
    format!("{count} {}{}", words(kind).1, if count == 1 { "" } else { "s" })
}

/// The failure for reported data that cannot move, unless the operator drops it.
pub(super) fn unmovable(job: &ReshardJob, reports: &[SenderReport]) -> Option<Problem> {
    let count = |kind: DataKind| reports.iter().filter_map(|it| it.counts.get(&kind)).sum::<u64>();
    let mut kinds = vec![DataKind::ProvisionalWrites, DataKind::Reservations];
    kinds.retain(|kind| !job.settings.drop.contains(kind) && count(*kind) > 0);
    (!kinds.is_empty()).then(|| {
        let data = Vec::from_iter(kinds.iter().map(|kind| counted(*kind, count(*kind)))).join(" and ");
        let names = Vec::from_iter(kinds.iter().map(|kind| words(*kind).0)).join(",");
        let message = format!("keyspace {} has data that cannot move to other shards: {data}", job.keyspace);
        Problem::not_applied(
            ErrorCode::InvalidArgument,
            message,
            format!("to lose that data, pass --drop {names}"),
        )
    })
}

/// A sentence about each kind of data that the switch leaves behind.
pub(super) fn dropped(job: &ReshardJob) -> Vec<String> {
    let left = job.counts.iter().filter(|(kind, count)| job.settings.drop.contains(kind) && **count > 0);
    left.map(|(kind, count)| {
        format!("keyspace {} continues without {}", job.keyspace, counted(*kind, *count))
    })
    .collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn without_a_new_shard_on_a_sender_only_the_chosen_keys_count() {
        let check = |chosen_idempotency_keys: u64, cuts_idempotency_keys: Option<bool>| {
            let counts = [(DataKind::IdempotencyKeys, 1_000)].into();
            let report = SenderReport {
                counts,
                chosen_idempotency_keys,
                cuts_idempotency_keys,
                ..SenderReport::default()
            };
            check_records(Some(100), &[report.clone(), report])
        };
        assert_eq!(check(50, None), Ok(()));
        assert_eq!(check(51, Some(false)), Ok(()));
        assert!(check(51, None).unwrap_err().message.starts_with("each new shard may get more"));
        assert!(check(51, Some(true)).unwrap_err().message.starts_with("each new shard gets more"));
    }
}
