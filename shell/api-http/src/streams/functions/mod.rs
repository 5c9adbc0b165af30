//! Durable functions: the requests that start, read and mend runs.

mod json;
mod work;

use std::time::Duration;

use axum::{body::Body, http::Method, response::Response};
use gateway::{
    CallResult,
    runs::{Right, RunCaller},
};
use quorate_api::{
    runs::{
        AdvanceRequest, FunctionDeclared, FunctionList, RUNS_MAX, ResultsRequest, RunChanged, RunDeletion,
        RunDetails, RunOperations, RunOutcomes, RunPage, RunRequest, RunResults, RunsStarted, SignalRequest,
        StartRequest, StartedRun, TimeAdvanced,
    },
    streams::WAIT_MS_MAX,
};
use runs::{Filter, State};
use serde::de::DeserializeOwned;
use serde_json::json;
use tokio::time::Instant;
use types::Problem;

pub(crate) use json::new_run;

use super::{
    CHANGE_ERRORS,
    call::{Call, WithQuery, of_problem, text},
};
use crate::{
    HttpProblem, RequestState,
    body::BufferedBody,
    params::{self, Query},
    receipt,
    route::{
        Content, Parameter, READ_ERRORS, Route, WRITE_ERRORS,
        parameters::{self, ACK, AFTER, DEADLINE, KEYSPACE, READ, SESSION},
    },
    txn::{invalid_field, parse_object},
    wait::Wait,
};

/// Largest request, in bytes: the values of a commit, which JSON escapes a second time.
const DOCUMENT_BYTES_MAX: usize = 8 * 1024 * 1024;
/// Number of the runs on a page, unless the request states another.
const PAGE_RUNS: u32 = 20;

const FUNCTION: Parameter = Parameter::path(
    "function",
    || json!({"type": "string", "minLength": 1, "example": "order"}),
    "Name of the function.",
);

const ID: Parameter =
    Parameter::query("id", || json!({"type": "string", "minLength": 1, "example": "17"}), "The run's ID.")
        .required();

const STATE: Parameter = Parameter::query(
    "state",
    || parameters::words(&State::ALL, State::name),
    "Include only the runs in this state.",
);

const KEY: Parameter = Parameter::query("key", parameters::text, "Include only the runs with this key.");

const LIMIT: Parameter = Parameter::query(
    "limit",
    || json!({"type": "integer", "minimum": 1, "maximum": RUNS_MAX, "default": PAGE_RUNS}),
    "Maximum number of runs; a page may have fewer.",
);

const STRONG: Parameter = READ.described("Every level gets a strong read.");

pub(super) fn routes() -> Vec<Route> {
    let reading = |route: Route, own: &[Parameter]| {
        route.parameters(own).parameters(&[STRONG, SESSION, DEADLINE]).errors(READ_ERRORS)
    };
    let changing = |route: Route| {
        route
            .parameters(&[KEYSPACE, FUNCTION, ACK, SESSION, DEADLINE])
            .errors(WRITE_ERRORS)
            .errors(CHANGE_ERRORS)
    };
    let changed = || Content::json::<RunChanged>("The run was changed, or needed no change.");
    let of_run = |route| changing(route).body(Content::json::<RunRequest>("")).response(200, changed());
    let mut routes = Vec::new();

    let (path, summary) =
        ("/v1/keyspaces/{keyspace}/functions", "List the durable functions, and count their runs");
    let route = reading(Route::new(Method::GET, path, functions, "listFunctions", summary), &[KEYSPACE]);
    routes.push(route.response(200, Content::json::<FunctionList>("The functions.")));

    let path = "/v1/keyspaces/{keyspace}/functions/{function}";
    let route =
        changing(Route::new(Method::PUT, path, declare, "declareFunction", "Create a function's queue"));
    routes.push(route.response(200, Content::json::<FunctionDeclared>("The queue exists.")));

    let (path, summary) = ("/v1/keyspaces/{keyspace}/functions/{function}/start", "Start runs of a function");
    let route = changing(Route::new(Method::POST, path, start, "startRuns", summary));
    let started = Content::json::<RunsStarted>("The runs exist.");
    routes.push(route.body(Content::json::<StartRequest>("")).response(200, started));

    let path = "/v1/keyspaces/{keyspace}/functions/{function}/runs";
    let route = Route::new(Method::GET, path, list, "listRuns", "List a function's runs");
    let page = Content::json::<RunPage>("A page of runs.");
    routes.push(reading(route, &[KEYSPACE, FUNCTION, STATE, KEY, AFTER, LIMIT]).response(200, page));

    let path = "/v1/keyspaces/{keyspace}/functions/{function}/run";
    let route = Route::new(Method::GET, path, show, "getRun", "Read a run, with its values and steps");
    let details = Content::json::<RunDetails>("The run.");
    routes.push(reading(route, &[KEYSPACE, FUNCTION, ID, AFTER]).response(200, details));

    let path = "/v1/keyspaces/{keyspace}/functions/{function}/results";
    let route =
        Route::new(Method::POST, path, results, "getRunResults", "Wait until any of these runs has ended")
            .parameters(&[KEYSPACE, FUNCTION, SESSION, DEADLINE])
            .errors(READ_ERRORS);
    let ended = Content::json::<RunResults>("The runs that have ended; none if the wait is over.");
    routes.push(route.body(Content::json::<ResultsRequest>("")).response(200, ended));

    let path = "/v1/keyspaces/{keyspace}/functions/{function}/signal";
    let route = changing(Route::new(Method::POST, path, signal, "signalRun", "Send a named signal to a run"));
    routes.push(route.body(Content::json::<SignalRequest>("")).response(200, changed()));

    let path = "/v1/keyspaces/{keyspace}/functions/{function}/cancel";
    routes.push(of_run(Route::new(
        Method::POST,
        path,
        cancel,
        "cancelRun",
        "Cancel a run and its descendants",
    )));

    let path = "/v1/keyspaces/{keyspace}/functions/{function}/resume";
    routes.push(of_run(Route::new(
        Method::POST,
        path,
        resume,
        "resumeRun",
        "Repeat the step that failed a run",
    )));

    let path = "/v1/keyspaces/{keyspace}/functions/{function}/delete";
    let route =
        changing(Route::new(Method::POST, path, delete, "deleteRun", "Delete a run and its descendants"));
    routes.push(route.body(Content::json::<RunDeletion>("")).response(200, changed()));

    let path = "/v1/keyspaces/{keyspace}/functions/{function}/advance";
    let summary = "Bring the deadlines of a function's waiting runs nearer, for a test";
    let route = changing(Route::new(Method::POST, path, advance, "advanceRuns", summary));
    let moved = Content::json::<TimeAdvanced>("The deadlines were moved. A repetition moves them again.");
    routes.push(route.body(Content::json::<AdvanceRequest>("")).response(200, moved));

    let path = "/v1/keyspaces/{keyspace}/functions/{function}/work";
    let summary = "Claim runs and record their steps, as a worker";
    let route = changing(Route::new(Method::POST, path, work::work, "workOnRuns", summary));
    let outcomes = Content::json::<RunOutcomes>("The outcome of each operation.");
    routes.push(route.body(Content::json::<RunOperations>("")).response(200, outcomes));
    routes
}

fn caller<'a>(state: &'a RequestState, call: &'a Call) -> Result<RunCaller<'a>, Problem> {
    let (keyspace, options, deadline) = (call.keyspace(), call.options(), call.deadline());
    Ok(RunCaller { runs: state.runs(), node: state.node()?, keyspace, options, deadline })
}

/// The error of a request that is safe to repeat, whatever its outcome.
fn repeatable(problem: Problem) -> HttpProblem {
    of_problem(problem).under_key()
}

/// The document of a request. Its memory stays reserved while the other value lives.
async fn document<T: DeserializeOwned>(
    call: &Call,
    body: Body,
) -> Result<(T, BufferedBody<'_>), HttpProblem> {
    let buffered = call.body(body, DOCUMENT_BYTES_MAX).await?;
    Ok((parse_object(&buffered.bytes)?, buffered))
}

fn check_count(field: &str, count: usize) -> Result<(), HttpProblem> {
    if (1..=RUNS_MAX).contains(&count) {
        return Ok(());
    }
    Err(invalid_field(field, format!("their number must be within 1 to {RUNS_MAX}")))
}

fn optional_text(query: &mut Query, name: &str) -> Result<Option<String>, HttpProblem> {
    query.bytes(name).map(text).transpose()
}

fn changed(result: CallResult<(bool, State)>) -> Result<Response, HttpProblem> {
    let ((changed, state), receipt) = result.map_err(repeatable)?;
    Ok(receipt::ok(&receipt, |receipt| RunChanged { changed, state: Some(json::state(state)), receipt }))
}

/// `GET functions`.
async fn functions(state: RequestState, call: Call) -> Result<Response, HttpProblem> {
    let (counted, receipt) = caller(&state, &call)?.functions().await?;
    let functions = counted.into_iter().map(json::function).collect();
    Ok(receipt::ok(&receipt, |receipt| FunctionList { functions, receipt }))
}

/// `PUT functions/{function}`.
async fn declare(state: RequestState, call: Call) -> Result<Response, HttpProblem> {
    let (caller, name) = (caller(&state, &call)?, call.name());
    let (created, receipt) = caller.declare(&name).await.map_err(repeatable)?;
    Ok(receipt::ok(&receipt, |receipt| FunctionDeclared { created, receipt }))
}

/// `POST functions/{function}/start`.
async fn start(state: RequestState, call: Call, body: Body) -> Result<Response, HttpProblem> {
    let (StartRequest { runs }, _memory) = document(&call, body).await?;
    check_count("runs", runs.len())?;
    let (caller, name, runs) = (caller(&state, &call)?, call.name(), runs.into_iter().map(new_run).collect());
    let (started, receipt) =
        caller.function(&name, Right::Start).await?.start(runs).await.map_err(repeatable)?;
    let runs =
        started.into_iter().map(|(created, run)| StartedRun { created, run: json::status(run) }).collect();
    Ok(receipt::ok(&receipt, |receipt| RunsStarted { runs, receipt }))
}

/// `GET functions/{function}/runs`.
async fn list(state: RequestState, WithQuery(call, mut query): WithQuery) -> Result<Response, HttpProblem> {
    let named = |word: Vec<u8>| {
        let found = State::ALL.into_iter().find(|state| state.name().as_bytes() == word);
        found.ok_or_else(|| {
            params::malformed("state", &format!("one of {}", State::ALL.map(State::name).join(", ")))
        })
    };
    let filter = Filter {
        state: query.bytes("state").map(named).transpose()?,
        key: optional_text(&mut query, "key")?,
        after: optional_text(&mut query, "after")?,
        limit: query.number_or("limit", PAGE_RUNS, RUNS_MAX as u32)?,
    };
    query.end("state, key, after, limit, read")?;
    let (caller, name) = (caller(&state, &call)?, call.name());
    let ((runs, next), receipt) = caller.function(&name, Right::Read).await?.list(filter).await?;
    let runs = runs.into_iter().map(json::status).collect();
    Ok(receipt::ok(&receipt, |receipt| RunPage { runs, next, receipt }))
}

/// `GET functions/{function}/run`.
async fn show(state: RequestState, WithQuery(call, mut query): WithQuery) -> Result<Response, HttpProblem> {
    let id = optional_text(&mut query, "id")?.ok_or_else(|| params::malformed("id", "the ID of a run"))?;
    let after = optional_text(&mut query, "after")?;
    query.end("id, after, read")?;
    let (caller, name) = (caller(&state, &call)?, call.name());
    let (details, receipt) = caller.function(&name, Right::Read).await?.show(&id, after.as_deref()).await?;
    Ok(receipt::ok(&receipt, |receipt| json::details(details, receipt)))
}

/// `POST functions/{function}/results`.
async fn results(state: RequestState, call: Call, body: Body) -> Result<Response, HttpProblem> {
    let ResultsRequest { ids, wait_ms } = document(&call, body).await?.0;
    check_count("ids", ids.len())?;
    if wait_ms > WAIT_MS_MAX {
        return Err(invalid_field("wait_ms", format!("it must be within 0 to {WAIT_MS_MAX}")));
    }
    let wait = Wait::of(&state, wait_ms);
    let (until, call) = (Instant::now() + Duration::from_millis(wait.ms), call.waiting(wait.ms));
    let (caller, name) = (caller(&state, &call)?, call.name());
    let function = caller.function(&name, Right::Read).await?;
    let (results, receipt) = tokio::select! {
        results = function.results(&ids, until) => results?,
        problem = call.stopped(), if wait.ms > 0 => return Err(problem.into()),
    };
    wait.check(results.runs.is_empty() && results.missing.is_empty())?;
    Ok(receipt::ok(&receipt, |receipt| json::results(results, receipt)))
}

/// `POST functions/{function}/signal`.
async fn signal(state: RequestState, call: Call, body: Body) -> Result<Response, HttpProblem> {
    let (SignalRequest { id, name: signal, value }, _memory) = document(&call, body).await?;
    let (caller, name) = (caller(&state, &call)?, call.name());
    let function = caller.function(&name, Right::Start).await?;
    changed(function.signal(&id, &signal, value).await)
}

/// `POST functions/{function}/cancel`.
async fn cancel(state: RequestState, call: Call, body: Body) -> Result<Response, HttpProblem> {
    let RunRequest { id } = call.document(body).await?;
    let (caller, name) = (caller(&state, &call)?, call.name());
    changed(caller.function(&name, Right::Start).await?.cancel(&id).await)
}

/// `POST functions/{function}/resume`.
async fn resume(state: RequestState, call: Call, body: Body) -> Result<Response, HttpProblem> {
    let RunRequest { id } = call.document(body).await?;
    let (caller, name) = (caller(&state, &call)?, call.name());
    changed(caller.function(&name, Right::Mend).await?.resume(&id).await)
}

/// `POST functions/{function}/delete`.
async fn delete(state: RequestState, call: Call, body: Body) -> Result<Response, HttpProblem> {
    let RunDeletion { id, force } = call.document(body).await?;
    let (caller, name) = (caller(&state, &call)?, call.name());
    let (changed, receipt) =
        caller.function(&name, Right::Mend).await?.delete(&id, force).await.map_err(repeatable)?;
    Ok(receipt::ok(&receipt, |receipt| RunChanged { changed, state: None, receipt }))
}

/// `POST functions/{function}/advance`.
async fn advance(state: RequestState, call: Call, body: Body) -> Result<Response, HttpProblem> {
    let AdvanceRequest { by_ms } = call.document(body).await?;
    let (caller, name) = (caller(&state, &call)?, call.name());
    let (moved, receipt) =
        caller.function(&name, Right::Mend).await?.advance(by_ms).await.map_err(of_problem)?;
    Ok(receipt::ok(&receipt, |receipt| TimeAdvanced { moved, receipt }))
}
