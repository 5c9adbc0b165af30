//! The HTTP API: translates requests into commands and queries, and responses into status codes, headers and JSON.
//! It decides nothing. See `docs/reference/http-api.md`.
//!
//! To add a route:
//!
//! 1. Add the types of its bodies to `shell/api-types`, with a doc comment on each field.
//! 2. Write its handler, and declare a `Route` in the function `routes` of the handler's module. A new module is listed
//!    in `routes` below. The router and the OpenAPI document are both built from these declarations.
//! 3. Add a method to the Rust client.
//! 4. Run this crate's tests with `UPDATE=1`, which writes `docs/reference/api.md`.

mod admin;
mod admission;
mod backup;
mod batch;
mod body;
mod conditions;
mod conflicts;
mod disk_space;
mod events;
mod explain;
mod fence;
mod idempotency;
mod kafka_users;
mod keys;
mod keyspaces;
mod layers;
mod leases;
mod ledger;
mod list;
mod locks;
mod lost;
mod metrics;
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
mod route;
mod server;
mod state;
mod status;
mod streams;
mod trace;
mod txn;
mod upgrade;
mod values;
mod watch;

use std::sync::Arc;

use axum::{
    Router,
    http::{Method, StatusCode, Uri},
    routing::{get, post, put},
};
use tower::layer::layer_fn;

use layers::{Guarded, Measured};
use problem::HttpProblem;
use route::Route;
use state::{HttpApi, RequestState};

pub use explain::explain;
pub use server::serve;
pub use state::HttpOptions;

/// All routes. The router `parts` serves the requests inside a batch.
fn routes(parts: Router) -> impl Iterator<Item = Route> {
    let modules = [
        batch::routes(parts),
        keys::routes(),
        keyspaces::routes(),
        leases::routes(),
        list::routes(),
        locks::routes(),
        past::routes(),
        pipeline::routes(),
        txn::routes(),
        values::routes(),
        watch::routes(),
    ];
    modules.into_iter().flatten()
}

fn router(state: Arc<HttpApi>) -> Router {
    let parts = route::router(routes(Router::new()).filter(|route| route.is_batchable)).merge(undeclared());
    let guarding = state.clone();
    let whole = route::router(routes(served(parts, &state)))
        .merge(undeclared())
        .route("/v1/keyspaces/{keyspace}/outcomes", get(provisional::watch_outcomes))
        .route("/v1/keyspaces/{keyspace}/backup", get(backup::read))
        .route("/v1/keyspaces/{keyspace}/restore", post(backup::restore))
        .layer(layer_fn(move |route| Guarded(route, guarding.clone())));
    served(whole, &state)
}

/// The routes whose responses end by themselves.
fn undeclared() -> Router {
    Router::new()
        .route("/v1/keyspaces/{keyspace}/hash", get(admin::hash))
        .route("/v1/keyspaces/{keyspace}/rebuild", post(admin::rebuild))
        .route("/v1/keyspaces/{keyspace}/conflicts", get(conflicts::list))
        .merge(provisional::routes())
        .merge(kafka_users::routes())
        .merge(streams::routes())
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

fn served(routes: Router, state: &Arc<HttpApi>) -> Router {
    let measuring = state.clone();
    routes
        .fallback(no_route)
        .method_not_allowed_fallback(no_method)
        .layer(layer_fn(move |route| Measured(route, measuring.clone())))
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
