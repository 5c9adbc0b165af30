//! `GET /v1/ledger`: requests that clients of this node could save.

use axum::Json;
use gateway::ledger::LedgerReport;
use serde::Serialize;
use types::NodeId;

use super::{HttpProblem, RequestState};

#[derive(Serialize)]
pub(super) struct Answer {
    node: NodeId,
    #[serde(flatten)]
    shown: LedgerReport,
}

/// `GET`.
pub(super) async fn show(state: RequestState) -> Result<Json<Answer>, HttpProblem> {
    Ok(Json(Answer { node: state.node_id(), shown: state.node()?.ledger() }))
}
