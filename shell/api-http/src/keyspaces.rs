//! Keyspaces and their contracts: create, alter, delete, show and list. A contract's entity tag is its version.

use axum::{
    body::Body,
    http::{HeaderMap, StatusCode, Uri},
    response::Response,
};
use gateway::unexpected;
use node::{Altered, CatalogAnswer, CatalogOp, KeyspaceInfo, Reply, ReplyBody, Request};
use serde::Serialize;
use tokio::time::Instant;
use types::{Contract, ErrorCode, Receipt, contract::Explanation};

use super::{HttpProblem, RequestState, body, conditions, idempotency, options, params, path, receipt};

#[derive(Serialize)]
struct Keyspace {
    name: String,
    group: u64,
    version: u64,
    contract: Contract,
}

#[derive(Serialize)]
struct Shown {
    #[serde(flatten)]
    keyspace: Keyspace,
    explanation: Explanation,
    receipt: Receipt,
}

#[derive(Serialize)]
struct Created {
    #[serde(flatten)]
    keyspace: Keyspace,
    created: bool,
    receipt: Receipt,
}

#[derive(Serialize)]
struct AlteredBody {
    #[serde(flatten)]
    keyspace: Keyspace,
    changes: Vec<String>,
    receipt: Receipt,
}

#[derive(Serialize)]
struct Deleted {
    #[serde(flatten)]
    keyspace: Keyspace,
    receipt: Receipt,
}

#[derive(Serialize)]
struct Listed {
    keyspaces: Vec<Keyspace>,
    receipt: Receipt,
}

impl From<KeyspaceInfo> for Keyspace {
    fn from(info: KeyspaceInfo) -> Keyspace {
        let KeyspaceInfo { name, group, version, contract } = info;
        Keyspace { name, group: group.0, version, contract }
    }
}

/// `GET /v1/keyspaces`.
pub(super) async fn list(state: RequestState, uri: Uri, headers: HeaderMap) -> Result<Response, HttpProblem> {
    let (answer, receipt) = read(&state, String::new(), CatalogOp::List, &uri, &headers).await?;
    let CatalogAnswer::Listed(found) = answer else { return Err(unexpected().into()) };
    let keyspaces = found.into_iter().map(Keyspace::from).collect();
    let body = Listed { keyspaces, receipt: receipt.clone() };
    Ok(receipt::json(StatusCode::OK, body, &receipt))
}

/// `GET /v1/keyspaces/{keyspace}`.
pub(super) async fn show(state: RequestState, uri: Uri, headers: HeaderMap) -> Result<Response, HttpProblem> {
    let (answer, receipt) =
        read(&state, path::keyspace_alone(&uri)?, CatalogOp::Show, &uri, &headers).await?;
    let CatalogAnswer::Shown(found) = answer else { return Err(unexpected().into()) };
    let explanation = found.contract.explain(receipt.acks.of);
    let body = Shown { keyspace: found.into(), explanation, receipt: receipt.clone() };
    Ok(receipt::json(StatusCode::OK, body, &receipt))
}

/// Largest contract in bytes of JSON; a contract has a few short fields.
const CONTRACT_BYTES_MAX: usize = 64 * 1024;

fn no_key(headers: &HeaderMap) -> Result<(), HttpProblem> {
    idempotency::none(
        headers,
        "a change of a keyspace is idempotent by itself",
        "omit the header; with If-Match and the contract's version, the change is applied at most once",
    )
}

/// `PUT /v1/keyspaces/{keyspace}`.
pub(super) async fn create(
    state: RequestState,
    uri: Uri,
    headers: HeaderMap,
    body: Body,
) -> Result<Response, HttpProblem> {
    params::Query::of(&uri)?.end("none")?;
    no_key(&headers)?;
    let name = path::keyspace_alone(&uri)?;
    let deadline = Instant::now() + params::time_limit(&headers)?;
    let bytes = body::read(&state, &headers, body, deadline, CONTRACT_BYTES_MAX).await?.bytes;
    let contract = if bytes.is_empty() { Contract::default() } else { parse(&bytes)? };
    let time_limit = deadline.saturating_duration_since(Instant::now());
    let op = match conditions::of_contract(&headers)? {
        None => CatalogOp::Create(contract),
        Some(version) => CatalogOp::Alter { to: Altered::Whole(contract), version },
    };
    let (answer, receipt) = ask(&state, name, op, time_limit).await?;
    let (keyspace, created) = match answer {
        CatalogAnswer::Created { keyspace, created } => (keyspace, created),
        CatalogAnswer::Altered { keyspace, .. } => (keyspace, false),
        _ => return Err(unexpected().into()),
    };
    let status = if created { StatusCode::CREATED } else { StatusCode::OK };
    let body = Created { keyspace: keyspace.into(), created, receipt: receipt.clone() };
    Ok(receipt::json(status, body, &receipt))
}

/// `PATCH /v1/keyspaces/{keyspace}`.
pub(super) async fn alter(
    state: RequestState,
    uri: Uri,
    headers: HeaderMap,
    body: Body,
) -> Result<Response, HttpProblem> {
    params::Query::of(&uri)?.end("none")?;
    no_key(&headers)?;
    let name = path::keyspace_alone(&uri)?;
    let deadline = Instant::now() + params::time_limit(&headers)?;
    let version = conditions::of_contract(&headers)?.flatten();
    let bytes = body::read(&state, &headers, body, deadline, CONTRACT_BYTES_MAX).await?.bytes;
    let changes = serde_json::from_slice(&bytes).map_err(|error| {
        let step = "send a JSON object with the fields to change; null unsets a field";
        HttpProblem::invalid(format!("the changes are invalid: {error}"), step)
    })?;
    let time_limit = deadline.saturating_duration_since(Instant::now());
    let op = CatalogOp::Alter { to: Altered::But(changes), version };
    let (answer, receipt) = ask(&state, name, op, time_limit).await?;
    let CatalogAnswer::Altered { keyspace, changes } = answer else { return Err(unexpected().into()) };
    let body = AlteredBody { keyspace: keyspace.into(), changes, receipt: receipt.clone() };
    Ok(receipt::json(StatusCode::OK, body, &receipt))
}

/// `DELETE /v1/keyspaces/{keyspace}`.
pub(super) async fn delete(
    state: RequestState,
    uri: Uri,
    headers: HeaderMap,
) -> Result<Response, HttpProblem> {
    params::Query::of(&uri)?.end("none")?;
    no_key(&headers)?;
    let name = path::keyspace_alone(&uri)?;
    let version = conditions::of_contract(&headers)?.flatten();
    let op = CatalogOp::Delete { version };
    let (answer, receipt) = ask(&state, name, op, params::time_limit(&headers)?).await?;
    let CatalogAnswer::Deleted(keyspace) = answer else { return Err(unexpected().into()) };
    let body = Deleted { keyspace: keyspace.into(), receipt: receipt.clone() };
    Ok(receipt::json(StatusCode::OK, body, &receipt))
}

fn parse(bytes: &[u8]) -> Result<Contract, HttpProblem> {
    serde_json::from_slice(bytes).map_err(|error| {
        let step = "send a JSON object with the fields that differ from their defaults, or no body";
        HttpProblem::invalid(format!("the contract is invalid: {error}"), step)
    })
}

/// Reads the catalog, at the level that the request names.
async fn read(
    state: &RequestState,
    keyspace: String,
    op: CatalogOp,
    uri: &Uri,
    headers: &HeaderMap,
) -> Result<(CatalogAnswer, Receipt), HttpProblem> {
    let mut query = params::Query::of(uri)?;
    let options = options::of_read(&mut query, headers)?;
    query.end("read")?;
    let (request, time_limit) =
        (Request { keyspace, op: node::Op::Catalog(op), options }, params::time_limit(headers)?);
    catalog_answer(state.node()?.request(request, time_limit).await?)
}

/// Changes the catalog.
async fn ask(
    state: &RequestState,
    keyspace: String,
    op: CatalogOp,
    time_limit: std::time::Duration,
) -> Result<(CatalogAnswer, Receipt), HttpProblem> {
    let conditional =
        matches!(op, CatalogOp::Alter { version: Some(_), .. } | CatalogOp::Delete { version: Some(_) });
    let request = Request::new(keyspace, node::Op::Catalog(op));
    let reply = state.node()?.request(request, time_limit).await.map_err(|problem| {
        // The request is well formed, but the contract is impossible, or contradicts the existing one.
        let status = match problem.code {
            ErrorCode::Conflict if !conditional => Some(StatusCode::CONFLICT),
            ErrorCode::InvalidArgument => Some(StatusCode::UNPROCESSABLE_ENTITY),
            _ => None,
        };
        let problem = HttpProblem::from(problem);
        match status {
            Some(status) => problem.with_status(status),
            None => problem,
        }
    })?;
    catalog_answer(reply)
}

fn catalog_answer(Reply { body, receipt }: Reply) -> Result<(CatalogAnswer, Receipt), HttpProblem> {
    match body {
        ReplyBody::Catalog(answer) => Ok((answer, receipt)),
        _ => Err(unexpected().into()),
    }
}
