//! The commit of a worker: its steps, a step's writes, and the run's error or end.
//!
//! Guarantee G-RUN-STEP: a step's writes take effect exactly once. They share a transaction with the step's record, which applies
//! only while the job owns the run, and only after the claim's previous commit.

use stream::limits::{BACKOFF_MAX_MS_DEFAULT, BACKOFF_MS_DEFAULT, JOB_DELAY_MS_MAX};
use types::Problem;
use xxhash_rust::xxh3::xxh3_64_with_seed;

use crate::claims::{Decision, fenced};
use crate::draft::{Draft, Planned, Run};
use crate::ends::{End, finish};
use crate::keys::{Part, RunKeys};
use crate::limits::{self, SEPARATOR, check_count, check_name, check_size, cut, invalid};
use crate::queue::set_timer;
use crate::records::{Failure, Parent, StepRecord, Wait};
use crate::start::{check_arguments, create};
use crate::{Commit, NULL, NewRun, NewStep, Operation, RunName, State, Step, StepKind, StepState, waits};

/// A job's attempt from which on a timer replaces it for a backoff. The failures of many steps thus never make it dead.
const JOB_ATTEMPTS_MAX: u32 = 20;

/// Whether the node's answer to a step decides how the function continues.
fn needs_answer(step: &NewStep) -> bool {
    step.error.is_some() || step.kind.waits()
}

/// Checks the form of a commit.
pub(crate) fn check(commit: &Commit) -> Result<(), Problem> {
    let require = |holds: bool, message: &str| match holds {
        true => Ok(()),
        false => Err(invalid(message, "correct the commit; the OpenAPI document describes its fields")),
    };
    check_count("steps", commit.steps.len(), limits::COMMIT_STEPS_MAX)?;
    commit.steps.iter().try_for_each(check_step)?;
    check_size("the progress", commit.progress.as_deref(), limits::PROGRESS_BYTES_MAX)?;
    check_size("the result", commit.result.as_deref(), limits::RUN_VALUE_BYTES_MAX)?;
    let name_bytes_max = limits::UNDO_PREFIX.len() + limits::RUN_NAME_BYTES_MAX;
    check_size("failed_step", commit.failed_step.as_deref(), name_bytes_max)?;
    let (last, earlier) = (commit.steps.last(), &commit.steps[..commit.steps.len().saturating_sub(1)]);
    require(!earlier.iter().any(needs_answer), "only the last step can wait, or have an error")?;
    require(
        !commit.end || !last.is_some_and(needs_answer),
        "a run cannot end with a step that waits or fails",
    )?;
    require(commit.end || commit.result.is_none(), "a result needs the run's end")?;
    if let Some((txn, streams)) = &commit.txn {
        let has_writes = |step: &NewStep| {
            matches!(step.kind, StepKind::Transaction | StepKind::Undo) && step.error.is_none()
        };
        require(
            last.is_some_and(has_writes),
            "a transaction needs a last step of the kind transaction or undo",
        )?;
        require(
            txn.otherwise.is_empty() && streams.otherwise.is_empty(),
            "a step's transaction has no else",
        )?;
    }
    let is_empty = last.is_none() && !commit.end && commit.error.is_none() && commit.progress.is_none();
    let is_numbered = commit.sequence > commit.after || is_empty && commit.sequence == commit.after;
    require(is_numbered, "the sequence of a commit with changes must be above `after`")
}

fn check_step(step: &NewStep) -> Result<(), Problem> {
    let NewStep { name, kind, value, .. } = step;
    let prefix_bytes = if *kind == StepKind::Undo { limits::UNDO_PREFIX.len() } else { 0 };
    check_name("a step's name", name, prefix_bytes + limits::RUN_NAME_BYTES_MAX)?;
    check_size(&format!("the value of the step {name:?}"), value.as_deref(), limits::STEP_BYTES_MAX)?;
    check_count("children in a gather", step.children.len(), limits::STEPS_MAX as usize)?;
    let refuse = |rule: String| Err(invalid(format!("the step {name:?} {rule}"), "correct the function"));
    if step.delay_ms > Some(limits::RUN_DELAY_MS_MAX) {
        return refuse(format!("waits for longer than the limit of {} ms", limits::RUN_DELAY_MS_MAX));
    }
    if step.attempts_max.is_some_and(|attempts| !(1..=limits::ATTEMPTS_MAX).contains(&attempts)) {
        return refuse(format!("needs 1 to {} attempts", limits::ATTEMPTS_MAX));
    }
    if step.error.is_some() && (kind.waits() || *kind == StepKind::Child) {
        return refuse("has no attempts, and so no error".to_owned());
    }
    match kind {
        StepKind::Sleep if step.delay_ms.is_none() => refuse("needs the time of its sleep".to_owned()),
        StepKind::Child => {
            limits::check_id_part("the name of a child's step", name, limits::RUN_NAME_BYTES_MAX)?;
            limits::check_function(step.function.as_deref().unwrap_or_default())?;
            check_arguments(value.as_deref(), step.key.as_deref())
        }
        _ => step
            .children
            .iter()
            .try_for_each(|name| check_name("a child's name", name, limits::RUN_NAME_BYTES_MAX)),
    }
}

pub(crate) fn commit(
    draft: &mut Draft<'_>,
    keys: &RunKeys,
    job: &Operation,
    commit: &Commit,
) -> Planned<Decision> {
    let mut needed = vec![keys.part(Part::Header)];
    for step in &commit.steps {
        needed.push(keys.named(Part::Step, &step.name));
        match step.kind {
            StepKind::Wait => needed.push(keys.named(Part::Signal, &step.name)),
            StepKind::Child => needed.push(child_keys(keys, step).part(Part::Header)),
            _ => {}
        }
    }
    draft.need(needed)?;
    let mut run = draft.run(keys)?.ok_or_else(fenced)?;
    let mut owner = run.header.owner.ok_or_else(fenced)?;
    let is_owner = (owner.offset, owner.token) == (job.offset, job.token);
    let is_check = commit.sequence == commit.after;
    if is_owner && owner.sequence == commit.sequence && (is_check || !has_bug!(OwnerNotCounted)) {
        return repeat(draft, &run, commit);
    }
    let is_next = owner.sequence == commit.after || has_bug!(OwnerNotCounted);
    let is_valid = (is_owner && is_next) || (!is_owner && has_bug!(StepIgnoresOwner));
    if !is_valid || is_check || run.header.state != State::Running {
        types::mark!("run_commit_fenced");
        return Err(fenced().into());
    }
    if is_owner {
        owner.sequence = commit.sequence;
        run.header.owner = Some(owner);
    }

    let had_error = run.header.error.is_some();
    if let (Some(message), false) = (&commit.error, had_error) {
        run.header.error = Some(Failure { message: cut(message), step: commit.failed_step.clone() });
    }
    if commit.progress.is_some() {
        run.header.progress.clone_from(&commit.progress);
    }
    let mut decided = None;
    for step in &commit.steps {
        let is_in_phase = if step.kind == StepKind::Undo { run.header.error.is_some() } else { !had_error };
        if !is_in_phase {
            let message =
                format!("the step {:?} is out of order: exactly the undo steps follow an error", step.name);
            return Err(invalid(message, "commit the error first, and then only undo steps").into());
        }
        decided = record(draft, &mut run, step)?;
    }
    if commit.end {
        let result = commit.result.as_deref().unwrap_or(NULL);
        let end = if run.header.error.is_some() { End::Unwound } else { End::Completed { result } };
        finish(draft, &mut run, end)?;
    }
    draft.own.user.clone_from(&commit.txn);
    draft.save(&mut run)?;
    if run.header.state == State::Waiting && has_bug!(WaitIgnoresInbox) {
        draft.compare_nothing();
    }
    let mut decision = decide(&run, commit, decided);
    decision.reply.ended = Some(run.header.state).filter(|state| state.has_ended());
    Ok(decision)
}

/// The outcome of a commit that is applied already, or that has no changes.
fn repeat(draft: &mut Draft<'_>, run: &Run, commit: &Commit) -> Planned<Decision> {
    if commit.sequence != commit.after {
        types::mark!("run_commit_repeated");
    }
    let mut decided = None;
    if let Some(step) = commit.steps.last().filter(|step| needs_answer(step)) {
        decided = draft.get::<StepRecord>(&run.keys.named(Part::Step, &step.name))?.map(|record| record.step);
    }
    Ok(decide(run, commit, decided))
}

fn decide(run: &Run, commit: &Commit, decided: Option<Step>) -> Decision {
    let header = &run.header;
    let decided = decided.filter(|_| header.state == State::Running);
    let has_gathered = decided.as_ref().is_some_and(|step| step.kind == StepKind::Gather);
    Decision {
        // The children have written their results since the worker's claim.
        steps_from: has_gathered.then(String::new),
        decided,
        cancels_children: header.is_cancelled
            && header.children > 0
            && (commit.end || commit.error.is_some()),
        ..Decision::for_owner(header)
    }
}

/// Records a step. Returns it if the node has decided its outcome.
fn record(draft: &mut Draft<'_>, run: &mut Run, new: &NewStep) -> Planned<Option<Step>> {
    // The cancellation has looked for children already.
    if new.kind == StepKind::Child && run.header.is_cancelled {
        return Ok(None);
    }
    let key = run.keys.named(Part::Step, &new.name);
    let mut step = match draft.get::<StepRecord>(&key)? {
        None => first_record(run, new)?,
        Some(StepRecord { step, .. }) if is_open(&step) => step,
        Some(_) => {
            let message = format!("the run has recorded a step with the name {:?} already", new.name);
            return Err(invalid(message, "give each step of a run its own name, such as by a counter").into());
        }
    };
    if step.attempts == 0 {
        step.started_ms = draft.now_ms.saturating_sub(new.duration_ms);
    }
    (step.kind, step.state, step.ended_ms) = (new.kind, StepState::Waiting, None);
    run.header.has_undone |= new.kind == StepKind::Undo;
    match (new.kind, &new.error) {
        (StepKind::Sleep | StepKind::Wait | StepKind::Gather, _) => {
            let children =
                Vec::from_iter(std::collections::BTreeSet::from_iter(new.children.iter().cloned()));
            let delay_ms = new.delay_ms.filter(|_| new.kind != StepKind::Gather);
            return waits::begin(draft, run, StepRecord { step, children }, delay_ms);
        }
        (StepKind::Child, _) => step.child = Some(start_child(draft, run, new, step.number)?),
        (_, Some(error)) => fail_attempt(draft, run, new, &mut step, error)?,
        (_, None) => {
            step.value = new.value.clone().filter(|_| new.kind != StepKind::Undo);
            add_bytes(run, step.value.as_deref().unwrap_or_default())?;
            (step.state, step.ended_ms) = (StepState::Completed, Some(draft.now_ms));
            step.attempts += 1;
        }
    }
    let record = StepRecord::from(step);
    draft.put(key, &record);
    Ok(new.error.is_some().then_some(record.step))
}

/// Whether a worker may record the step again. Under the planted bugs, nothing else would stop a second commit.
fn is_open(step: &Step) -> bool {
    let is_recorded = step.state.is_final() || step.kind == StepKind::Child;
    !is_recorded || has_bug!(StepIgnoresOwner) || has_bug!(OwnerNotCounted)
}

fn first_record(run: &mut Run, new: &NewStep) -> Result<Step, Problem> {
    // A run at its limit can still undo each step.
    let steps_max = if new.kind == StepKind::Undo { 2 * limits::STEPS_MAX } else { limits::STEPS_MAX };
    if run.header.steps >= steps_max {
        let message = format!("the run has reached its limit of {} steps", limits::STEPS_MAX);
        return Err(invalid(message, "move work into children, or start a new run from a transaction step"));
    }
    run.header.steps += 1;
    Ok(Step { name: new.name.clone(), number: run.header.steps - 1, ..Step::default() })
}

/// Counts a value towards the run's size.
pub(crate) fn add_bytes(run: &mut Run, value: &str) -> Result<(), Problem> {
    run.header.bytes += value.len() as u64;
    if run.header.bytes <= limits::RUN_BYTES_MAX {
        return Ok(());
    }
    let message =
        format!("the run's values would have more than the limit of {} bytes", limits::RUN_BYTES_MAX);
    Err(invalid(message, "store large data in keys of your own, and pass their names"))
}

/// Fails a step after its last attempt, and otherwise begins its backoff.
fn fail_attempt(
    draft: &mut Draft<'_>,
    run: &mut Run,
    new: &NewStep,
    step: &mut Step,
    error: &str,
) -> Planned<()> {
    step.attempts += 1;
    step.error = Some(cut(error));
    if step.attempts >= new.attempts_max.unwrap_or(limits::ATTEMPTS_DEFAULT) || run.header.is_interrupted() {
        (step.state, step.ended_ms) = (StepState::Failed, Some(draft.now_ms));
        if new.kind != StepKind::Undo {
            return Ok(());
        }
        // Later undo steps may depend on this one, so they wait for the run's resumption.
        let message = cut(&format!("the step {:?} has failed: {error}", new.name));
        return finish(draft, run, End::Halted(Failure { message, step: Some(new.name.clone()) }));
    }
    let first_ms = new.delay_ms.unwrap_or(BACKOFF_MS_DEFAULT);
    let doubled_ms = first_ms.saturating_mul(2u64.saturating_pow(step.attempts - 1));
    let full_ms = doubled_ms.min(first_ms.max(BACKOFF_MAX_MS_DEFAULT));
    // The jitter separates the runs that one outage has failed.
    let delay_ms =
        full_ms - xxh3_64_with_seed(run.keys.digest.as_bytes(), step.attempts.into()) % (full_ms / 2 + 1);
    let due_ms = Some(draft.now_ms.saturating_add(delay_ms));
    run.header.state = State::Waiting;
    run.header.wait = Some(Wait { step: new.name.clone(), kind: new.kind, due_ms, has_timer: false });
    // A failed job keeps the order of its key, and counts for the key's breaker.
    match &mut run.header.owner {
        Some(owner) if owner.attempt < JOB_ATTEMPTS_MAX && delay_ms <= JOB_DELAY_MS_MAX => {
            owner.backoff_ms = Some(delay_ms);
        }
        _ => set_timer(draft, run),
    }
    Ok(())
}

fn child_keys(parent: &RunKeys, step: &NewStep) -> RunKeys {
    let RunName { function, id } = parent.name.as_ref().expect("a worker names its run");
    let id = format!("{id}{SEPARATOR}{function}{SEPARATOR}{}", step.name);
    RunKeys::of(step.function.as_deref().unwrap_or_default(), &id)
}

fn start_child(draft: &mut Draft<'_>, run: &mut Run, step: &NewStep, number: u32) -> Planned<RunName> {
    let keys = child_keys(&run.keys, step);
    let name = keys.name.clone().expect("a child has a name");
    if name.id.len() > limits::CHILD_ID_BYTES_MAX {
        let message =
            format!("the child's ID would exceed the limit of {} bytes", limits::CHILD_ID_BYTES_MAX);
        return Err(
            invalid(message, "nest fewer children, or start a new run from a transaction step").into()
        );
    }
    // A run is deleted only after its children, so only a repetition under a planted bug finds the child.
    if draft.run(&keys)?.is_some() {
        return Err(invalid(format!("the child {:?} exists already", name.id), "rename its step").into());
    }
    let traceparent = run.header.traceparent.clone();
    let new = NewRun { id: name.id.clone(), input: step.value.clone(), key: step.key.clone(), traceparent };
    let parent =
        Parent { name: run.header.name.clone(), step: step.name.clone(), number, counts_failure: None };
    create(draft, &keys, &new, Some(parent))?;
    draft.put(run.keys.named(Part::Open, &step.name), &false);
    run.header.children += 1;
    Ok(name)
}
