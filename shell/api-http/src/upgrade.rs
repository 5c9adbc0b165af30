//! The cluster's version, and the request that finalizes an upgrade.

use axum::{
    Json,
    http::{HeaderMap, StatusCode},
    response::Response,
};
use node::{CatalogOp, Op, Request, UpgradeOp, UpgradeStatus};
use serde::Serialize;
use types::{ErrorCode, Receipt};

use super::{HttpProblem, RequestState, idempotency, params, receipt};

#[derive(Serialize)]
struct Changed {
    #[serde(flatten)]
    upgrade: UpgradeStatus,
    receipt: Receipt,
}

/// `GET /v1/upgrade`: the status of an upgrade, as this node knows it.
pub(super) async fn show(state: RequestState) -> Result<Json<UpgradeStatus>, HttpProblem> {
    Ok(Json(state.accepted_node()?.status().await?.upgrade))
}

/// `POST /v1/upgrade/finalize`.
pub(super) async fn finalize(state: RequestState, headers: HeaderMap) -> Result<Response, HttpProblem> {
    change(&state, &headers, UpgradeOp::Finalize).await
}

/// `PUT /v1/upgrade/hold`.
pub(super) async fn hold(state: RequestState, headers: HeaderMap) -> Result<Response, HttpProblem> {
    change(&state, &headers, UpgradeOp::Hold(true)).await
}

/// `DELETE /v1/upgrade/hold`.
pub(super) async fn release(state: RequestState, headers: HeaderMap) -> Result<Response, HttpProblem> {
    change(&state, &headers, UpgradeOp::Hold(false)).await
}

async fn change(state: &RequestState, headers: &HeaderMap, op: UpgradeOp) -> Result<Response, HttpProblem> {
    idempotency::none(headers, "this request is idempotent by itself", "omit the header")?;
    let request = Request::new(node::META_NAME, Op::Catalog(CatalogOp::Upgrade(op)));
    let node = state.node()?;
    let answer = node.request(request, params::time_limit(headers)?).await;
    // The request is valid, but the cluster is not ready for it, or changed meanwhile.
    let reply = answer.map_err(|problem| match problem.code {
        ErrorCode::UnsupportedVersion | ErrorCode::Conflict => {
            HttpProblem::from(problem).with_status(StatusCode::CONFLICT)
        }
        _ => problem.into(),
    })?;
    let upgrade = node.status().await?.upgrade;
    let body = Changed { upgrade, receipt: reply.receipt.clone() };
    Ok(receipt::json(StatusCode::OK, body, &reply.receipt))
}
