//! The headers that make a write conditional or safe to repeat.
//!
//! Guarantee: a route that can change something refuses each such header that it does not declare. It also refuses
//! an undeclared body, which may have a condition. Every route refuses an unknown header `Quorate-*`, which may be a
//! misspelled guard.

use axum::{
    body::{Body, HttpBody, to_bytes},
    http::{HeaderMap, HeaderName, Request, header, request::Parts},
    response::IntoResponse,
};

use super::{AnyHandler, Route};
use crate::{HttpProblem, fence::FENCE, idempotency::IDEMPOTENCY_KEY, params};

/// Longest body that says nothing. Some clients send `{}` or `null` with every request.
const BLANK_BODY_BYTES_MAX: usize = 4;

const GUARDS: [HeaderName; 6] = [
    FENCE,
    IDEMPOTENCY_KEY,
    header::IF_MATCH,
    header::IF_NONE_MATCH,
    header::IF_UNMODIFIED_SINCE,
    header::CONTENT_RANGE,
];

/// The product's headers of requests, without their prefix `quorate-`.
const OWN_HEADERS: [&str; 14] = [
    "client",
    "digest",
    "fence",
    "in-order",
    "partial",
    "phases",
    "priority",
    "record-key",
    "repeated",
    "request-id",
    "retry-age-ms",
    "session",
    "session-changes",
    "timeout-ms",
];

/// The pieces of a long session token have numbered headers.
fn is_own_header(name: &str) -> bool {
    OWN_HEADERS.contains(&name)
        || name.strip_prefix("session-").is_some_and(|piece| piece.parse::<u32>().is_ok())
}

/// Refuses an idempotency key that the route declares, in a form of the request that cannot honour the key.
pub(crate) fn refuse_idempotency_key(
    headers: &HeaderMap,
    why: &str,
    next_step: &str,
) -> Result<(), HttpProblem> {
    if !headers.contains_key(IDEMPOTENCY_KEY) {
        return Ok(());
    }
    Err(HttpProblem::invalid(format!("the request does not accept an Idempotency-Key: {why}"), next_step))
}

/// The route's handler behind the refusal of unknown headers, and of its undeclared guards.
pub(super) fn checked_handler(route: &Route) -> AnyHandler {
    let handler = guarded_handler(route);
    AnyHandler::of(move |request| {
        let is_unknown = |name: &&HeaderName| {
            name.as_str().strip_prefix("quorate-").is_some_and(|own| !is_own_header(own))
        };
        let Some(unknown) = request.headers().keys().find(is_unknown) else { return handler.handle(request) };
        let problem = HttpProblem::invalid(
            format!("no request accepts the header {unknown}"),
            "check its spelling; GET /v1/openapi.json lists the headers of each request",
        );
        Box::pin(std::future::ready(Ok(problem.into_response())))
    })
}

fn guarded_handler(route: &Route) -> AnyHandler {
    let handler = route.handler.clone();
    if route.method.is_safe() {
        return handler;
    }
    let is_declared =
        |guard: &HeaderName| route.parameters.iter().any(|it| it.name.eq_ignore_ascii_case(guard.as_str()));
    let undeclared = Vec::from_iter(GUARDS.into_iter().filter(|guard| !is_declared(guard)));
    let (method, path) = (route.method.clone(), route.path);
    let takes_body = route.body.is_some();
    AnyHandler::of(move |request| {
        match undeclared.iter().find(|guard| request.headers().contains_key(*guard)) {
            None if takes_body || request.body().is_end_stream() => handler.handle(request),
            None => {
                let handler = handler.clone();
                Box::pin(async move {
                    let (head, body) = request.into_parts();
                    match check_blank(&head, body).await {
                        Ok(()) => handler.handle(Request::from_parts(head, Body::empty())).await,
                        Err(problem) => Ok(problem.into_response()),
                    }
                })
            }
            Some(guard) => {
                let problem = HttpProblem::invalid(
                    format!("{method} {path} does not accept the header {guard}"),
                    "omit the header; GET /v1/openapi.json lists the conditions that this request can have",
                );
                Box::pin(std::future::ready(Ok(problem.into_response())))
            }
        }
    })
}

async fn check_blank(head: &Parts, body: Body) -> Result<(), HttpProblem> {
    let reading = to_bytes(body, BLANK_BODY_BYTES_MAX);
    match tokio::time::timeout(params::time_limit(&head.headers)?, reading).await {
        Ok(Ok(_)) => Ok(()),
        _ => Err(HttpProblem::invalid(
            format!("this {} request does not accept a body", head.method),
            "omit the body; GET /v1/openapi.json lists the conditions that this request can have",
        )),
    }
}
