//! Users, roles, tokens, protections and the audit log. The handlers only translate: the crate `access` has the rules
//! on who may see and change what, and the gateway applies them.

mod audit;
mod grants;
mod issuers;
mod protections;
mod roles;
mod settings;
mod tokens;
mod users;

use std::fmt::Display;

use access::{Change, Need, Record};
use axum::{
    Json,
    body::Body,
    extract::FromRequestParts,
    http::{HeaderMap, StatusCode, Uri, request::Parts},
};
use gateway::{NodeHandle, access::Changed};
use quorate_api::{access::AccessChanged, strict::Object};
use serde::de::DeserializeOwned;
use tokio::time::Instant;
use types::{ErrorCode, NodeId, Problem};

use crate::{
    HttpProblem, RequestState, body, params, path,
    route::{Content, Route},
    txn,
};

/// Largest document, in bytes.
const DOCUMENT_BYTES_MAX: usize = 256 * 1024;

type ChangeResult = Result<Json<AccessChanged>, HttpProblem>;

pub(super) fn routes() -> Vec<Route> {
    let modules = [
        audit::routes(),
        issuers::routes(),
        protections::routes(),
        roles::routes(),
        settings::routes(),
        tokens::routes(),
        users::routes(),
    ];
    modules.into_iter().flatten().collect()
}

/// Adds the errors of every read.
fn reading(route: Route) -> Route {
    route.errors(&[400, 404, 429, 503, 504])
}

/// Adds the errors of every change.
fn failing(route: Route) -> Route {
    reading(route).errors(&[409, 422, 507])
}

/// Adds the response and the errors of most changes.
fn changing(route: Route) -> Route {
    failing(route).response(200, Content::json::<AccessChanged>("The change was made."))
}

/// Context of one request. As an extractor, it accepts no query.
struct Call {
    state: RequestState,
    node: NodeHandle,
    uri: Uri,
    headers: HeaderMap,
}

impl FromRequestParts<()> for Call {
    type Rejection = HttpProblem;

    async fn from_request_parts(parts: &mut Parts, (): &()) -> Result<Call, HttpProblem> {
        let Ok(state) = RequestState::from_request_parts(parts, &()).await;
        params::Query::of(&parts.uri)?.end("none")?;
        let (uri, headers) = (parts.uri.clone(), std::mem::take(&mut parts.headers));
        Ok(Call { node: state.node()?, state, uri, headers })
    }
}

impl Call {
    /// The name in the path's segment with this number, counted from 0 for `v1`.
    fn name(&self, segment: usize) -> Result<String, HttpProblem> {
        let name = path::decode(self.uri.path().split('/').nth(segment + 1).unwrap_or_default())?;
        String::from_utf8(name)
            .map_err(|_| HttpProblem::invalid("a name is not UTF-8", "percent-encode its UTF-8 bytes"))
    }

    async fn body(&self, body: Body) -> Result<Vec<u8>, HttpProblem> {
        let deadline = Instant::now() + params::time_limit(&self.headers)?;
        Ok(body::read(&self.state, &self.headers, body, deadline, DOCUMENT_BYTES_MAX).await?.bytes)
    }

    async fn document<T: DeserializeOwned>(&self, body: Body) -> Result<T, HttpProblem> {
        txn::parse_object(&self.body(body).await?)
    }

    /// Reads a document that may have a password, whose hash is expensive. No error quotes a value.
    async fn secret_document<T: DeserializeOwned>(&self, body: Body) -> Result<T, HttpProblem> {
        self.node.check(&[Need::Known]).await?;
        let bytes = self.body(body).await?;
        let mut json = serde_json::Deserializer::from_slice(&bytes);
        let Object(document) = serde_path_to_error::deserialize(&mut json)
            .map_err(|error| invalid(format!("the document is invalid at `{}`", error.path())))?;
        json.end().map_err(|_| invalid("the document continues after its end"))?;
        Ok(document)
    }

    /// Applies the changes together.
    async fn change(&self, changes: Vec<Change>) -> ChangeResult {
        Ok(confirmed(self.change_with(|_| Ok(changes.clone())).await?))
    }

    /// Applies changes that depend on the record. The record is complete, so an error must not reveal its content.
    async fn change_with(
        &self,
        changes: impl Fn(&Record) -> Result<Vec<Change>, Problem> + Send + Sync,
    ) -> Result<Changed, HttpProblem> {
        self.node.change_users(changes).await.map_err(rejected)
    }
}

fn confirmed(changed: Changed) -> Json<AccessChanged> {
    Json(AccessChanged { revision: changed.revision, unconfirmed: numbers(&changed.unconfirmed) })
}

fn numbers(nodes: &[NodeId]) -> Vec<u64> {
    nodes.iter().map(|node| node.0).collect()
}

/// The error for a well-formed change that the rules or the current state do not allow.
fn rejected(problem: Problem) -> HttpProblem {
    match problem.code {
        ErrorCode::Conflict => HttpProblem::from(problem).with_status(StatusCode::CONFLICT),
        ErrorCode::InvalidArgument => {
            HttpProblem::from(problem).with_status(StatusCode::UNPROCESSABLE_ENTITY)
        }
        _ => problem.into(),
    }
}

/// The error for a document that breaks a rule.
fn invalid(reason: impl Display) -> HttpProblem {
    HttpProblem::invalid(reason.to_string(), "correct the document; GET /v1/openapi.json describes its form")
        .with_status(StatusCode::UNPROCESSABLE_ENTITY)
}

/// The error for a user, role or token that does not exist, or that the caller may not see.
fn not_found(kind: &str, name: &str) -> HttpProblem {
    HttpProblem::invalid(
        format!("the {kind} {name:?} does not exist, or the caller may not see it"),
        format!("`quorate {kind} list` shows the {kind}s"),
    )
    .with_status(StatusCode::NOT_FOUND)
}
