//! The headers that make a write conditional or safe to repeat.
//!
//! Guarantee: a route that can change something refuses each such header that it does not declare.

use axum::{
    http::{HeaderName, header},
    response::IntoResponse,
};

use super::{AnyHandler, Route};
use crate::{HttpProblem, fence::FENCE, idempotency::IDEMPOTENCY_KEY};

const GUARDS: [HeaderName; 5] =
    [FENCE, IDEMPOTENCY_KEY, header::IF_MATCH, header::IF_NONE_MATCH, header::IF_UNMODIFIED_SINCE];

/// The route's handler behind the refusal of its undeclared guards.
pub(super) fn checked_handler(route: &Route) -> AnyHandler {
    let handler = route.handler.clone();
    if route.method.is_safe() {
        return handler;
    }
    let is_declared =
        |guard: &HeaderName| route.parameters.iter().any(|it| it.name.eq_ignore_ascii_case(guard.as_str()));
    let undeclared = Vec::from_iter(GUARDS.into_iter().filter(|guard| !is_declared(guard)));
    let (method, path) = (route.method.clone(), route.path);
    AnyHandler::of(move |request| {
        match undeclared.iter().find(|guard| request.headers().contains_key(*guard)) {
            None => handler.handle(request),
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
