//! The wait of a run: for a time, a signal, its children, or the next attempt of a step.
//!
//! Guarantee G-RUN-WAKE: a run that can continue is woken. A signal and a cancellation change the header, and a child's
//! end changes the counters, so none falls between the read of a wait and its write.
//!
//! Guarantee G-RUN-REPLAY: a replay sees the recorded outcomes. The outcome of a wait is recorded as a step before any
//! worker sees it.

use std::collections::BTreeMap;

use crate::draft::{Draft, Planned, Run};
use crate::keys::Part;
use crate::limits::cut;
use crate::queue::{set_timer, stop_timer};
use crate::records::{StepRecord, Wait};
use crate::{State, Step, StepKind, StepState};

/// Begins the wait of a step. Returns the step if its wait is over at once. The caller saves the run.
pub(crate) fn begin(
    draft: &mut Draft<'_>,
    run: &mut Run,
    record: StepRecord,
    delay_ms: Option<u64>,
) -> Planned<Option<Step>> {
    let Step { name, kind, .. } = &record.step;
    let due_ms = delay_ms.map(|delay_ms| draft.now_ms.saturating_add(delay_ms));
    run.header.wait = Some(Wait { step: name.clone(), kind: *kind, due_ms, has_timer: false });
    draft.put(run.keys.named(Part::Step, name), &record);
    let ended = review(draft, run, record)?;
    if ended.is_none() {
        set_timer(draft, run);
    }
    Ok(ended)
}

/// Looks at the wait of a run that a wakeup has reached. Returns the step if its wait is over. The caller saves the run.
pub(crate) fn resume(draft: &mut Draft<'_>, run: &mut Run, step: &str) -> Planned<Option<Step>> {
    let key = run.keys.named(Part::Step, step);
    draft.need([key.clone(), run.keys.named(Part::Signal, step)])?;
    let record: StepRecord = draft.get(&key)?.ok_or_else(types::unexpected)?;
    let ended = review(draft, run, record)?;
    // The wakeup may be the timer, which has come early by this node's clock.
    if ended.is_none() && run.header.due_ms().is_some() {
        types::mark!("run_timer_renewed");
        if has_bug!(TimerNotRenewed) { stop_timer(draft, run) } else { set_timer(draft, run) }
    }
    Ok(ended)
}

/// Ends the run's wait and records its outcome, or makes the run waiting.
fn review(draft: &mut Draft<'_>, run: &mut Run, record: StepRecord) -> Planned<Option<Step>> {
    let StepRecord { mut step, children } = record;
    let is_due = run.header.due_ms().is_some_and(|due_ms| due_ms <= draft.now_ms);
    let outcome = match step.kind {
        _ if run.header.is_interrupted() => Some(StepState::Cancelled),
        StepKind::Sleep => is_due.then_some(StepState::Completed),
        StepKind::Wait => {
            step.value = draft.get(&run.keys.named(Part::Signal, &step.name))?;
            if step.value.is_some() {
                Some(StepState::Completed)
            } else {
                is_due.then_some(StepState::TimedOut)
            }
        }
        StepKind::Gather => gather(draft, run, &mut step, &children)?,
        // After its backoff, a step waits for the worker's next attempt.
        StepKind::Step | StepKind::Transaction | StepKind::Undo | StepKind::Child => {
            is_due.then_some(StepState::Waiting)
        }
    };
    let Some(state) = outcome else {
        run.header.state = State::Waiting;
        return Ok(None);
    };
    // A due timer stays, since it is the run's only wakeup if this job is a stale one.
    if !is_due {
        stop_timer(draft, run);
    }
    run.header.wait = None;
    if step.kind == StepKind::Gather {
        draft.delete(run.keys.part(Part::Alarm));
    }
    if state == StepState::TimedOut {
        types::mark!("run_wait_timed_out");
    }
    if state != StepState::Waiting {
        (step.state, step.ended_ms) = (state, Some(draft.now_ms));
        if state != StepState::TimedOut || !has_bug!(TimeoutNotStored) {
            draft.put(run.keys.named(Part::Step, &step.name), &StepRecord::from(step.clone()));
        }
    }
    Ok(Some(step))
}

/// The outcome of a gather. Without one, it sets the alarm to the number of ends before which the gather cannot be over.
/// Other children may then wake the run early, but never late.
fn gather(
    draft: &mut Draft<'_>,
    run: &Run,
    step: &mut Step,
    children: &[String],
) -> Planned<Option<StepState>> {
    let open: BTreeMap<String, bool> = draft.scan(&run.keys, Part::Open)?;
    if let Some(name) = children.iter().find(|name| open.get(*name) == Some(&true)) {
        let child: Option<StepRecord> = draft.get(&run.keys.named(Part::Step, name))?;
        let error = child.and_then(|child| child.step.error).unwrap_or_default();
        step.error = Some(cut(&format!("the child {name:?} has failed: {error}")));
        return Ok(Some(StepState::Failed));
    }
    let awaited = children.iter().filter(|name| open.contains_key(*name)).count() as i64;
    if awaited == 0 {
        return Ok(Some(StepState::Completed));
    }
    // The numbers come from the scan, since the counters may have been read at another instant.
    let failed = open.values().filter(|has_failed| **has_failed).count() as i64;
    let ended = i64::from(run.header.children) - (open.len() as i64 - failed);
    draft.put(run.keys.part(Part::Alarm), &(ended + awaited));
    draft.require_below(run.keys.part(Part::Ended), ended + awaited);
    draft.require_below(run.keys.part(Part::Failed), failed + 1);
    Ok(None)
}
