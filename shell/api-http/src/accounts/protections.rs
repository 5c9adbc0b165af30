//! Protections of keyspaces and streams against deletion.

use access::{Change, Need, Protected};
use axum::{Json, http::Method};
use gateway::streams::NodeStreams;
use node::{CatalogOp, Op, Options, Request, catalog::ReshardOp};
use quorate_api::access::{Protection, Protections};
use stream::{Query, consume::Streams};
use tokio::time::Instant;
use types::{ErrorCode, Problem, contract::Read};

use super::{Call, ChangeResult, changing, reading};
use crate::{
    HttpProblem, params, path,
    route::{Content, Route, parameters::KEYSPACE},
    streams::STREAM,
};

pub(super) fn routes() -> Vec<Route> {
    let keyspace = "/v1/keyspaces/{keyspace}/protection";
    let stream = "/v1/keyspaces/{keyspace}/streams/{stream}/protection";
    let list_summary = "List the protected keyspaces and streams";
    let keyspace_summary = "Protect a keyspace and its streams from being deleted or emptied, also by root";
    let stream_summary = "Protect a stream from being deleted or trimmed, also by root";
    vec![
        reading(Route::new(Method::GET, "/v1/protections", list, "listProtections", list_summary))
            .response(200, Content::json::<Protections>("The protections that the caller may see.")),
        changing(Route::new(Method::PUT, keyspace, protect, "protectKeyspace", keyspace_summary))
            .parameters(&[KEYSPACE]),
        changing(Route::new(
            Method::DELETE,
            keyspace,
            lift,
            "unprotectKeyspace",
            "Lift a keyspace's protection",
        ))
        .parameters(&[KEYSPACE]),
        changing(Route::new(Method::PUT, stream, protect, "protectStream", stream_summary))
            .parameters(&[KEYSPACE, STREAM]),
        changing(Route::new(Method::DELETE, stream, lift, "unprotectStream", "Lift a stream's protection"))
            .parameters(&[KEYSPACE, STREAM]),
    ]
}

/// `GET /v1/protections`.
async fn list(call: Call) -> Result<Json<Protections>, HttpProblem> {
    let all = call.node.users().await?.protected.into_iter();
    let protections = all.map(|Protected { keyspace, stream }| Protection { keyspace, stream }).collect();
    Ok(Json(Protections { protections }))
}

/// `PUT protection`.
async fn protect(call: Call) -> ChangeResult {
    let protected = protected(&call)?;
    check_exists(&call, &protected).await?;
    check_no_loss(&call, &protected.keyspace).await?;
    call.change(vec![Change::Protect(protected)]).await
}

/// `DELETE protection`.
async fn lift(call: Call) -> ChangeResult {
    call.change(vec![Change::Unprotect(protected(&call)?)]).await
}

fn protected(call: &Call) -> Result<Protected, HttpProblem> {
    let stream = path::rest(&call.uri, "streams/").map(|_| call.name(4)).transpose()?;
    Ok(Protected { keyspace: path::keyspace(&call.uri)?, stream })
}

/// Fails for a misspelled name, whose protection would protect nothing.
async fn check_exists(call: &Call, Protected { keyspace, stream }: &Protected) -> Result<(), HttpProblem> {
    let time_limit = params::time_limit(&call.headers)?;
    // An operator may protect a stream without a grant on the stream.
    let node = call.node.under(vec![Need::AdminOrOperator(keyspace.clone().into())]);
    let Some(stream) = stream.clone() else {
        node.request(Request::new(keyspace.as_str(), Op::Catalog(CatalogOp::Show)), time_limit).await?;
        return Ok(());
    };
    let options = Options { read: Some(Read::Strong), ..Options::default() };
    let streams = NodeStreams::new(node, call.state.fetch_budget().clone(), keyspace.clone(), options);
    streams
        .only_in(0)
        .partial(true)
        .until(Instant::now() + time_limit)
        .query(Query::Stream { stream })
        .await?;
    Ok(())
}

/// Fails while a reshard runs that leaves data behind, since its switch asks no protection. Other reshards keep all data.
async fn check_no_loss(call: &Call, keyspace: &str) -> Result<(), HttpProblem> {
    let node = call.node.under(vec![Need::AdminOrOperator(keyspace.to_owned().into())]);
    let show = Request::new(keyspace, Op::Catalog(CatalogOp::Reshard(ReshardOp::Show)));
    let reply = node.request(show, params::time_limit(&call.headers)?).await?;
    let job = reply.body.into_catalog()?.into_reshard()?.job;
    if job.is_none_or(|(job, _)| !job.stage.is_running() || job.settings.drop.is_empty()) {
        return Ok(());
    }
    let message =
        format!("a running reshard of keyspace {keyspace} drops data, which no protection can prevent");
    let next_step = format!("run `quorate keyspace reshard {keyspace} --cancel` first, or wait for its end");
    Err(Problem::not_applied(ErrorCode::Conflict, message, next_step).into())
}
