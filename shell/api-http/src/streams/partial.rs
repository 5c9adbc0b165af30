//! Responses without the partitions that stopped shards have or hold. A client that knows no field `unavailable` would take such a
//! response for the whole stream, so the client must ask for it.

use axum::http::HeaderMap;
use quorate_api::streams as api;
use stream::UnavailablePartition;
use types::{ErrorCode, Problem};

use crate::route::Parameter;

const HEADER: &str = "Quorate-Partial";
/// Most partitions that an error names.
const NAMED_MAX: usize = 20;

pub(super) const PARTIAL: Parameter = Parameter::header(
    HEADER,
    || serde_json::json!({"type": "string", "example": "true"}),
    "Send `true` to get a response although some shards have no leader. Its field `unavailable` names the \
     partitions that these shards have, or hold with an open transaction.",
);

pub(super) fn is_allowed(headers: &HeaderMap) -> bool {
    headers.get(HEADER).is_some_and(|value| value == "true")
}

/// Fails if a response would lack these partitions of one stream, and its client does not allow that.
pub(super) fn check(headers: &HeaderMap, unavailable: &[UnavailablePartition]) -> Result<(), Problem> {
    let Some(first) = unavailable.first().filter(|_| !is_allowed(headers)) else { return Ok(()) };
    let named = unavailable.iter().take(NAMED_MAX);
    let named = Vec::from_iter(named.map(|it| format!("partition {} (shard {})", it.at.partition, it.shard)));
    let more = if unavailable.len() > NAMED_MAX { ", ..." } else { "" };
    Err(Problem::not_applied(
        ErrorCode::NoQuorum,
        format!("stream {:?} has no leader for {}{more}", first.at.stream, named.join(", ")),
        format!("bring the missing nodes back (see quorate status); `{HEADER}: true` omits these partitions"),
    ))
}

pub(super) fn in_body(unavailable: Vec<UnavailablePartition>) -> Vec<api::UnavailablePartition> {
    let shown = |UnavailablePartition { at, shard }| api::UnavailablePartition {
        stream: at.stream,
        partition: at.partition,
        shard,
    };
    unavailable.into_iter().map(shown).collect()
}
