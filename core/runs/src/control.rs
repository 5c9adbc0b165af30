//! The changes that clients make to a run from outside: signals, cancellations, resumptions, and a test's time.

use types::limits::RANGE_ITEMS_MAX;
use types::{ErrorCode, Problem, unexpected};

use crate::batches::{Guess, Planner, after_effects, apply_all, apply_one};
use crate::commits::add_bytes;
use crate::draft::{Draft, Planned};
use crate::ends::{End, finish};
use crate::inspect::children_of;
use crate::keys::{Part, RunKeys, in_state_before};
use crate::limits::{self, check_function, check_name, check_size, invalid};
use crate::queue::{queue_name, remind, set_timer, stop_timer, wake, wakeup};
use crate::records::StepRecord;
use crate::store::{Listing, page};
use crate::{NULL, State, Step, StepKind, StepState, Store};

/// Sets a signal of a run, unless it is set. Returns whether it was set now, and the run's state.
///
/// # Errors
/// `KEY_NOT_FOUND` for an unknown ID, and `INVALID_ARGUMENT` with a limit.
pub async fn signal<S: Store>(
    store: &S,
    function: &str,
    id: &str,
    name: &str,
    value: Option<String>,
) -> Result<(bool, State), Problem> {
    check_function(function)?;
    check_name("the signal's name", name, limits::RUN_NAME_BYTES_MAX)?;
    check_size("the signal", value.as_deref(), limits::RUN_VALUE_BYTES_MAX)?;
    let signal = (name.to_owned(), value.unwrap_or_else(|| NULL.to_owned()));
    apply_one(store, (RunKeys::of(function, id), signal), set_signal).await
}

fn set_signal(
    draft: &mut Draft<'_>,
    keys: &RunKeys,
    (name, value): &(String, String),
) -> Planned<(bool, State)> {
    let key = keys.named(Part::Signal, name);
    draft.need([keys.part(Part::Header), key.clone()])?;
    let mut run = draft.existing(keys)?;
    // A failed run may be resumed, and may then need the signal.
    if matches!(run.header.state, State::Completed | State::Cancelled) || draft.get::<String>(&key)?.is_some()
    {
        return Ok((false, run.header.state));
    }
    if run.header.signals >= limits::STEPS_MAX {
        let message = format!("the run has reached its limit of {} signals", limits::STEPS_MAX);
        return Err(invalid(message, "send further data through a stream").into());
    }
    run.header.signals += 1;
    add_bytes(&mut run, value)?;
    draft.put(key, value);
    if run.header.wait.as_ref().is_some_and(|wait| wait.kind == StepKind::Wait && wait.step == *name) {
        wake(draft, &mut run);
    }
    draft.save(&mut run)?;
    Ok((true, run.header.state))
}

/// Cancels an unfinished run and its descendants. Returns whether the run was cancelled now, and its state.
///
/// # Errors
/// `KEY_NOT_FOUND` for an unknown ID.
pub async fn cancel<S: Store>(store: &S, function: &str, id: &str) -> Result<(bool, State), Problem> {
    check_function(function)?;
    let keys = RunKeys::of(function, id);
    let cancellation = cancel_all(store, &[(keys.clone(), true)]).await?.pop().ok_or_else(unexpected)?;
    if cancellation.is_cancelled && cancellation.has_children {
        cancel_descendants(store, keys).await.map_err(after_effects)?;
    }
    Ok((cancellation.is_new, cancellation.state))
}

#[derive(Default)]
struct Cancellation {
    is_new: bool,
    is_cancelled: bool,
    has_children: bool,
    state: State,
}

/// Cancels runs. The end of an unstarted run adds bytes, which a full `quota_bytes` refuses. The mere mark adds none, and
/// lets an operator delete the run.
async fn cancel_all<S: Store>(store: &S, runs: &[(RunKeys, bool)]) -> Result<Vec<Cancellation>, Problem> {
    let ending: Planner<bool, Cancellation> =
        |draft, keys, must_exist| cancel_one(draft, keys, *must_exist, true);
    let marking: Planner<bool, Cancellation> =
        |draft, keys, must_exist| cancel_one(draft, keys, *must_exist, false);
    match apply_all(store, runs, ending, Guess::Nothing).await {
        Err(problem) if problem.code == ErrorCode::QuotaExceeded => {
            apply_all(store, runs, marking, Guess::Nothing).await
        }
        cancellations => cancellations,
    }
}

fn cancel_one(
    draft: &mut Draft<'_>,
    keys: &RunKeys,
    must_exist: bool,
    may_end: bool,
) -> Planned<Cancellation> {
    let found = if must_exist { Some(draft.existing(keys)?) } else { draft.run(keys)? };
    let Some(mut run) = found else { return Ok(Cancellation::default()) };
    let is_new = !run.header.is_cancelled && !run.header.state.has_ended();
    if is_new {
        run.header.is_cancelled = true;
        if may_end && run.header.version.is_none() {
            finish(draft, &mut run, End::Unwound)?;
        } else if run.header.is_interrupted() {
            // After a denied transaction, the owner's job is in a backoff, so no worker would see the cancellation.
            if may_end
                && run.header.state == State::Running
                && let Some(owner) = run.header.owner
                && !draft.is_job_held(queue_name(&run.header.name.function), owner.offset)?
            {
                draft.push(wakeup(&run.header));
            }
            wake(draft, &mut run);
        }
        draft.save(&mut run)?;
    }
    let header = &run.header;
    Ok(Cancellation {
        is_new,
        is_cancelled: header.is_cancelled,
        has_children: header.children > 0,
        state: header.state,
    })
}

/// Cancels the descendants of a cancelled run. Each run is cancelled before its children are read, and starts no further
/// child afterwards.
pub(crate) async fn cancel_descendants<S: Store>(store: &S, root: RunKeys) -> Result<(), Problem> {
    let mut parents = vec![root];
    while let Some(parent) = parents.pop() {
        let children = children_of(store, &parent, false).await?;
        let cancellations = cancel_all(store, &children).await?;
        for ((child, _), cancellation) in children.into_iter().zip(cancellations) {
            if cancellation.has_children {
                parents.push(child);
            }
        }
    }
    Ok(())
}

/// Lets a failed run repeat the step that has failed it. An unfinished run only gets a further wakeup. Returns whether
/// the run was resumed now, and its state.
///
/// # Errors
/// `KEY_NOT_FOUND` for an unknown ID, and `CONFLICT` for a run that has nothing to repeat.
pub async fn resume<S: Store>(store: &S, function: &str, id: &str) -> Result<(bool, State), Problem> {
    check_function(function)?;
    apply_one(store, (RunKeys::of(function, id), ()), resume_one).await
}

fn resume_one(draft: &mut Draft<'_>, keys: &RunKeys, (): &()) -> Planned<(bool, State)> {
    let mut run = draft.existing(keys)?;
    let header = &mut run.header;
    let refuse =
        |message: String| Err(Problem::not_applied(ErrorCode::Conflict, message, "start a new run").into());
    let failure = match header.state {
        State::Failed if header.halt.is_some() => header.halt.take(),
        State::Failed if !header.has_undone => header.error.take(),
        State::Failed => return refuse("the run has undone its steps, so it cannot be resumed".to_owned()),
        state if state.has_ended() => {
            return refuse(format!("the run is {}, and has not failed", state.name()));
        }
        state => return remind(draft, keys, &()).map(|_| (false, state)),
    };
    if let Some(name) = failure.and_then(|failure| failure.step) {
        let key = keys.named(Part::Step, &name);
        let has_failed = |StepRecord { step, .. }: &StepRecord| {
            matches!(step.state, StepState::Failed | StepState::TimedOut) && step.kind != StepKind::Child
        };
        if let Some(StepRecord { step, .. }) = draft.get::<StepRecord>(&key)?.filter(has_failed) {
            // The step starts afresh. An old error or time would belong to attempts that it no longer counts.
            let Step { name, number, kind, .. } = step;
            let (state, started_ms) = (StepState::Waiting, draft.now_ms);
            let open = Step { name, number, kind, state, started_ms, ..Step::default() };
            draft.put(key, &StepRecord::from(open));
        }
    }
    (header.state, header.ended_ms) = (State::Queued, 0);
    draft.push(wakeup(header));
    draft.save(&mut run)?;
    Ok((true, State::Queued))
}

/// Brings the deadlines of a function's waiting runs nearer, for tests. Returns their number. A repetition moves them again.
///
/// # Errors
/// Those of the store. Some deadlines may have moved then.
pub async fn advance<S: Store>(store: &S, function: &str, by_ms: u64) -> Result<u64, Problem> {
    check_function(function)?;
    // All runs are listed first, so that the next wait of a woken run keeps its time.
    let (mut items, mut range) = (Vec::new(), in_state_before(function, State::Waiting, u64::MAX));
    loop {
        let (found, next) = page(store, range.clone(), RANGE_ITEMS_MAX, Listing::Keys).await?;
        items.extend(RunKeys::of_index(&found).into_iter().map(|(keys, ())| (keys, by_ms)));
        let Some(next) = next else { break };
        range.start = next;
    }
    let mut moved = 0;
    for some in items.chunks(limits::RUNS_MAX) {
        let outcomes = apply_all(store, some, advance_one, Guess::Nothing).await.map_err(after_effects)?;
        moved += outcomes.into_iter().map(u64::from).sum::<u64>();
    }
    Ok(moved)
}

fn advance_one(draft: &mut Draft<'_>, keys: &RunKeys, by_ms: &u64) -> Planned<bool> {
    let Some(mut run) = draft.run(keys)?.filter(|run| run.header.state == State::Waiting) else {
        return Ok(false);
    };
    let Some(due_ms) = run.header.wait.as_mut().and_then(|wait| wait.due_ms.as_mut()) else {
        return Ok(false);
    };
    *due_ms = due_ms.saturating_sub(*by_ms);
    if *due_ms > draft.now_ms {
        set_timer(draft, &mut run);
    } else {
        // A due timer may await its dispatch, and a test expects the wakeup at once.
        stop_timer(draft, &mut run);
        wake(draft, &mut run);
    }
    draft.save(&mut run)?;
    Ok(true)
}
