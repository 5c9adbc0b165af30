//! A worker's request.

use std::time::Duration;

use axum::{body::Body, http::Method, response::Response};
use futures_util::future::join;
use gateway::streams::{NodeStreams, follow_session};
use quorate_api::{
    limits::EXACT_MAX,
    streams::{
        self as api, LEASE_MS_DEFAULT, TakenJob, WAIT_MS_MAX, WORK_TRANSACTIONS_MAX, WorkAnswer, WorkRequest,
    },
};
use stream::{
    JobAction, JobHolder, JobOutcome, JobToken, Partition, Query,
    consume::{
        Streams,
        jobs::{Job, Work, WorkFailure, WorkResult},
    },
    limits::{
        JOB_DELAY_MS_MAX, JOB_ERROR_BYTES_MAX, JOB_STREAMS_MAX, JOBS_MAX, LEASE_MS_MAX, NAME_BYTES_MAX,
    },
};
use tokio::time::{Instant, timeout_at};
use types::{Applied, ErrorCode, Problem, Receipt};

use super::{
    RESPONSE_BYTES, record_of,
    transactions::{self, TransactionResult, Transactions},
};
use crate::{
    HttpProblem, RequestState, body, receipt,
    route::{
        Content, Parameter, Route, WRITE_ERRORS,
        parameters::{ACK, DEADLINE, KEYSPACE, SESSION},
    },
    streams::{
        CHANGE_ERRORS, GROUP,
        call::{self, Call},
        partial,
    },
    txn::{self, invalid_field},
    wait::Wait,
};

/// Largest request, in bytes: the most results, each with an error of some pages.
const DOCUMENT_BYTES_MAX: usize = 8 * 1024 * 1024;

const REPEATED: Parameter = call::REPEATED.described(
    "Send `true` if the outcome of an earlier request with these transactions is unknown. Their errors then say \
     whether either request may have applied them.",
);

pub(super) fn routes() -> Vec<Route> {
    let path = "/v1/keyspaces/{keyspace}/groups/{group}/work";
    let summary =
        "Apply a worker's results and transactions for the jobs of a shared group, and take further jobs";
    vec![
        Route::new(Method::POST, path, work, "work", summary)
            .parameters(&[KEYSPACE, GROUP, ACK, SESSION, DEADLINE, REPEATED])
            .body(Content::json::<WorkRequest>(""))
            .response(200, Content::json::<WorkAnswer>("The jobs, and the effect of each result."))
            .errors(WRITE_ERRORS)
            .errors(CHANGE_ERRORS),
    ]
}

/// `POST groups/{group}/work`.
async fn work(state: RequestState, call: Call, body: Body) -> Result<Response, HttpProblem> {
    let document = body::read(&state, call.headers(), body, call.deadline(), DOCUMENT_BYTES_MAX).await?;
    let (mut work, transactions) =
        parse(call.name(), txn::parse_object(&document.bytes)?, document.bytes.len())?;
    // The memory stays reserved while transactions run, but not during a wait for jobs.
    let _document = work.has_transactions.then_some(document);
    let wait = Wait::of(&state, if work.has_transactions { 0 } else { work.wait_ms });
    work.wait_ms = wait.ms;
    let until = Instant::now() + Duration::from_millis(work.wait_ms);
    let call = call.strong().waiting(work.wait_ms);
    let (node, access) = (state.node()?, call.streams()?.partial(true));
    work.is_sharded = access.known_shards().await? > 1;
    let queue = || (call.keyspace().to_owned(), work.group.clone(), work.streams.clone());
    let turn = || timeout_at(until, call.turnstiles().pass(queue()));
    let working = async {
        if work.has_transactions && work.results.is_empty() && work.max == 0 && !work.is_repeated {
            return Ok(WorkResult::default());
        }
        tokio::select! {
            worked = state.api.rounds.work(&access, &work, turn) => worked,
            error = call.stopped(), if work.wait_ms > 0 && work.results.is_empty() => Err(WorkFailure { error, is_begun: true }),
        }
    };
    // The take does not depend on the transactions, so their entries share a write of the log.
    let (transacted, worked) = join(transactions.run(&call, &node, work.lease_ms), working).await;
    let after_transactions =
        |problem: HttpProblem| problem.after_effects(transactions::may_have_effects(&transacted));
    let WorkResult { outcomes, jobs, removed, is_limited, is_undecided, unavailable } =
        worked.map_err(failed).map_err(after_transactions)?;
    if is_undecided {
        let detail =
            "no job was taken, but one may be ready: the queue is still reading the keys of its jobs";
        let next_step =
            "send the request again; `unlabelled` in `quorate jobs show` counts the remaining jobs";
        return Err(Problem::not_applied(ErrorCode::Unavailable, detail, next_step).into());
    }
    let receipt = whole_receipt(&call, &access, &transacted)
        .await
        .map_err(HttpProblem::from)
        .map_err(after_transactions)?;
    wait.check(work.max > 0 && jobs.is_empty() && outcomes.is_empty() && removed == 0)?;
    let taken =
        |job: Job| TakenJob { token: job.span.token, attempt: job.span.attempts, record: record_of(job) };
    Ok(receipt::ok(&receipt, |receipt| WorkAnswer {
        jobs: jobs.into_iter().map(taken).collect(),
        results: outcomes.into_iter().map(|outcome| name_of(outcome).to_owned()).collect(),
        transactions: transacted.into_iter().map(transactions::in_body).collect(),
        removed,
        limited: is_limited,
        unavailable: partial::in_body(unavailable),
        receipt,
    }))
}

/// The receipt of the results and the take, or else of a transaction. Its session has seen all transactions.
async fn whole_receipt(
    call: &Call,
    access: &NodeStreams,
    transacted: &[TransactionResult],
) -> Result<Receipt, Problem> {
    let of_transactions = || transacted.iter().filter_map(transactions::receipt_of);
    let mut receipt = match access.receipt().ok().or_else(|| of_transactions().next().cloned()) {
        Some(receipt) => receipt,
        // The request has only transactions, and the keyspace has decided none of them.
        None => {
            access.query(Query::Version).await?;
            access.receipt()?
        }
    };
    of_transactions()
        .for_each(|other| follow_session(&mut receipt.session, &call.options().session, &other.session));
    Ok(receipt)
}

fn failed(WorkFailure { error, is_begun }: WorkFailure<Problem>) -> HttpProblem {
    if is_begun || error.applied != Applied::NotApplied {
        let next_step = "send the same request again, with \"repeated\": true".into();
        return Problem { applied: Applied::Unknown, next_step, ..error }.into();
    }
    if error.code == ErrorCode::PermissionDenied {
        let next_step =
            format!("{}; a take needs write only while the stream's groups lack its group", error.next_step);
        return call::of_problem(Problem { next_step, ..error });
    }
    call::of_problem(error)
}

fn name_of(outcome: JobOutcome) -> &'static str {
    match outcome {
        JobOutcome::Applied => "applied",
        JobOutcome::Finished => "finished",
        JobOutcome::Fenced => "fenced",
        JobOutcome::NoDeadLetter => "no_dead_letter",
    }
}

fn parse(group: String, request: WorkRequest, bytes: usize) -> Result<(Work, Transactions), HttpProblem> {
    let WorkRequest { mut streams, member, max, wait_ms, lease_ms, take_id, repeated, results, transactions } =
        request;
    let has_transactions = !transactions.is_empty();
    let lease_ms = lease_ms.unwrap_or(LEASE_MS_DEFAULT);
    for (field, what, value, limits) in [
        ("streams", "their number", streams.len() as u64, u64::from(max > 0)..=JOB_STREAMS_MAX as u64),
        ("member", "its length in bytes", member.len() as u64, 0..=NAME_BYTES_MAX as u64),
        ("max", "it", max, 0..=JOBS_MAX),
        ("wait_ms", "it", wait_ms, 0..=WAIT_MS_MAX),
        ("lease_ms", "it", lease_ms, 1..=LEASE_MS_MAX),
        ("take_id", "it", take_id.unwrap_or(0), 0..=EXACT_MAX),
        ("results", "their number", results.len() as u64, 0..=JOBS_MAX),
        ("transactions", "their number", transactions.len() as u64, 0..=WORK_TRANSACTIONS_MAX as u64),
    ] {
        if !limits.contains(&value) {
            return Err(invalid_field(
                field,
                format!("{what} must be within {} to {}", limits.start(), limits.end()),
            ));
        }
    }
    if max == 0
        && !streams.is_empty()
        && results.is_empty()
        && !has_transactions
        && take_id.is_none()
        && !repeated
    {
        return Err(invalid_field("max", "a take needs the most jobs that it may get, such as 1"));
    }
    if repeated && max > 0 && take_id.is_none() {
        return Err(invalid_field("take_id", "a repeated take needs the number of the first"));
    }
    let mut named = std::collections::BTreeSet::new();
    streams.retain(|name| named.insert(name.clone()));
    let work = Work {
        group,
        results: results.into_iter().enumerate().map(result).collect::<Result<_, _>>()?,
        has_transactions,
        streams,
        holder: JobHolder { member, take_id },
        is_repeated: repeated,
        max,
        bytes: RESPONSE_BYTES,
        wait_ms,
        lease_ms,
        is_sharded: false,
    };
    Ok((work, Transactions::parse(transactions, bytes)?))
}

fn result((number, result): (usize, api::JobResult)) -> Result<(JobToken, JobAction), HttpProblem> {
    let api::JobResult { stream, partition, offset, token, action, delay_ms, error, scope } = result;
    let invalid = |field, reason: &str| Err(invalid_field(&format!("results[{number}].{field}"), reason));
    if delay_ms > Some(JOB_DELAY_MS_MAX) {
        return invalid("delay_ms", &format!("it must be at most {JOB_DELAY_MS_MAX}, which is 30 days"));
    }
    if scope.is_some() && action != api::JobAction::Snooze {
        return invalid("scope", "only snooze has it");
    }
    let start_of = |error: Option<String>| {
        let mut error = error.unwrap_or_default();
        error.truncate(error.floor_char_boundary(JOB_ERROR_BYTES_MAX));
        error
    };
    let action = match (action, delay_ms, error) {
        (api::JobAction::Ack, None, None) => JobAction::Ack,
        (api::JobAction::Renew, None, None) => JobAction::Renew,
        (api::JobAction::Release, None, None) => JobAction::Release,
        (api::JobAction::Snooze, Some(delay_ms), None) => match scope {
            Some(api::SnoozeScope::Key) => JobAction::SnoozeKey { delay_ms },
            Some(api::SnoozeScope::Job) | None => JobAction::Snooze { delay_ms },
        },
        (api::JobAction::Snooze, None, _) => return invalid("delay_ms", "snooze needs it"),
        (api::JobAction::Fail, delay_ms, error) => JobAction::Fail { error: start_of(error), delay_ms },
        (api::JobAction::Reject, None, error) => JobAction::Reject { error: start_of(error) },
        (api::JobAction::Reject, ..) | (_, _, None) => {
            return invalid("delay_ms", "only snooze and fail have it");
        }
        _ => return invalid("error", "only fail and reject have it"),
    };
    Ok((JobToken { at: Partition::new(stream, partition), offset, token }, action))
}
