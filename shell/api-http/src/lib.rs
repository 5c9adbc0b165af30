//! The HTTP API: translates requests into commands and queries, and responses into status codes, headers and JSON.
//! It decides nothing. See `docs/reference/http-api.md`.
//!
//! To add a route:
//!
//! 1. Add the types of its bodies to `shell/api-types`, with a doc comment on each field.
//! 2. Write its handler, and declare a `Route` in the function `routes` of the handler's module. A new module is listed
//!    in `routes` below. The router and the OpenAPI document are both built from these declarations.
//!    The handler reaches data only through `RequestState::node`, which checks the caller's permissions. For anything
//!    else, such as the node's view, it calls `NodeHandle::check` first.
//! 3. Add a method to the Rust client.

mod accounts;
mod admin;
mod backup;
mod batch;
mod body;
mod cluster;
mod collections;
mod compression;
mod conditions;
mod conflicts;
mod console;
mod disk_space;
mod events;
mod fence;
mod health;
mod idempotency;
mod kafka_users;
mod keys;
mod keyspaces;
mod layers;
mod leaders;
mod leases;
mod ledger;
mod list;
mod locks;
mod login;
mod lost;
mod metrics;
mod nodes;
mod old_side;
mod openapi;
mod options;
mod params;
mod past;
mod path;
mod pipeline;
mod placer;
mod positions;
mod problem;
mod provisional;
mod receipt;
#[cfg(test)]
mod reference;
mod replicas;
mod rewind;
mod route;
mod server;
mod session_headers;
mod slow;
mod state;
mod status;
mod streams;
mod top;
mod txn;
mod upgrade;
mod values;
mod wait;
mod watch;

use std::sync::Arc;

use axum::{
    Router,
    http::{Method, StatusCode, Uri},
};

use problem::HttpProblem;
use route::{AnyHandler, Route};
use state::{HttpApi, RequestState};

pub use console::ConsoleFiles;
pub use old_side::{OldSide, Sighting};
pub use server::serve;
pub use state::HttpOptions;

/// The label in the metrics for a path that no route has.
const OTHER_ROUTE: &str = "other";

/// All routes. The router `parts` serves the requests inside a batch.
fn routes(parts: Router) -> impl Iterator<Item = Route> {
    let modules = [
        accounts::routes(),
        admin::routes(),
        backup::routes(),
        batch::routes(parts),
        cluster::routes(),
        collections::routes(),
        conflicts::routes(),
        disk_space::routes(),
        kafka_users::routes(),
        keys::routes(),
        keyspaces::routes(),
        leases::routes(),
        ledger::routes(),
        list::routes(),
        locks::routes(),
        lost::routes(),
        nodes::routes(),
        placer::routes(),
        past::routes(),
        rewind::routes(),
        pipeline::routes(),
        provisional::routes(),
        replicas::routes(),
        slow::routes(),
        status::routes(),
        streams::routes(),
        top::routes(),
        txn::routes(),
        upgrade::routes(),
        values::routes(),
        watch::routes(),
    ];
    modules.into_iter().flatten()
}

fn router(api: Arc<HttpApi>) -> Router {
    let measured = |handler, path| layers::measured(handler, path, api.clone());
    let no_method = |path| measured(AnyHandler::new(no_method), path);
    let inside = routes(Router::new()).map(|route| route.inside_batch(AnyHandler::new(batch::excluded)));
    let parts = route::router(inside, measured, no_method)
        .fallback_service(measured(AnyHandler::new(no_route), OTHER_ROUTE));
    let guarded = |handler, path| measured(layers::guarded(handler, api.clone()), path);
    // The console's files need no login.
    route::router(routes(parts), guarded, no_method)
        .fallback_service(measured(AnyHandler::new(console::serve), OTHER_ROUTE))
}

async fn no_route(uri: Uri) -> HttpProblem {
    HttpProblem::invalid(
        format!("the API has no path {}", uri.path()),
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
