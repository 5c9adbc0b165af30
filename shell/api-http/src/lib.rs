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
    Extension, Router,
    http::{Method, StatusCode, Uri},
    routing::{get, post, put},
};
use tower::layer::layer_fn;

use layers::{Guarded, Measured};
use problem::HttpProblem;
use state::{HttpApi, RequestState};

pub use explain::explain;
pub use server::serve;
pub use state::HttpOptions;

/// All routes. They are the same as in the OpenAPI document.
fn router(state: Arc<HttpApi>) -> Router {
    let (parts, guarding) = (parts(), state.clone());
    let whole = parts
        .clone()
        .route("/v1/keyspaces/{keyspace}/watch", get(watch::watch))
        .route("/v1/keyspaces/{keyspace}/outcomes", get(provisional::watch_outcomes))
        .route("/v1/keyspaces/{keyspace}/backup", get(backup::read))
        .route("/v1/keyspaces/{keyspace}/restore", post(backup::restore))
        .route("/v1/batch", post(batch::post).layer(Extension(batch::Parts(served(parts, &state)))))
        .layer(layer_fn(move |route| Guarded(route, guarding.clone())));
    served(whole, &state)
}

/// The routes whose responses end by themselves.
fn parts() -> Router {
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
