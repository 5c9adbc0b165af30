//! The list of superseded writes of a leaderless keyspace, which reads do not return.

use axum::{
    http::{HeaderMap, StatusCode, Uri},
    response::Response,
};
use base64::{Engine, prelude::BASE64_STANDARD};
use gateway::unexpected;
use node::{
    Op, Options, Reply, ReplyBody, Request,
    leaderless::{SupersededPage, SupersededWrite},
};
use serde::Serialize;
use serde_json::{Value, json};
use types::Receipt;

use super::{HttpProblem, RequestState, list::hex, params, path, receipt};

/// Name of the rule that superseded the writes: a read returns the later of concurrent assignments, by the nodes'
/// hybrid clocks.
pub(super) const LATER_WINS: &str = "later_wins";

#[derive(Serialize)]
struct Listed {
    items: Vec<Value>,
    dropped: u64,
    next: Option<String>,
    receipt: Receipt,
}

/// `GET /v1/keyspaces/{keyspace}/conflicts`.
pub(super) async fn list(state: RequestState, uri: Uri, headers: HeaderMap) -> Result<Response, HttpProblem> {
    let keyspace = path::keyspace(&uri)?;
    let time_limit = params::time_limit(&headers)?;
    let mut query = params::Query::of(&uri)?;
    let after = query.hex("cursor")?.unwrap_or_default();
    query.end("cursor")?;
    let request = Request { keyspace, op: Op::Superseded { after }, options: Options::default() };
    let Reply { body, receipt } = state.node()?.request(request, time_limit).await?;
    let ReplyBody::Superseded(SupersededPage { writes, next, dropped }) = body else {
        return Err(unexpected().into());
    };
    let body = Listed {
        items: writes.iter().map(shown).collect(),
        dropped,
        next: next.as_deref().map(hex),
        receipt: receipt.clone(),
    };
    Ok(receipt::json(StatusCode::OK, body, &receipt))
}

fn shown(SupersededWrite { write, node, by_node }: &SupersededWrite) -> Value {
    json!({
        "key": path::encode(&write.key),
        "key_base64": BASE64_STANDARD.encode(&write.key),
        "part": write.part.as_deref().map(path::encode),
        "value_base64": BASE64_STANDARD.encode(&write.value),
        "value_bytes": write.value_bytes,
        "value_xxh3_128": format!("{:032x}", write.digest),
        "wall_ms": write.write.at.wall_ms(),
        "node": node.map(|node| node.0),
        "rule": LATER_WINS,
        "by": {"wall_ms": write.by.at.wall_ms(), "node": by_node.map(|node| node.0)},
    })
}
