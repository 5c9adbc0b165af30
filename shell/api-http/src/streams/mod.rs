//! Streams and consumer groups.

mod append;
mod call;
mod contracts;
mod delivery;
mod groups;
mod json;
mod read;

use axum::{
    Router,
    routing::{get, post, put},
};

pub(super) use call::refused;
pub(super) use delivery::LEASE_MS_DEFAULT;
pub(super) use json::new_record;
pub(super) use read::{RECORDS_DEFAULT, RECORDS_MAX, WAIT_MS_MAX};

pub(super) fn routes() -> Router {
    let stream =
        get(contracts::show).put(contracts::create).patch(contracts::alter).delete(contracts::delete);
    Router::new()
        .route("/v1/keyspaces/{keyspace}/streams", get(contracts::list))
        .route("/v1/keyspaces/{keyspace}/streams/{stream}", stream)
        .route("/v1/keyspaces/{keyspace}/streams/{stream}/trim", post(contracts::trim))
        .route("/v1/keyspaces/{keyspace}/streams/{stream}/records", get(read::get).post(append::one))
        .route("/v1/keyspaces/{keyspace}/streams/{stream}/records/batch", post(append::many))
        .route("/v1/keyspaces/{keyspace}/groups", get(groups::list))
        .route("/v1/keyspaces/{keyspace}/groups/{group}", get(groups::show).delete(groups::delete))
        .route("/v1/keyspaces/{keyspace}/groups/{group}/offsets", put(groups::reset))
        .route("/v1/keyspaces/{keyspace}/groups/{group}/poll", post(delivery::poll))
        .route("/v1/keyspaces/{keyspace}/groups/{group}/commit", post(delivery::commit))
}
