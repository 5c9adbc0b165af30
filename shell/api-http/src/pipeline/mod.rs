//! Pipelines: reads that depend on each other, in one round trip. The values of some keys name the keys to read
//! next.

mod program;

use axum::{
    Json,
    body::Body,
    http::{HeaderMap, HeaderValue, Method, Uri},
    response::{IntoResponse, Response},
};
use futures_util::{StreamExt, stream};
use gateway::{NodeHandle, Scope};
use keyspace::Item;
use node::Options;
use quorate_api::pipeline::{KEYS_MAX, Pipeline, PipelineAnswer, PipelineRead};
use storage::Row;
use tokio::time::Instant;
use types::{ErrorCode, Receipt};

use super::{HttpProblem, RequestState, body, list::listed, options, params, path, receipt};
use crate::route::{
    Content, READ_ERRORS, Route,
    parameters::{COPIES, DEADLINE, KEYSPACE, READ, SESSION},
};
use program::Program;

/// Largest document, in bytes.
const DOCUMENT_BYTES_MAX: usize = 1024 * 1024;
/// Largest size of a response's values. A step that would exceed it is left to the next request.
const VALUES_BYTES_MAX: usize = 4 * 1024 * 1024;
/// Maximum number of reads in a response, since each has a receipt.
const READS_MAX: usize = 4 * KEYS_MAX;
/// Concurrent reads. They bound the values in memory beyond those of the response.
const READS_AT_ONCE: usize = 32;

/// A key that was read.
struct KeyRead {
    item: Item,
    exists: bool,
    receipt: Receipt,
}

pub(super) fn routes() -> Vec<Route> {
    let summary = "Read a chain of keys in one round trip. The node reads the given keys, finds the names of further \
        keys in their values, and then reads those keys too";
    vec![
        Route::new(Method::POST, "/v1/keyspaces/{keyspace}/pipeline", post, "runPipeline", summary)
            .parameters(&[KEYSPACE, READ, COPIES, SESSION, DEADLINE])
            .body(Content::json::<Pipeline>(""))
            .response(200, Content::json::<PipelineAnswer>("The keys that each step read."))
            .errors(READ_ERRORS),
    ]
}

/// `POST /v1/keyspaces/{keyspace}/pipeline`.
async fn post(
    state: RequestState,
    uri: Uri,
    headers: HeaderMap,
    body: Body,
) -> Result<Response, HttpProblem> {
    let keyspace = path::keyspace(&uri)?;
    let mut query = params::Query::of(&uri)?;
    let mut options = options::of_read_of_key(&mut query, &headers)?;
    query.end("read, copies")?;
    let deadline = Instant::now() + params::time_limit(&headers)?;
    let node = state.node()?;
    let within_call = node.on_behalf_of(state.caller.within_call());
    let document = body::read(&state, &headers, body, deadline, DOCUMENT_BYTES_MAX).await?;
    let mut program = Program::parse(&document.bytes)?;
    drop(document);
    let (mut steps, mut reads, mut bytes) = (Vec::new(), 0, 0);
    while !program.keys.is_empty() && reads + program.keys.len() <= READS_MAX {
        // The first step counts as the client's own reads. Each later step counts as part of a single call, since the
        // pipeline saves the client those reads.
        let node = if steps.is_empty() { &node } else { &within_call };
        let found = read(node, &keyspace, &program.keys, &options, deadline, VALUES_BYTES_MAX - bytes).await;
        let found = match found {
            Ok(Some(found)) => found,
            Ok(None) if steps.is_empty() => return Err(too_large()),
            // The client requests the remaining steps in another call.
            Ok(None) => break,
            Err(problem) if problem.code() == ErrorCode::DeadlineExceeded && !steps.is_empty() => break,
            Err(problem) => return Err(problem),
        };
        reads += found.len();
        bytes += found.iter().map(|found| found.item.row.value.len()).sum::<usize>();
        // A value that names a key is normally written after that key. So a causal read with the sessions of these
        // values finds the key.
        found.iter().for_each(|found| options.session.join(&found.receipt.session));
        program.advance(found.iter().map(|found| &found.item.row.value[..]))?;
        let read = |KeyRead { item, exists, receipt }| PipelineRead {
            item: listed(item, exists),
            receipt: receipt::in_body(&receipt),
        };
        steps.push(found.into_iter().map(read).collect());
    }
    let calls_saved = reads as u64 - 1;
    state.calls_saved("pipeline", calls_saved);
    let mut response = Json(PipelineAnswer { steps, calls_saved, next: program.rest() }).into_response();
    if let Ok(session) = HeaderValue::try_from(options.session.to_string()) {
        response.headers_mut().insert(options::SESSION, session);
    }
    Ok(response)
}

/// Reads keys, each with its own receipt; `None` if their values exceed this number of bytes.
async fn read(
    node: &NodeHandle,
    keyspace: &str,
    keys: &[Vec<u8>],
    options: &Options,
    deadline: Instant,
    bytes_max: usize,
) -> Result<Option<Vec<KeyRead>>, HttpProblem> {
    let one = async |key: &Vec<u8>| {
        let scope = Scope::new(keyspace, deadline.saturating_duration_since(Instant::now()));
        let (row, receipt) = node.get(scope.with(options.clone()), key.clone()).await?;
        let exists = row.is_some();
        let row = row.unwrap_or_else(absent);
        Ok::<_, HttpProblem>(KeyRead { item: Item::of(key.clone(), row), exists, receipt })
    };
    let mut reads = stream::iter(keys).map(one).buffered(READS_AT_ONCE);
    let (mut found, mut bytes) = (Vec::new(), 0);
    while let Some(read) = reads.next().await {
        let read = read?;
        bytes += read.item.row.value.len();
        if bytes > bytes_max {
            return Ok(None);
        }
        found.push(read);
    }
    Ok(Some(found))
}

/// The row of a key that does not exist.
fn absent() -> Row {
    Row { create_revision: 0, mod_revision: 0, version: 0, lease: None, value: Vec::new() }
}

fn too_large() -> HttpProblem {
    HttpProblem::invalid(
        format!("the values of one step of the pipeline exceed the limit of {VALUES_BYTES_MAX} bytes"),
        "read fewer keys in that step",
    )
}
