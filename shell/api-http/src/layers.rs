//! The work around every handler: [`measured`] outside, [`guarded`] inside.
//!
//! Both wrap the handler itself. A layer of axum would add a clone of the route, and two boxed futures, to each request.

use std::{sync::Arc, time::Instant};

use axum::{
    extract::Request,
    http::{HeaderName, Method, StatusCode, header::ACCEPT_ENCODING, request::Parts},
    response::IntoResponse,
};
use gateway::trace::{self, Trace};
use tracing::{Instrument, Span};

use super::{HttpApi, HttpProblem, RequestState, compression, leaders, login, options, session_headers};
use crate::route::AnyHandler;

/// Header with the zone of the responding node, for clients that prefer nodes nearby.
const ZONE: HeaderName = HeaderName::from_static("quorate-zone");

/// A handler that rejects requests which web browsers send on behalf of other sites, and logs the others in. It also
/// shortens and compresses responses, since the requests inside a batch do not pass it.
pub(super) fn guarded(handler: AnyHandler, api: Arc<HttpApi>) -> AnyHandler {
    AnyHandler::of(move |request| {
        let (handler, api) = (handler.clone(), api.clone());
        Box::pin(async move {
            let (mut head, body) = request.into_parts();
            if let Err(problem) = admit(&api, &mut head).await {
                return Ok(problem.into_response());
            }
            let accepted = head.headers.get(ACCEPT_ENCODING).filter(|_| head.method != Method::HEAD).cloned();
            let sent = session_headers::read_request(&mut head);
            let mut response = handler.handle(Request::from_parts(head, body)).await?;
            if let Some(sent) = sent.filter(|_| session_headers::is_long(&response)) {
                response = Box::pin(session_headers::shorten(response, sent)).await;
            }
            if !compression::is_large(&response) {
                return Ok(response);
            }
            Ok(Box::pin(compression::compress(response, accepted)).await)
        })
    })
}

/// Replaces the request's caller by the caller after the login.
async fn admit(api: &HttpApi, head: &mut Parts) -> Result<(), HttpProblem> {
    const ADDED: &str = "the outer layer adds it to every request";
    let client = head.extensions.get::<RequestState>().expect(ADDED).caller.clone();
    if let Err(problem) = api.gateway.sites(&client).check(&head.uri, &head.headers) {
        api.gateway.note_denial(&client, "use", problem.message.clone());
        return Err(HttpProblem::from(problem).with_status(StatusCode::FORBIDDEN));
    }
    let caller = login::log_in(&api.gateway, client, head).await?;
    head.extensions.get_mut::<RequestState>().expect(ADDED).caller = caller;
    Ok(())
}

/// A handler that knows the caller and runs in the trace of its request. Its responses are counted under `route`.
pub(super) fn measured(handler: AnyHandler, route: &'static str, api: Arc<HttpApi>) -> AnyHandler {
    AnyHandler::of(move |mut request| {
        let (begun, api) = (Instant::now(), api.clone());
        let (method, uri) = (request.method().clone(), request.uri().clone());
        let mut trace = None;
        let handling = options::caller(&request).map(|mut caller| {
            caller.detect_proxy(request.version(), request.headers());
            caller.read_headers(request.headers());
            trace = caller.trace().cloned();
            request.extensions_mut().insert(RequestState { api: api.clone(), caller });
            handler.handle(request)
        });
        let span = trace.as_deref().map_or_else(Span::none, Trace::span);
        let answering = async move {
            let mut response = match handling {
                Ok(handling) => handling.await?,
                Err(problem) => problem.into_response(),
            };
            let took = begun.elapsed();
            tracing::debug!(%method, route, status = response.status().as_u16(), ?took, "answered");
            if let Some(trace) = trace {
                response.headers_mut().insert(trace::RESPONSE, trace.response());
            }
            if let Some(header) = leaders::header(&api.gateway, &uri, response.headers()) {
                response.headers_mut().insert(leaders::LEADERS, header);
            }
            if let Some(zone) = &api.zone {
                response.headers_mut().insert(ZONE, zone.clone());
            }
            api.metrics.answered(&method, route, response.status(), took);
            Ok(response)
        };
        Box::pin(answering.instrument(span))
    })
}
