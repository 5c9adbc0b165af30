//! The HTTP API: translates requests into commands and queries, and responses into status codes, headers and JSON.
//! It decides nothing. See `docs/reference/http-api.md`.

mod admin;
mod admission;
mod backup;
mod batch;
mod body;
mod conditions;
mod conflicts;
mod disk_space;
mod events;
mod fence;
mod idempotency;
mod keys;
mod keyspaces;
mod leases;
mod ledger;
mod list;
mod locks;
mod lost;
mod nodes;
mod openapi;
mod options;
mod params;
mod past;
mod path;
mod pipeline;
mod problem;
mod provisional;
mod receipt;
mod server;
mod state;
mod status;
mod trace;
mod txn;
mod upgrade;
mod values;
mod watch;

use std::time::Instant;

use axum::{
    Extension, Router,
    extract::{MatchedPath, Request, State},
    http::{HeaderName, Method, StatusCode, Uri},
    middleware::{self, Next},
    response::{IntoResponse, Response},
    routing::{get, post, put},
};
use tracing::{Instrument, Span};

use crate::asking::Asking;
use problem::HttpProblem;
use trace::Trace;

pub(crate) use admin::metrics;
pub(crate) use admission::Tokens;
pub(crate) use server::serve;
pub(crate) use state::AppState;

/// Header with the zone of the responding node, for clients that prefer nodes nearby.
const ZONE: HeaderName = HeaderName::from_static("quorate-zone");

/// All routes. They are the same as in the OpenAPI document.
fn router(state: AppState) -> Router {
    let parts = parts();
    let whole = parts
        .clone()
        .route("/v1/keyspaces/{keyspace}/watch", get(watch::watch))
        .route("/v1/keyspaces/{keyspace}/outcomes", get(provisional::watch_outcomes))
        .route("/v1/keyspaces/{keyspace}/backup", get(backup::read))
        .route("/v1/keyspaces/{keyspace}/restore", post(backup::restore))
        .route("/v1/batch", post(batch::post))
        .layer(Extension(batch::Parts(served(parts, &state))))
        .layer(middleware::from_fn_with_state(state.clone(), admission::admit))
        .layer(middleware::from_fn_with_state(state.clone(), reject_other_sites));
    served(whole, &state)
}

/// The routes whose responses end by themselves.
fn parts() -> Router<AppState> {
    let key = get(keys::get).put(keys::put).delete(keys::delete);
    let keyspace =
        get(keyspaces::show).put(keyspaces::create).patch(keyspaces::alter).delete(keyspaces::delete);
    let lock = get(locks::show).post(locks::acquire).delete(locks::release);
    let election = get(locks::observe).post(locks::acquire).put(locks::put_value).delete(locks::release);
    let value = get(values::get).post(values::post);
    Router::new()
        .route("/v1/keyspaces", get(keyspaces::list))
        .route("/v1/keyspaces/{keyspace}", keyspace)
        .route("/v1/keyspaces/{keyspace}/keys", get(list::list))
        .route("/v1/keyspaces/{keyspace}/keys/", key.clone())
        .route("/v1/keyspaces/{keyspace}/keys/{*key}", key)
        .route("/v1/keyspaces/{keyspace}/values/", value.clone())
        .route("/v1/keyspaces/{keyspace}/values/{*key}", value)
        .route("/v1/keyspaces/{keyspace}/txn", post(txn::post))
        .route("/v1/keyspaces/{keyspace}/pipeline", post(pipeline::post))
        .route("/v1/keyspaces/{keyspace}/compact", post(past::compact))
        .route("/v1/keyspaces/{keyspace}/leases", get(leases::list).post(leases::grant))
        .route("/v1/keyspaces/{keyspace}/leases/{lease}", get(leases::show).delete(leases::revoke))
        .route("/v1/keyspaces/{keyspace}/leases/{lease}/keepalive", post(leases::keep_alive))
        .route("/v1/keyspaces/{keyspace}/locks/{*name}", lock)
        .route("/v1/keyspaces/{keyspace}/elections/{*name}", election)
        .route("/v1/keyspaces/{keyspace}/hash", get(admin::hash))
        .route("/v1/keyspaces/{keyspace}/rebuild", post(admin::rebuild))
        .route("/v1/keyspaces/{keyspace}/conflicts", get(conflicts::list))
        .merge(provisional::routes())
        .route("/v1/lost-writes", get(lost::list).delete(lost::acknowledge))
        .route("/v1/status", get(status::status))
        .route("/v1/upgrade", get(upgrade::show))
        .route("/v1/upgrade/finalize", post(upgrade::finalize))
        .route("/v1/upgrade/hold", put(upgrade::hold).delete(upgrade::release))
        .route("/v1/nodes", get(nodes::list))
        .route("/v1/nodes/{node}/replace", post(nodes::replace))
        .route("/v1/defragment", post(disk_space::defragment))
        .route("/v1/ledger", get(ledger::show))
        .route("/v1/openapi.json", get(admin::openapi))
        .route("/errors/{code}", get(admin::error_page))
        .route("/healthz", get(admin::healthz))
        .route("/readyz", get(admin::readyz))
        .route("/metrics", get(admin::metrics))
}

fn served(routes: Router<AppState>, state: &AppState) -> Router {
    routes
        .fallback(no_route)
        .method_not_allowed_fallback(no_method)
        .layer(middleware::from_fn_with_state(state.clone(), measure))
        .with_state(state.clone())
}

/// Rejects requests that web browsers send on behalf of other sites.
async fn reject_other_sites(State(state): State<AppState>, request: Request, next: Next) -> Response {
    match state.sites().check(request.uri(), request.headers()) {
        Ok(()) => next.run(request).await,
        Err(problem) => HttpProblem::from(problem).with_status(StatusCode::FORBIDDEN).into_response(),
    }
}

async fn no_route(uri: Uri) -> HttpProblem {
    HttpProblem::invalid(
        format!("the path {} does not exist", uri.path()),
        "GET /v1/openapi.json lists the paths",
    )
    .with_status(StatusCode::NOT_FOUND)
}

async fn no_method(method: Method, uri: Uri) -> HttpProblem {
    HttpProblem::invalid(
        format!("{method} is not a method of {}", uri.path()),
        "use a method that the Allow header of this response lists",
    )
    .with_status(StatusCode::METHOD_NOT_ALLOWED)
}

async fn measure(State(state): State<AppState>, request: Request, next: Next) -> Response {
    let begun = Instant::now();
    let method = request.method().clone();
    let route = request.extensions().get::<MatchedPath>();
    let route = route.map_or_else(|| "other".to_owned(), |path| path.as_str().to_owned());
    let trace = Trace::of(request.headers(), fastrand::u64(..));
    let answering = async {
        let response = match options::priority(request.headers()) {
            Ok(priority) => {
                let asking = Asking { principal: options::principal(&request), calls: true, priority };
                asking.run(next.run(request)).await
            }
            Err(problem) => problem.into_response(),
        };
        tracing::debug!(%method, route, status = response.status().as_u16(), took = ?begun.elapsed(), "answered");
        response
    };
    let mut response = answering.instrument(trace.map_or_else(Span::none, Trace::span)).await;
    if let Some(trace) = trace {
        response.headers_mut().insert(trace::RESPONSE, trace.response());
    }
    if let Some(zone) = state.zone() {
        response.headers_mut().insert(ZONE, zone.clone());
    }
    state.metrics().http.answered(&method, route, response.status(), begun.elapsed());
    response
}
