//! The background work of a function: dead wakeups, and the retention of ended runs.
//!
//! Each change compares its run, so two sweepers may work at once.

use stream::consume::jobs::{Job, JobCursor, change_jobs, list_jobs, queue_counts};
use stream::consume::{PageLimits, Streams};
use stream::{JobChange, JobState};
use types::Problem;
use types::limits::RANGE_ITEMS_MAX;

use crate::batches::{Guess, apply_all, apply_one};
use crate::draft::{Draft, Planned};
use crate::ends::{End, finish};
use crate::keys::{RunKeys, in_state_before};
use crate::queue::queue_name;
use crate::records::Failure;
use crate::removal::{Reach, Removal, Terms, delete_tree, remove};
use crate::store::{Listing, page};
use crate::{Function, State, Store, Swept};

/// Most dead wakeups of one sweep. Each takes two entries.
const DEAD_JOBS_MAX: usize = 100;
/// Number of deleted runs at which a sweep ends, so that the other functions get their turns.
const DELETED_MAX: u64 = 10_000;
/// Number of kept runs at which a sweep ends. An ended run stays while a descendant does, which can take years.
const KEPT_MAX: u64 = 2_000;

/// The place in a function's ended runs at which the next sweep continues.
#[derive(Debug, Default)]
pub struct SweepCursor(Vec<u8>);

/// Does a bounded part of a function's background work.
///
/// # Errors
/// Those of the store. The next sweep continues.
pub async fn sweep<S: Store, Q: Streams<Error = Problem>>(
    store: &S,
    streams: &Q,
    function: &Function,
    cursor: &mut SweepCursor,
) -> Result<Swept, Problem> {
    let mut swept = Swept::default();
    // Deletions come first, since they free the space that the other changes may need.
    if let Some(retention_s) = function.retention_s {
        let ended_before_ms = store.wall_ms().saturating_sub(retention_s.saturating_mul(1_000));
        delete_old(store, &function.name, ended_before_ms, cursor, &mut swept).await?;
    }
    let queue = queue_name(&function.name);
    let (jobs, _) = queue_counts(streams, &queue, &queue).await?;
    if jobs.counts[JobState::Dead] > 0 {
        fail_dead(store, streams, &function.name, &mut swept).await?;
    }
    Ok(swept)
}

async fn delete_old<S: Store>(
    store: &S,
    function: &str,
    ended_before_ms: u64,
    SweepCursor(cursor): &mut SweepCursor,
    swept: &mut Swept,
) -> Result<(), Problem> {
    let terms = Terms { reach: Reach::EndedBefore(ended_before_ms), cleared: 0, is_trial: false };
    let mut kept = 0;
    // The states are in the order of their keys.
    for state in [State::Completed, State::Cancelled, State::Failed] {
        let mut range = in_state_before(function, state, ended_before_ms);
        range.start = range.start.max(cursor.clone());
        while range.end.as_ref().is_some_and(|end| range.start < *end) {
            let (items, next) = page(store, range.clone(), RANGE_ITEMS_MAX, Listing::Keys).await?;
            let runs: Vec<(RunKeys, Terms)> =
                RunKeys::of_index(&items).into_iter().map(|(keys, ())| (keys, terms)).collect();
            let removals = apply_all(store, &runs, remove, Guess::Nothing).await?;
            for (((keys, _), removal), item) in runs.into_iter().zip(removals).zip(items) {
                match removal {
                    Removal::Deleted => swept.deleted += 1,
                    Removal::HasChildren(children) => {
                        if delete_tree(store, keys, terms.reach, &mut swept.deleted).await?.is_some() {
                            kept += 1 + u64::from(children);
                        }
                    }
                    Removal::Kept(_) => kept += 1,
                    Removal::Absent => {}
                }
                *cursor = item.key;
                cursor.push(0);
                swept.has_more = swept.deleted >= DELETED_MAX;
                if swept.has_more || kept >= KEPT_MAX {
                    return Ok(());
                }
            }
            let Some(next) = next else { break };
            range.start = next;
        }
    }
    cursor.clear();
    Ok(())
}

async fn fail_dead<S: Store, Q: Streams<Error = Problem>>(
    store: &S,
    streams: &Q,
    function: &str,
    swept: &mut Swept,
) -> Result<(), Problem> {
    let queue = queue_name(function);
    let wanted = PageLimits { records: DEAD_JOBS_MAX, bytes: stream::limits::PAGE_BYTES_MAX, wait_ms: 0 };
    let dead =
        list_jobs(streams, (queue.as_str(), queue.as_str()), JobState::Dead, JobCursor::default(), wanted)
            .await?;
    swept.has_more |= dead.next.is_some();
    for Job { at, stream_id, record, span } in dead.jobs {
        let id = String::from_utf8_lossy(record.value.as_deref().unwrap_or_default()).into_owned();
        let cause = span.error.unwrap_or_default();
        let message = format!("the run's wakeup is dead after {} attempts: {cause}", span.attempts);
        let item = (RunKeys::of(function, &id), (record.offset, message));
        swept.failed += u64::from(apply_one(store, item, halt).await?);
        change_jobs(streams, &queue, JobChange::Cancel { at, stream_id, offset: record.offset }).await??;
    }
    Ok(())
}

/// Fails a run whose progress depends on a dead job. Returns whether it has.
fn halt(draft: &mut Draft<'_>, keys: &RunKeys, (offset, message): &(u64, String)) -> Planned<bool> {
    let Some(mut run) = draft.run(keys)? else { return Ok(false) };
    let owner = run.header.owner.filter(|owner| owner.offset == *offset);
    let needs_job = match run.header.state {
        State::Queued => true,
        State::Running => owner.is_some(),
        State::Waiting => {
            owner.is_some_and(|owner| owner.backoff_ms.is_some())
                || run.header.due_ms().is_some_and(|due_ms| due_ms <= draft.now_ms)
        }
        State::Completed | State::Failed | State::Cancelled => false,
    };
    if needs_job {
        finish(draft, &mut run, End::Halted(Failure { message: message.clone(), step: None }))?;
        draft.save(&mut run)?;
    }
    Ok(needs_job)
}
