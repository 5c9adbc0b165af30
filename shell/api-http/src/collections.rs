//! Reads of the Redis API's collections, whose members are not in their keys' values.

use axum::{
    http::{HeaderMap, Method, Uri},
    response::Response,
};
use bytes::Bytes;
use gateway::{CollectionPage, CollectionRead};
use quorate_api::{binary::Text, collections as api};
use serde_json::json;
use tokio::time::Instant;

use crate::{
    HttpProblem, RequestState, options, params, path, receipt,
    route::{
        Content, READ_ERRORS, Route,
        parameters::{DEADLINE, KEY, KEYSPACE, Parameter, READ, SESSION, text},
    },
};

/// Largest `limit` of a page.
const ROWS_MAX: u32 = 100;

const CURSOR: Parameter = Parameter::query("cursor", text, "The `next` of the previous page.");
const LIMIT: Parameter = Parameter::query(
    "limit",
    || json!({"type": "integer", "minimum": 1, "maximum": ROWS_MAX, "default": ROWS_MAX}),
    "Number of rows. A page of a hash or a set may have more or fewer.",
);

pub(super) fn routes() -> Vec<Route> {
    let summary =
        "Read a page of a list, stream, hash, set or sorted set of the Redis API, in a Raft keyspace";
    vec![
        Route::new(Method::GET, "/v1/keyspaces/{keyspace}/collections/{*key}", get, "getCollection", summary)
            .parameters(&[KEYSPACE, KEY, CURSOR, LIMIT, READ, SESSION, DEADLINE])
            .response(200, Content::json::<api::CollectionPage>("The page."))
            .errors(READ_ERRORS)
            .not_in_batches(),
    ]
}

async fn get(state: RequestState, uri: Uri, headers: HeaderMap) -> Result<Response, HttpProblem> {
    let mut query = params::Query::of(&uri)?;
    let read = CollectionRead {
        keyspace: path::keyspace(&uri)?,
        key: path::decode(path::rest(&uri, "collections/").unwrap_or_default())?.into(),
        cursor: query.bytes("cursor").map(|cursor| String::from_utf8_lossy(&cursor).into_owned()),
        limit: query.number("limit", ROWS_MAX)?,
        options: options::of_read(&mut query, &headers)?,
        deadline: Instant::now() + params::time_limit(&headers)?,
    };
    query.end("cursor, limit, read")?;
    let CollectionPage { kind, rows, next, receipt } = state.node()?.collection_page(read).await?;
    let texts = |row: Vec<Bytes>| row.into_iter().map(|cell| Text(cell.into())).collect();
    let rows = rows.into_iter().map(texts).collect();
    Ok(receipt::ok(&receipt, |receipt| api::CollectionPage { kind, rows, next, receipt }))
}
