//! Receipts and revisions as response headers, and receipts in bodies.

use std::collections::BTreeMap;

use axum::{
    body::Body,
    http::{HeaderMap, HeaderName, HeaderValue, StatusCode, header},
    response::Response,
};
use gateway::receipt_json;
use quorate_api::receipt as api;
use serde::Serialize;
use types::{Acks, Degraded, Guarantee, Phases, ReadLease, Receipt};

use super::options::SESSION;

/// Header with the receipt, as JSON.
pub(super) const RECEIPT: HeaderName = HeaderName::from_static("quorate-receipt");
/// Header with the keyspace's revision that the response reflects.
const REVISION: HeaderName = HeaderName::from_static("quorate-revision");
/// Capacities that most responses do not outgrow: number of headers, and length of a JSON body.
const HEADERS: usize = 12;
const JSON_BYTES: usize = 512;

/// The receipt as a field of a body.
pub(super) fn in_body(receipt: &Receipt) -> api::Receipt {
    let Acks { required, got, of, durable } = receipt.acks;
    let read_lease =
        |ReadLease { left_ms, clock_drift_percent_max }| api::ReadLease { left_ms, clock_drift_percent_max };
    api::Receipt {
        keyspace: receipt.keyspace.clone(),
        requested: guarantee(receipt.requested),
        delivered: guarantee(receipt.delivered),
        session: receipt.session.to_string(),
        hlc: receipt.hlc.to_string(),
        degraded: receipt.degraded.clone().map(degraded),
        revision: receipt.revision,
        staleness_ms: receipt.staleness_ms,
        acks: api::Acks { required, got, of, durable },
        served_by: receipt.served_by.0,
        role: receipt.role.name().to_owned(),
        term: receipt.term,
        attempts: receipt.attempts,
        deduplicated: receipt.deduplicated,
        shards: receipt.shards,
        shard_numbers: receipt.shard_numbers.as_deref().map(Vec::from),
        siblings: receipt.siblings,
        read_lease: receipt.read_lease.map(read_lease),
        pending: receipt.pending,
        hint: receipt.hint.clone(),
        phases_us: receipt.phases_us.as_deref().copied().map(phases_us),
        stream: None,
    }
}

/// Phases as a field of a body.
pub(super) fn phases_us(phases: Phases) -> BTreeMap<String, u64> {
    BTreeMap::from(phases)
        .into_iter()
        .map(|(phase, time_us): (types::Phase, u32)| (phase.name().to_owned(), time_us.into()))
        .collect()
}

/// A degradation as a field of a body, or as an event.
pub(super) fn degraded(Degraded { since_ms, reason }: Degraded) -> api::Degraded {
    api::Degraded { since_ms, reason }
}

fn guarantee(guarantee: Guarantee) -> api::Guarantee {
    match guarantee {
        Guarantee::Linearizable => api::Guarantee::Linearizable,
        Guarantee::Causal => api::Guarantee::Causal,
        Guarantee::Bounded => api::Guarantee::Bounded,
        Guarantee::Eventual => api::Guarantee::Eventual,
        Guarantee::Provisional => api::Guarantee::Provisional,
    }
}

/// Adds the headers for the receipt and the revision.
pub(super) fn insert(headers: &mut HeaderMap, receipt: &Receipt) {
    let (json, session) = receipt_json::of(receipt);
    let session = json.slice(session);
    // JSON escapes control characters, and keyspace names have no other characters that are invalid in a header.
    if let Ok(value) = HeaderValue::from_maybe_shared(json) {
        headers.insert(RECEIPT, value);
    }
    if let Ok(session) = HeaderValue::from_maybe_shared(session) {
        headers.insert(SESSION, session);
    }
    if let Some(revision) = receipt.revision {
        headers.insert(REVISION, revision.into());
    }
}

/// A response with its receipt in the headers.
pub(super) fn response(status: StatusCode, body: Body, receipt: &Receipt) -> Response {
    let mut response = Response::new(body);
    (*response.status_mut(), *response.headers_mut()) = (status, HeaderMap::with_capacity(HEADERS));
    insert(response.headers_mut(), receipt);
    response
}

/// A JSON response with its receipt in the headers.
pub(super) fn json(status: StatusCode, body: impl Serialize, receipt: &Receipt) -> Response {
    let mut json = Vec::with_capacity(JSON_BYTES);
    serde_json::to_writer(&mut json, &body).expect("a response is plain data");
    let mut response = response(status, json.into(), receipt);
    response
        .headers_mut()
        .insert(header::CONTENT_TYPE, const { HeaderValue::from_static("application/json") });
    response
}

/// A response with the status 200, and with its receipt both in the headers and in the JSON body.
pub(super) fn ok<T: Serialize>(receipt: &Receipt, body: impl FnOnce(api::Receipt) -> T) -> Response {
    json(StatusCode::OK, body(in_body(receipt)), receipt)
}

/// A key's modification revision as an entity tag.
pub(super) fn etag(revision: u64) -> HeaderValue {
    HeaderValue::try_from(format!("\"{revision}\"")).expect("digits may be in a header")
}

/// Adds the entity tag unless the revision is 0, as in keyspaces without a leader.
pub(super) fn insert_etag(headers: &mut HeaderMap, revision: u64) {
    if revision > 0 {
        headers.insert(header::ETAG, etag(revision));
    }
}

#[cfg(test)]
mod tests {
    use types::{Hlc, NodeId, Role};

    use super::*;

    /// The header has a writer of its own, and the response to a put serializes the core's receipt.
    #[test]
    fn the_faster_ways_to_write_a_receipt_give_the_bytes_of_the_shared_type() {
        let roles = [Role::Leader, Role::Follower, Role::Candidate];
        assert_eq!(roles.map(Role::name), api::ROLES);
        for (number, delivered) in Guarantee::ALL.into_iter().enumerate() {
            let is_full = number % 2 == 0;
            let receipt = Receipt {
                keyspace: "default".to_owned(),
                requested: Guarantee::Linearizable,
                delivered,
                session: "64:1045@1763990000123.00007".parse().unwrap(),
                hlc: Hlc::at_ms(1_763_990_000_123),
                degraded: is_full.then(|| Degraded { since_ms: 1, reason: "no \"majority\"".to_owned() }),
                revision: is_full.then_some(2),
                staleness_ms: is_full.then_some(3),
                acks: Acks { required: 4, got: 5, of: 6, durable: 7 },
                served_by: NodeId(8),
                role: roles[number % roles.len()],
                term: 9,
                attempts: 10,
                deduplicated: is_full,
                shards: is_full.then_some(11),
                siblings: is_full.then_some(12),
                read_lease: is_full.then_some(ReadLease { left_ms: 13, clock_drift_percent_max: 14 }),
                pending: is_full.then_some(15),
                hint: is_full.then(|| "use a batch".to_owned()),
                phases_us: None,
                shard_numbers: None,
            };
            let shared = serde_json::to_string(&in_body(&receipt)).unwrap();
            assert_eq!(receipt_json::of(&receipt).0, shared);
            assert_eq!(serde_json::to_string(&receipt).unwrap(), shared);
        }
    }
}
