//! The passes of a live reshard, and the reports on them.

use axum::{
    Json,
    body::Body,
    http::{HeaderMap, Uri},
};
use keyspace::reshard::{
    DroppedData,
    passes::{PassKind, SenderSetup},
};
use node::{
    catalog::{ReshardProgress, RunningReshard},
    senders::{PassGoal, PassOrder},
};
use quorate_api::reshard::{self as api, PassReport, PassRequest, PassWork, ReshardStatus};
use serde::de::DeserializeOwned;
use tokio::time::Instant;
use types::{ErrorCode, Problem};

use super::{CONTRACT_BYTES_MAX, reshard::required_number};
use crate::{HttpProblem, RequestState, body, params, path};

/// The request's body; `None` if it is empty.
async fn json_body<T: DeserializeOwned>(
    state: &RequestState,
    headers: &HeaderMap,
    body: Body,
) -> Result<Option<T>, HttpProblem> {
    let deadline = Instant::now() + params::time_limit(headers)?;
    let bytes = body::read(state, headers, body, deadline, CONTRACT_BYTES_MAX).await?.bytes;
    let invalid =
        |error| HttpProblem::invalid(format!("the body is invalid: {error}"), "see GET /v1/openapi.json");
    (!bytes.is_empty()).then(|| serde_json::from_slice(&bytes).map_err(invalid)).transpose()
}

/// The report in a renewal.
pub(super) async fn progress(
    state: &RequestState,
    headers: &HeaderMap,
    body: Body,
) -> Result<Option<ReshardProgress>, HttpProblem> {
    let Some(report) = json_body(state, headers, body).await? else { return Ok(None) };
    let api::ReshardProgress { pass, comparing, rows, rows_left, expected_pause_ms, write_delay_ms } = report;
    if write_delay_ms > ReshardProgress::WRITE_DELAY_MS_MAX {
        let message =
            format!("write_delay_ms is {write_delay_ms}, above {}", ReshardProgress::WRITE_DELAY_MS_MAX);
        return Err(HttpProblem::invalid(message, "name a shorter delay"));
    }
    Ok(Some(ReshardProgress {
        pass,
        is_comparing: comparing,
        rows,
        rows_left,
        expected_pause_ms,
        write_delay_ms,
    }))
}

/// A running reshard in a status.
pub(crate) fn status(running: &RunningReshard) -> ReshardStatus {
    let progress = running.progress.map(|progress| {
        let ReshardProgress { pass, is_comparing, rows, rows_left, expected_pause_ms, write_delay_ms } =
            progress;
        api::ReshardProgress {
            pass,
            comparing: is_comparing,
            rows,
            rows_left,
            expected_pause_ms,
            write_delay_ms,
        }
    });
    let RunningReshard { ref keyspace, shards, is_paused, .. } = *running;
    let message = match is_paused {
        true => survey::reshards::paused(keyspace),
        false => survey::reshards::copying(keyspace, shards, progress.as_ref()),
    };
    ReshardStatus { keyspace: keyspace.clone(), shards, paused: is_paused, progress, message }
}

pub(super) async fn work(
    state: RequestState,
    uri: Uri,
    headers: HeaderMap,
    body: Body,
) -> Result<Json<PassReport>, HttpProblem> {
    let (keyspace, number, node) = (path::keyspace(&uri)?, required_number(&uri)?, state.node()?);
    let request: PassRequest = json_body(&state, &headers, body).await?.unwrap_or_default();
    if let Some(meant) = request.node.filter(|meant| *meant != state.node_id().0) {
        let message =
            format!("node {meant} sends the shard, but the request has reached node {}", state.node_id());
        return Err(Problem::not_applied(ErrorCode::Conflict, message, "use that node's own address").into());
    }
    let goal = match request.work {
        PassWork::Pass => PassGoal::CatchUp,
        PassWork::Comparison => PassGoal::Comparison,
        PassWork::LastPass if request.frozen_index == 0 => {
            return Err(HttpProblem::invalid(
                "the last pass lacks frozen_index",
                "take it from the response to the freeze",
            ));
        }
        PassWork::LastPass => PassGoal::Last(request.frozen_index),
        PassWork::Close => PassGoal::Close,
    };
    let dropped = DroppedData {
        idempotency_keys: request.drop_idempotency_keys,
        leases: request.drop_leases,
        streams: request.drop_streams,
    };
    let setup = SenderSetup { id: fastrand::u64(..), dropped, batch_changes: backups::BATCH_CHANGES };
    let order = PassOrder { keyspace, number, shard: request.shard, goal, setup };
    let (progress, contents) =
        backup_service::work_on_pass(&node, order, request.urgent, params::time_limit(&headers)?).await?;
    Ok(Json(PassReport {
        work: match progress.kind {
            PassKind::First | PassKind::CatchUp => PassWork::Pass,
            PassKind::Comparison => PassWork::Comparison,
            PassKind::Last => PassWork::LastPass,
            PassKind::Close => PassWork::Close,
        },
        done: progress.is_done,
        rows: progress.rows,
        rows_planned: progress.rows_planned,
        bytes: progress.bytes,
        notes_percent: contents.notes_percent,
        keys: contents.keys,
        idempotency_keys: contents.idempotency_keys,
        leases: contents.leases,
        streams: contents.streams.streams,
        groups: contents.streams.groups,
        provisional_writes: contents.provisional_writes,
        reservations: contents.reservations,
    }))
}
