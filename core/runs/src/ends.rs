//! The end of a run, and its report to the parent.
//!
//! A child writes its outcome into the parent's step, and only adds to the parent's counters. Children therefore end
//! beside each other and beside their parent's commits, and a gather reads only its own run.

use crate::draft::{Draft, Planned, Run};
use crate::keys::{Part, RunKeys};
use crate::limits::RUN_BYTES_MAX;
use crate::queue::wake;
use crate::records::{Failure, StepRecord};
use crate::{State, Step, StepKind, StepState};

pub(crate) enum End<'a> {
    Completed {
        result: &'a str,
    },
    /// The function has raised its error, or was cancelled, and nothing is left to undo.
    Unwound,
    /// The run cannot continue until an operator resumes it.
    Halted(Failure),
}

/// Ends a run. The caller saves it.
pub(crate) fn finish(draft: &mut Draft<'_>, run: &mut Run, end: End<'_>) -> Planned<()> {
    let header = &mut run.header;
    header.ended_ms = draft.now_ms;
    let outcome = match end {
        End::Completed { result } => {
            header.state = State::Completed;
            header.result = draft.place(&run.keys, Part::Output, result);
            header.result_bytes = result.len() as u64;
            Ok(result)
        }
        End::Unwound if header.is_cancelled => {
            header.state = State::Cancelled;
            Err("the run was cancelled".to_owned())
        }
        End::Unwound => {
            header.state = State::Failed;
            Err(header.error.as_ref().map(|error| error.message.clone()).unwrap_or_default())
        }
        End::Halted(halt) => {
            header.state = State::Failed;
            Err(header.halt.insert(halt).message.clone())
        }
    };
    draft.own.ends.push((header.name.function.clone(), header.state));
    report(draft, run, outcome)
}

fn report(draft: &mut Draft<'_>, run: &mut Run, mut outcome: Result<&str, String>) -> Planned<()> {
    let Some(link) = &mut run.header.parent else { return Ok(()) };
    let parent = RunKeys::of(&link.name.function, &link.name.id);
    let [alarm_key, bytes_key, ended_key] =
        [Part::Alarm, Part::ChildBytes, Part::Ended].map(|part| parent.part(part));
    draft.need([alarm_key.clone(), bytes_key.clone(), ended_key.clone()])?;
    let (bytes, bytes_max) = (outcome.as_ref().map_or(0, |result| result.len() as i64), RUN_BYTES_MAX as i64);
    if draft.number(&bytes_key)? + bytes > bytes_max {
        outcome = Err(format!("the results of the run's children have more than {RUN_BYTES_MAX} bytes"));
    } else if bytes > 0 {
        draft.add(bytes_key.clone(), bytes);
        draft.require_below(bytes_key, bytes_max + 1);
    }

    let has_failed = outcome.is_err();
    let step = Step {
        name: link.step.clone(),
        number: link.number,
        kind: StepKind::Child,
        state: if has_failed { StepState::Failed } else { StepState::Completed },
        value: outcome.as_ref().ok().map(|result| (*result).to_owned()),
        error: outcome.err(),
        attempts: 1,
        started_ms: run.header.created_ms,
        ended_ms: Some(draft.now_ms),
        child: Some(run.header.name.clone()),
    };
    draft.put(parent.named(Part::Step, &link.step), &StepRecord::from(step));
    let open_key = parent.named(Part::Open, &link.step);
    if has_failed {
        draft.put(open_key, &true)
    } else {
        draft.delete(open_key)
    }
    let had_failed = link.counts_failure.replace(has_failed);
    let failures = i64::from(has_failed) - i64::from(had_failed == Some(true));
    if failures != 0 {
        draft.add(parent.part(Part::Failed), failures);
    }
    // A resumed child ends again. No gather waits for it, since its first end was a failure.
    if had_failed.is_some() {
        return Ok(());
    }

    draft.add(ended_key.clone(), 1);
    let ended = draft.number(&ended_key)?;
    match draft.get::<i64>(&alarm_key)? {
        Some(alarm) if has_failed || ended >= alarm => wake_parent(draft, &parent),
        Some(alarm) => {
            draft.require_below(ended_key, alarm);
            draft.pin(alarm_key)
        }
        None => draft.pin(alarm_key),
    }
}

fn wake_parent(draft: &mut Draft<'_>, keys: &RunKeys) -> Planned<()> {
    match draft.run(keys)? {
        Some(mut parent) if parent.header.state == State::Waiting => {
            types::mark!("run_parent_woken");
            wake(draft, &mut parent);
            draft.save(&mut parent)
        }
        // The parent looks at its children before it waits again.
        _ => draft.pin(keys.part(Part::Header)),
    }
}
