//! The routes of reshards, and the phases of a restore into other shards, which `quorate restore` requests.

use axum::{
    Json,
    body::Body,
    http::{HeaderMap, Method, StatusCode, Uri},
};
use gateway::Scope;
use node::{CatalogAnswer, CatalogOp, KeyspaceInfo, catalog::ReshardOp};
use quorate_api::{
    keyspaces as api,
    reshard::{
        FrozenShard, FrozenShards, Reshard, ReshardCancelled, ReshardJob, ReshardPlan, ReshardRequest,
        ReshardState,
    },
};
use tokio::time::Instant;
use types::{ErrorCode, Problem, shard::split_successor};

use super::{CONTRACT_BYTES_MAX, described, parse, reshard_plan, reshard_report};
use crate::{
    HttpProblem, RequestState, body, params, path,
    route::{
        Content, Parameter, READ_ERRORS, Route, WRITE_ERRORS,
        parameters::{DEADLINE, KEYSPACE, flag, positive},
    },
};

const NUMBER: Parameter =
    Parameter::query("reshard", positive, "The ID of the reshard, or the number of the restore.");
const REQUIRED_NUMBER: Parameter = NUMBER.required();
const RESTORE: Parameter = Parameter::query(
    "restore",
    flag,
    "Must be true: the new shards get a backup. A reshard has its own route.",
);
const WITHOUT_STANDBY: Parameter = Parameter::query(
    "without_standby",
    flag,
    "Do not wait until the standby nodes have the new shards. A promotion before that time loses the keyspace's data. \
     Without this parameter, the request fails with `UNAVAILABLE` until they have the shards.",
);

pub(super) fn routes() -> Vec<Route> {
    let path = "/v1/keyspaces/{keyspace}/reshard";
    let changing = |route: Route| route.errors(WRITE_ERRORS).errors(&[409]).not_in_batches();
    let showing = "Show a keyspace's running or last reshard, and this node's facts for planning a reshard";
    let previewing =
        "Show the time, the disk space, the effects and the obstacles of a reshard. Nothing is changed";
    let starting = "Start a reshard, which the cluster then runs by itself. The request is refused if the reshard cannot \
                    finish, or would break clients. It shows a running reshard to the same shards";
    let beginning = "Begin a restore into other shards: create hidden, empty shards. The command `quorate restore` sends \
                     this request, and those that renew, freeze and switch";
    let renewing =
        "Keep a restore into other shards running. The nodes cancel it after a minute without this request";
    let (freezing, switching) = (
        "Pause a keyspace until its restore into other shards ends",
        "Give a keyspace's name to the hidden shards of a restore, and erase the old shards",
    );
    let (plan_path, start_path) =
        ("/v1/keyspaces/{keyspace}/reshard/plan", "/v1/keyspaces/{keyspace}/reshard/start");
    vec![
        Route::new(Method::GET, path, show, "showReshard", showing)
            .parameters(&[KEYSPACE, DEADLINE])
            .response(200, Content::json::<ReshardState>("The state."))
            .errors(READ_ERRORS)
            .not_in_batches(),
        Route::new(Method::POST, plan_path, reshard_plan::preview, "planReshard", previewing)
            .parameters(&[KEYSPACE, DEADLINE])
            .body(Content::json::<ReshardRequest>("The new shards."))
            .response(200, Content::json::<ReshardPlan>("The preview."))
            .errors(WRITE_ERRORS)
            .not_in_batches(),
        changing(Route::new(Method::POST, start_path, reshard_plan::start, "startReshard", starting))
            .parameters(&[KEYSPACE, DEADLINE])
            .body(Content::json::<ReshardRequest>("The new shards."))
            .response(200, Content::json::<ReshardJob>("The reshard runs.")),
        changing(Route::new(Method::POST, path, begin, "beginReshard", beginning))
            .parameters(&[KEYSPACE, RESTORE, DEADLINE])
            .body(Content::json::<api::Contract>("The contract of the new shards."))
            .response(200, Content::json::<Reshard>("The new shards exist.")),
        changing(Route::new(Method::PUT, path, renew, "renewReshard", renewing))
            .parameters(&[KEYSPACE, REQUIRED_NUMBER, DEADLINE])
            .response(200, Content::json::<api::Keyspace>("The keyspace with its old shards.")),
        changing(Route::new(
            Method::POST,
            "/v1/keyspaces/{keyspace}/reshard/freeze",
            freeze,
            "freezeKeyspace",
            freezing,
        ))
        .parameters(&[KEYSPACE, REQUIRED_NUMBER, DEADLINE])
        .response(200, Content::json::<FrozenShards>("The data no longer changes.")),
        changing(Route::new(
            Method::POST,
            "/v1/keyspaces/{keyspace}/reshard/switch",
            switch,
            "switchShards",
            switching,
        ))
        .parameters(&[KEYSPACE, REQUIRED_NUMBER, WITHOUT_STANDBY, DEADLINE])
        .response(200, Content::json::<api::Keyspace>("The keyspace with its new shards.")),
        changing(Route::new(
            Method::DELETE,
            path,
            cancel,
            "cancelReshard",
            "Cancel a reshard, or a restore into other shards, so that the old shards serve again",
        ))
        .parameters(&[KEYSPACE, NUMBER, DEADLINE])
        .response(200, Content::json::<ReshardCancelled>("No such reshard is running now.")),
    ]
}

pub(super) async fn ask(
    state: &RequestState,
    uri: &Uri,
    headers: &HeaderMap,
    op: ReshardOp,
) -> Result<CatalogAnswer, HttpProblem> {
    let scope = Scope::new(path::keyspace(uri)?, params::time_limit(headers)?);
    Ok(state.node()?.catalog(scope, CatalogOp::Reshard(op)).await.map_err(refused)?.0)
}

/// These requests have no conditional header, so a conflict has the status 409.
pub(super) fn refused(problem: Problem) -> HttpProblem {
    match problem.code {
        ErrorCode::Conflict => HttpProblem::from(problem).with_status(StatusCode::CONFLICT),
        _ => problem.into(),
    }
}

fn number(uri: &Uri) -> Result<Option<u64>, HttpProblem> {
    let mut query = params::Query::of(uri)?;
    let number = query.id("reshard")?;
    query.end("reshard").map(|()| number)
}

fn required_number(uri: &Uri) -> Result<u64, HttpProblem> {
    number(uri)?.ok_or_else(missing_number)
}

fn missing_number() -> HttpProblem {
    params::malformed("reshard", "the number of a reshard")
}

fn running(successor: &KeyspaceInfo, is_restore: bool) -> Reshard {
    let (_, number) = split_successor(&successor.name).expect("a successor's name has its number");
    Reshard { number, shards: successor.contract.shards, is_restore }
}

async fn show(state: RequestState, uri: Uri, headers: HeaderMap) -> Result<Json<ReshardState>, HttpProblem> {
    params::Query::of(&uri)?.end("none")?;
    let facts = ask(&state, &uri, &headers, ReshardOp::Show).await?.into_reshard()?;
    let (node, name) = (state.node()?, path::keyspace(&uri)?);
    let own = node.reshard_state(&name, &facts).await?;
    Ok(Json(ReshardState {
        running: facts.successor.map(|(successor, is_restore)| running(&successor, is_restore)),
        job: facts.job.map(|(job, progress)| reshard_report::job(&job, progress)),
        ..own
    }))
}

async fn begin(
    state: RequestState,
    uri: Uri,
    headers: HeaderMap,
    body: Body,
) -> Result<Json<Reshard>, HttpProblem> {
    let mut query = params::Query::of(&uri)?;
    if !query.flag("restore")? {
        let next_step =
            "use the command line of the nodes' release, or POST /v1/keyspaces/NAME/reshard/start";
        return Err(HttpProblem::invalid("the cluster itself runs its reshards", next_step));
    }
    query.end("restore")?;
    let deadline = Instant::now() + params::time_limit(&headers)?;
    let contract = parse(&body::read(&state, &headers, body, deadline, CONTRACT_BYTES_MAX).await?.bytes)?;
    let keyspace = ask(&state, &uri, &headers, ReshardOp::Begin(contract)).await?.into_created()?;
    Ok(Json(running(&keyspace, true)))
}

async fn renew(
    state: RequestState,
    uri: Uri,
    headers: HeaderMap,
) -> Result<Json<api::Keyspace>, HttpProblem> {
    let op = ReshardOp::Renew { number: required_number(&uri)? };
    Ok(Json(described(ask(&state, &uri, &headers, op).await?.into_shown()?)))
}

/// The number of the reshard, and whether the request waits for the standby side.
fn number_and_standby(uri: &Uri) -> Result<(u64, bool), HttpProblem> {
    let mut query = params::Query::of(uri)?;
    let (number, awaits_standby) = (query.id("reshard")?, !query.flag("without_standby")?);
    query.end("reshard, without_standby")?;
    Ok((number.ok_or_else(missing_number)?, awaits_standby))
}

async fn freeze(
    state: RequestState,
    uri: Uri,
    headers: HeaderMap,
) -> Result<Json<FrozenShards>, HttpProblem> {
    let op = ReshardOp::Freeze { number: required_number(&uri)? };
    let shards = ask(&state, &uri, &headers, op).await?.into_frozen()?;
    Ok(Json(FrozenShards {
        shards: shards.into_iter().map(|(index, revision)| FrozenShard { index, revision }).collect(),
    }))
}

async fn switch(
    state: RequestState,
    uri: Uri,
    headers: HeaderMap,
) -> Result<Json<api::Keyspace>, HttpProblem> {
    let (number, awaits_standby) = number_and_standby(&uri)?;
    let answer = ask(&state, &uri, &headers, ReshardOp::Switch { number, awaits_standby }).await?;
    Ok(Json(described(answer.into_altered()?.0)))
}

async fn cancel(
    state: RequestState,
    uri: Uri,
    headers: HeaderMap,
) -> Result<Json<ReshardCancelled>, HttpProblem> {
    let op = ReshardOp::Cancel { number: number(&uri)? };
    let cancelled = ask(&state, &uri, &headers, op).await?.into_cancelled()?;
    Ok(Json(ReshardCancelled { cancelled }))
}
