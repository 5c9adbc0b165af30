//! Runs in the bodies of requests and responses.

use quorate_api::{receipt::Receipt, runs as api};
use runs::{Counts, Details, Function, NewRun, Results, RunName, State, Status, Step, StepKind, StepState};

pub(crate) fn new_run(api::NewRun { id, input, key, traceparent }: api::NewRun) -> NewRun {
    NewRun { id, input, key, traceparent }
}

pub(super) fn state(state: State) -> api::RunState {
    match state {
        State::Queued => api::RunState::Queued,
        State::Running => api::RunState::Running,
        State::Waiting => api::RunState::Waiting,
        State::Completed => api::RunState::Completed,
        State::Failed => api::RunState::Failed,
        State::Cancelled => api::RunState::Cancelled,
    }
}

fn name(RunName { function, id }: RunName) -> api::RunName {
    api::RunName { function, id }
}

pub(super) fn status(run: Status) -> api::RunStatus {
    api::RunStatus {
        function: run.function,
        id: run.id,
        state: state(run.state),
        key: run.key,
        version: run.version,
        progress: run.progress,
        error: run.error,
        failed_step: run.failed_step,
        waits_for: run.waits_for,
        due_ms: run.due_ms,
        cancel_requested: run.cancel_requested,
        steps: run.steps,
        children: run.children,
        children_ended: run.children_ended,
        children_failed: run.children_failed,
        parent: run.parent.map(name),
        created_ms: run.created_ms,
        ended_ms: run.ended_ms,
    }
}

pub(super) fn step(step: Step) -> api::RunStep {
    api::RunStep {
        name: step.name,
        number: step.number,
        kind: match step.kind {
            StepKind::Step => api::StepKind::Step,
            StepKind::Transaction => api::StepKind::Transaction,
            StepKind::Undo => api::StepKind::Undo,
            StepKind::Sleep => api::StepKind::Sleep,
            StepKind::Wait => api::StepKind::Wait,
            StepKind::Child => api::StepKind::Child,
            StepKind::Gather => api::StepKind::Gather,
        },
        state: match step.state {
            StepState::Waiting => api::StepState::Waiting,
            StepState::Completed => api::StepState::Completed,
            StepState::Failed => api::StepState::Failed,
            StepState::TimedOut => api::StepState::TimedOut,
            StepState::Cancelled => api::StepState::Cancelled,
        },
        value: step.value,
        error: step.error,
        attempts: step.attempts,
        started_ms: step.started_ms,
        ended_ms: step.ended_ms,
        child: step.child.map(name),
    }
}

pub(super) fn details(
    Details { run, input, result, steps, next }: Details,
    receipt: Receipt,
) -> api::RunDetails {
    api::RunDetails {
        run: status(run),
        input,
        result,
        steps: steps.into_iter().map(step).collect(),
        next,
        receipt,
    }
}

pub(super) fn results(Results { runs, missing }: Results, receipt: Receipt) -> api::RunResults {
    let runs = runs.into_iter().map(|(run, result)| api::EndedRun { run: status(run), result }).collect();
    api::RunResults { runs, missing, receipt }
}

pub(super) fn function((Function { name, retention_s }, counts): (Function, Counts)) -> api::FunctionInfo {
    api::FunctionInfo {
        name,
        retention_s,
        queued: counts.of(State::Queued),
        running: counts.of(State::Running),
        waiting: counts.of(State::Waiting),
        overdue: counts.overdue,
        completed: counts.of(State::Completed),
        failed: counts.of(State::Failed),
        cancelled: counts.of(State::Cancelled),
        partial: counts.is_partial,
    }
}
