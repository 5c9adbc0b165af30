//! A worker's request about runs. An operation that is malformed or not permitted fails alone.

use std::collections::BTreeSet;

use axum::{body::Body, response::Response};
use futures_util::future::join_all;
use gateway::runs::{Right, RunCaller};
use quorate_api::runs::{
    self as api, RunClaim, RunCommit, RunOperation, RunOutcome, RunOutcomes, RunVerdict,
};
use runs::{Action, Claim, ClaimedRun, Commit, NewStep, Operation, Reply, StepKind, Verdict};
use types::unexpected;

use super::{caller, check_count, document, json, repeatable};
use crate::{
    HttpProblem, RequestState, receipt,
    streams::call::{Call, of_problem},
    txn::{self, invalid_field},
};

// The crate of the bodies is published alone, so it has its own copies of the limits.
const _: () = {
    assert!(api::RUNS_MAX == runs::limits::RUNS_MAX);
    assert!(api::COMMIT_STEPS_MAX == runs::limits::COMMIT_STEPS_MAX);
    assert!(api::RUN_NAME_BYTES_MAX == runs::limits::RUN_NAME_BYTES_MAX);
    assert!(api::STEP_BYTES_MAX == runs::limits::STEP_BYTES_MAX);
    assert!(api::PROGRESS_BYTES_MAX == runs::limits::PROGRESS_BYTES_MAX);
    assert!(api::ERROR_BYTES_MAX == runs::limits::ERROR_BYTES_MAX);
};

/// `POST functions/{function}/work`.
pub(super) async fn work(state: RequestState, call: Call, body: Body) -> Result<Response, HttpProblem> {
    let (api::RunOperations { operations }, _memory) = document(&call, body).await?;
    check_count("operations", operations.len())?;
    let (caller, name) = (caller(&state, &call)?, call.name());
    let function = caller.function(&name, Right::Work).await?;
    // A denial waits for a proof of the rights, so the checks run at once.
    let mut checks = Vec::new();
    for (number, operation) in operations.into_iter().enumerate() {
        checks.push(checked(&caller, operation, number));
    }
    let (mut accepted, mut refusals) = (Vec::new(), Vec::new());
    for result in join_all(checks).await {
        refusals.push(result.map(|operation| accepted.push(operation)).err());
    }
    let (replies, receipt) = function.work(accepted).await.map_err(repeatable)?;
    let mut replies = replies.into_iter();
    let outcomes = Vec::from_iter(refusals.into_iter().map(|refusal| {
        outcome(match refusal {
            Some(problem) => Err(problem),
            None => replies.next().unwrap_or_else(|| Err(unexpected())).map_err(repeatable),
        })
    }));
    Ok(receipt::ok(&receipt, |receipt| RunOutcomes { outcomes, receipt }))
}

async fn checked(
    caller: &RunCaller<'_>,
    operation: RunOperation,
    number: usize,
) -> Result<Operation, HttpProblem> {
    let RunOperation { id, offset, token, claim, commit, steps_after } = operation;
    let action = match (claim, commit, steps_after) {
        (Some(RunClaim { version, attempt, timestamp_ms }), None, None) => {
            Action::Claim(Claim { version, attempt, timestamp_ms })
        }
        (None, Some(commit), None) => Action::Commit(Box::new(checked_commit(caller, commit, number).await?)),
        (None, None, Some(name)) => Action::StepsAfter(name),
        _ => {
            let reason = "it needs exactly one of claim, commit and steps_after";
            return Err(invalid_field(&format!("operations[{number}]"), reason));
        }
    };
    Ok(Operation { id, offset, token, action })
}

/// The right to work covers neither a step's transaction nor the start of a child.
async fn checked_commit(
    caller: &RunCaller<'_>,
    commit: RunCommit,
    number: usize,
) -> Result<Commit, HttpProblem> {
    let RunCommit { after, sequence, steps, txn, progress, error, failed_step, end, result } = commit;
    let Some(steps) = steps.into_iter().map(new_step).collect::<Option<Vec<NewStep>>>() else {
        return Err(invalid_field(
            &format!("operations[{number}].commit.steps"),
            "a step has an unknown kind",
        ));
    };
    let children = BTreeSet::from_iter(steps.iter().filter_map(|step| step.function.clone()));
    for function in children {
        caller.check(&function, Right::Start).await.map_err(of_problem)?;
    }
    let txn = match txn {
        Some(document) => {
            Some(txn::of_step(caller, document, &format!("operations[{number}].commit.txn")).await?)
        }
        None => None,
    };
    Ok(Commit { after, sequence, steps, txn, progress, error, failed_step, end, result })
}

fn new_step(step: api::NewStep) -> Option<NewStep> {
    let api::NewStep {
        name,
        kind,
        value,
        duration_ms,
        error,
        attempts_max,
        delay_ms,
        function,
        key,
        children,
    } = step;
    let kind = match kind {
        api::StepKind::Step => StepKind::Step,
        api::StepKind::Transaction => StepKind::Transaction,
        api::StepKind::Undo => StepKind::Undo,
        api::StepKind::Sleep => StepKind::Sleep,
        api::StepKind::Wait => StepKind::Wait,
        api::StepKind::Child => StepKind::Child,
        api::StepKind::Gather => StepKind::Gather,
        api::StepKind::Other => return None,
    };
    Some(NewStep { name, kind, value, duration_ms, error, attempts_max, delay_ms, function, key, children })
}

fn outcome(result: Result<Reply, HttpProblem>) -> RunOutcome {
    let Reply { verdict, stopping, run, steps, next, ended: _ } = match result {
        Ok(reply) => reply,
        Err(problem) => return RunOutcome { problem: Some(problem.details()), ..RunOutcome::default() },
    };
    let (verdict, delay_ms) = match verdict {
        Verdict::Continue => (RunVerdict::Continue, None),
        Verdict::Conflict => (RunVerdict::Conflict, None),
        Verdict::Ack => (RunVerdict::Ack, None),
        Verdict::Snooze { delay_ms } => (RunVerdict::Snooze, Some(delay_ms)),
        Verdict::Fail { delay_ms } => (RunVerdict::Fail, Some(delay_ms)),
    };
    let run = run.map(|ClaimedRun { input, version, idempotency_prefix }| api::ClaimedRun {
        input,
        version,
        idempotency_prefix,
    });
    let steps = steps.into_iter().map(json::step).collect();
    RunOutcome { verdict: Some(verdict), problem: None, delay_ms, stopping, run, steps, next }
}
