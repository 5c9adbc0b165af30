//! Receipts and revisions as response headers.

use axum::{
    body::Body,
    http::{HeaderMap, HeaderName, HeaderValue, StatusCode, header},
    response::Response,
};
use gateway::receipt_json;
use serde::Serialize;
use types::Receipt;

use super::options::SESSION;

/// Header with the receipt, as JSON.
pub(super) const RECEIPT: HeaderName = HeaderName::from_static("quorate-receipt");
/// Header with the keyspace's revision that the response reflects.
const REVISION: HeaderName = HeaderName::from_static("quorate-revision");
/// Capacities that most responses do not outgrow: number of headers, and length of a JSON body.
const HEADERS: usize = 12;
const JSON_BYTES: usize = 512;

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
