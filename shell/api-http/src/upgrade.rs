//! The cluster's version, and the request that finalizes an upgrade.

use access::{Action, Need};
use axum::{
    Json,
    http::{HeaderMap, Method, StatusCode},
    response::Response,
};
use node::MemberRelease;
use node::{CatalogOp, Op, Request, UpgradeOp, UpgradeStatus};
use quorate_api::upgrade::{self as api, UpgradeChanged};
use types::ErrorCode;

use super::{HttpProblem, RequestState, params, receipt};
use crate::route::{Content, Route, parameters::DEADLINE};

pub(super) fn routes() -> Vec<Route> {
    let changing = |route: Route| {
        route
            .parameters(&[DEADLINE])
            .response(200, Content::json::<UpgradeChanged>("The change was made."))
            .errors(&[400, 409, 422, 429, 500, 503, 504, 507])
    };
    let show_summary = "Show this node's view of the upgrade state: the cluster version, the software release of each \
        member, and any pending upgrade";
    let finalize_summary = "Finalize an upgrade: raise the cluster version to the newest version that this node \
        supports. Afterwards, nodes that run an earlier release cannot start";
    let hold_summary = "Suspend automatic finalization of the pending upgrade";
    let release_summary = "Resume automatic finalization of the pending upgrade";
    vec![
        Route::new(Method::GET, "/v1/upgrade", show, "getUpgrade", show_summary)
            .response(200, Content::json::<api::UpgradeStatus>("This node's view of the current state."))
            .errors(&[429, 503]),
        changing(Route::new(
            Method::POST,
            "/v1/upgrade/finalize",
            finalize,
            "finalizeUpgrade",
            finalize_summary,
        )),
        changing(Route::new(Method::PUT, "/v1/upgrade/hold", hold, "holdUpgrade", hold_summary)),
        changing(Route::new(Method::DELETE, "/v1/upgrade/hold", release, "releaseUpgrade", release_summary)),
    ]
}

/// `GET /v1/upgrade`: the status of an upgrade, as this node knows it.
async fn show(state: RequestState) -> Result<Json<api::UpgradeStatus>, HttpProblem> {
    Ok(Json(in_body(state.accepted_node()?.status().await?.upgrade)))
}

/// `POST /v1/upgrade/finalize`.
async fn finalize(state: RequestState, headers: HeaderMap) -> Result<Response, HttpProblem> {
    change(&state, &headers, UpgradeOp::Finalize).await
}

/// `PUT /v1/upgrade/hold`.
async fn hold(state: RequestState, headers: HeaderMap) -> Result<Response, HttpProblem> {
    change(&state, &headers, UpgradeOp::Hold(true)).await
}

/// `DELETE /v1/upgrade/hold`.
async fn release(state: RequestState, headers: HeaderMap) -> Result<Response, HttpProblem> {
    change(&state, &headers, UpgradeOp::Hold(false)).await
}

async fn change(state: &RequestState, headers: &HeaderMap, op: UpgradeOp) -> Result<Response, HttpProblem> {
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
    let upgrade = in_body(node.under(vec![Need::Cluster(Action::Operate)]).status().await?.upgrade);
    Ok(receipt::ok(&reply.receipt, |receipt| UpgradeChanged { upgrade, receipt }))
}

pub(super) fn in_body(status: UpgradeStatus) -> api::UpgradeStatus {
    let UpgradeStatus { cluster_version, newest_version, held, finalizes_in_s, members } = status;
    api::UpgradeStatus {
        cluster_version,
        newest_version,
        held,
        finalizes_in_s,
        members: members.into_iter().map(member).collect(),
    }
}

fn member(status: MemberRelease) -> api::MemberRelease {
    let MemberRelease { node, newest_version, release, silent_ms } = status;
    api::MemberRelease { node: node.0, newest_version, release, silent_ms }
}
