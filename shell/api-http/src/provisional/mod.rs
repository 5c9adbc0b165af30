//! Routes of keyspaces with `on_partition = degrade`: provisional writes, their outcomes, differences and
//! reservations. Their reads come from this node's replica, and need no majority.

pub(super) mod answer;
mod call;
mod cursor;
mod differences;
mod outcomes;
mod reservations;
mod writes;

use axum::{
    Router,
    http::{HeaderValue, StatusCode, header},
    response::Response,
    routing::{delete, get, post},
};
use node::degrade::Accepted;
use serde_json::{Value, json};
use types::Receipt;

use super::receipt;

pub(super) use outcomes::watch as watch_outcomes;

/// The routes whose responses end by themselves.
pub(super) fn routes() -> Router {
    let reservation = get(reservations::show).post(reservations::change);
    Router::new()
        .route("/v1/keyspaces/{keyspace}/provisional", get(writes::list))
        .route("/v1/keyspaces/{keyspace}/provisional/{id}", get(writes::show))
        .route("/v1/keyspaces/{keyspace}/provisional/{id}/decision", post(writes::decide))
        .route(
            "/v1/keyspaces/{keyspace}/differences",
            get(differences::list).delete(differences::acknowledge_all),
        )
        .route("/v1/keyspaces/{keyspace}/differences/{id}", delete(differences::acknowledge))
        .route("/v1/keyspaces/{keyspace}/differences/{id}/undo", post(differences::undo))
        .route("/v1/keyspaces/{keyspace}/reservations/", reservation.clone())
        .route("/v1/keyspaces/{keyspace}/reservations/{*key}", reservation)
}

/// The response to a write that was accepted provisionally. `results` is an object with the route's own fields.
pub(super) fn accepted(write: &Accepted, mut results: Value, receipt: &Receipt) -> Response {
    results["provisional"] = json!({"id": write.id.to_string(), "disks": write.disks});
    results["revision"] = Value::Null;
    let mut response = ok(results, receipt);
    *response.status_mut() = StatusCode::ACCEPTED;
    let location = format!("/v1/keyspaces/{}/provisional/{}", receipt.keyspace, write.id);
    if let Ok(location) = HeaderValue::try_from(location) {
        response.headers_mut().insert(header::LOCATION, location);
    }
    response
}

/// A response with the fields of an object, and the receipt.
fn ok(mut fields: Value, receipt: &Receipt) -> Response {
    fields["receipt"] = json!(receipt);
    receipt::json(StatusCode::OK, fields, receipt)
}
