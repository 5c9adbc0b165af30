//! Batches: many requests in one. Each gets the same response as if it were sent alone.

use std::convert::Infallible;

use axum::{
    Json, Router,
    body::Body,
    http::{Extensions, HeaderMap, HeaderName, HeaderValue, Method, Request, Uri, header},
    response::{IntoResponse, Response},
};
use base64::{Engine, engine::general_purpose::STANDARD};
use futures_util::{StreamExt, stream};
use gateway::{Caller, connections::Stopped};
use http_body_util::BodyExt;
use quorate_api::{
    batch::{Batch, BatchAnswer, BatchMethod, BatchPart, BatchRequest, REQUESTS_MAX},
    strict::Object,
};
use serde_json::Value;
use tokio::time::Instant;
use tower::Service;
use types::{ErrorCode, Problem, SessionToken};

use super::{HttpProblem, RequestState, body, fence, leaders::LEADERS, options, params, receipt};
use crate::route::{
    Content, Route,
    parameters::{CLIENT, DEADLINE, FENCE, SESSION},
};

/// Largest document, in bytes.
const DOCUMENT_BYTES_MAX: usize = 4 * 1024 * 1024;
/// Total size of the responses at which no further request is started.
const ANSWERS_BYTES_MAX: usize = 4 * 1024 * 1024;
/// Concurrent requests. They bound the size of the responses beyond [`ANSWERS_BYTES_MAX`].
const AT_ONCE: usize = 32;
/// Headers that each request takes from the batch unless it has its own.
const INHERITED: [HeaderName; 4] = [options::SESSION, options::CLIENT, options::PRIORITY, fence::FENCE];

/// The batch's deadline, for requests that may wait beyond their own time limit.
#[derive(Clone, Copy)]
pub(super) struct Deadline(pub(super) Instant);

/// The route of batches, whose requests the router `parts` serves.
pub(super) fn routes(parts: Router) -> Vec<Route> {
    let summary = "Send many independent requests in one HTTP request; they run concurrently";
    let handler = |state, extensions, uri, headers, body| post(state, parts, extensions, uri, headers, body);
    vec![
        Route::new(Method::POST, "/v1/batch", handler, "sendBatch", summary)
            .parameters(&[
                SESSION,
                CLIENT,
                DEADLINE,
                FENCE.described("The fence of each write that has none of its own."),
            ])
            .body(Content::json::<Batch>(""))
            .response(
                200,
                Content::json::<BatchAnswer>("A response to each request, in the order of the requests."),
            )
            .errors(&[400, 429])
            .not_in_batches(),
    ]
}

/// `POST /v1/batch`.
async fn post(
    state: RequestState,
    parts: Router,
    extensions: Extensions,
    uri: Uri,
    headers: HeaderMap,
    body: Body,
) -> Result<Response, HttpProblem> {
    params::Query::of(&uri)?.end("none")?;
    let mut session = options::session(&headers)?;
    options::name(&headers, options::CLIENT)?;
    fence::of(&headers)?;
    let deadline = Instant::now() + params::time_limit(&headers)?;
    let document = body::read(&state, &headers, body, deadline, DOCUMENT_BYTES_MAX).await?;
    let requests = parse(&document.bytes)?;
    drop(document);
    let stopped = Stopped::of(&extensions);
    let calls_saved = requests.len() as u64 - 1;
    let (mut answers, mut bytes) = (Vec::with_capacity(requests.len()), 0);
    let mut requests = requests.into_iter();
    // Requests that have started always get their response, whatever its size.
    let mut under_way = stream::FuturesOrdered::new();
    loop {
        while under_way.len() < AT_ONCE
            && let Some(part) = requests.next()
        {
            let parts = (bytes < ANSWERS_BYTES_MAX).then(|| parts.clone());
            under_way.push_back(answer(parts, part, (&headers, &state.caller, &stopped), deadline));
        }
        let Some((answer, length)) = under_way.next().await else { break };
        bytes += length;
        let seen = answer.headers.get(options::SESSION.as_str());
        if let Some(Ok(seen)) = seen.map(|seen| seen.parse::<SessionToken>()) {
            session.join(&seen);
        }
        answers.push(answer);
    }
    state.calls_saved("batch", calls_saved);
    let leaders =
        answers.first().and_then(|first| HeaderValue::try_from(first.headers.get(LEADERS.as_str())?).ok());
    let mut response = Json(BatchAnswer { answers, calls_saved }).into_response();
    response.headers_mut().extend(leaders.map(|leaders| (LEADERS, leaders)));
    if let Ok(session) = HeaderValue::try_from(session.to_string()) {
        response.headers_mut().insert(options::SESSION, session);
    }
    Ok(response)
}

fn parse(document: &[u8]) -> Result<Vec<BatchRequest>, HttpProblem> {
    let refused = |reason: String| {
        let next_step = "correct it, then send it again; docs/reference/http-api.md shows batches";
        HttpProblem::invalid(reason, next_step)
    };
    let mut json = serde_json::Deserializer::from_slice(document);
    let Object(Batch { requests }) = serde_path_to_error::deserialize(&mut json)
        .map_err(|error| refused(format!("{}: {}", error.path(), error.inner())))?;
    json.end().map_err(|error| refused(error.to_string()))?;
    if requests.is_empty() || requests.len() > REQUESTS_MAX {
        return Err(refused(format!("requests: there must be 1 to {REQUESTS_MAX}")));
    }
    Ok(requests)
}

/// Runs one request, or none if the limit on responses is reached. Returns the length of the body too. The request
/// has the login of its batch, whatever its own headers say.
async fn answer(
    parts: Option<Router>,
    part: BatchRequest,
    (headers, client, stopped): (&HeaderMap, &Caller, &Stopped),
    deadline: Instant,
) -> (BatchPart, usize) {
    let response = match (parts, request(part, headers, deadline)) {
        (_, Err(problem)) => problem.into_response(),
        (None, Ok(_)) => full().into_response(),
        (Some(mut parts), Ok(mut request)) => {
            request.extensions_mut().insert(client.clone());
            request.extensions_mut().insert(stopped.clone());
            let answered: Result<Response, Infallible> = parts.call(request).await;
            answered.unwrap_or_else(|never| match never {})
        }
    };
    let (head, body) = response.into_parts();
    let body = body.collect().await.map(http_body_util::Collected::to_bytes).unwrap_or_default();
    let mut answer = BatchPart { status: head.status.as_u16(), ..BatchPart::default() };
    for (name, value) in &head.headers {
        match value.to_str() {
            Ok(value) if *name == receipt::RECEIPT => answer.receipt = serde_json::from_str(value).ok(),
            Ok(value) if *name != header::CONTENT_LENGTH => {
                answer.headers.insert(name.to_string(), value.to_owned());
            }
            _ => {}
        }
    }
    let is_json = answer.headers.get("content-type").is_some_and(|kind| kind.ends_with("json"));
    match std::str::from_utf8(&body) {
        Ok(text) if is_json => {
            answer.json = serde_json::from_str(text).ok();
            // The receipt is already in a field of its own.
            if let (Some(Value::Object(fields)), true) = (&mut answer.json, answer.receipt.is_some()) {
                fields.remove("receipt");
            }
        }
        Ok(text) => answer.text = Some(text.to_owned()),
        Err(_) => answer.base64 = Some(STANDARD.encode(&body)),
    }
    (answer, body.len())
}

/// The request of a part. Its time limit is the rest of the batch's, or a shorter one of its own.
fn request(part: BatchRequest, from: &HeaderMap, deadline: Instant) -> Result<Request<Body>, HttpProblem> {
    let invalid = |reason: String| HttpProblem::invalid(reason, "correct this request, then send it again");
    let body = match (part.json, part.text, part.base64) {
        (None, None, None) => Vec::new(),
        (Some(json), None, None) => serde_json::to_vec(&json).expect("it was JSON before"),
        (None, Some(text), None) => text.into_bytes(),
        (None, None, Some(base64)) => {
            STANDARD.decode(base64).map_err(|error| invalid(format!("the body is not base64: {error}")))?
        }
        _ => return Err(invalid("the body is one of `json`, `text` and `base64`".to_owned())),
    };
    let uri: Uri = part.path.parse().map_err(|error| invalid(format!("path: {error}")))?;
    let mut request = Request::new(Body::from(body));
    (*request.uri_mut(), *request.method_mut()) = (uri, method(part.method));
    request.extensions_mut().insert(Deadline(deadline));
    let headers = request.headers_mut();
    for name in INHERITED {
        if let Some(value) = from.get(&name) {
            headers.insert(name, value.clone());
        }
    }
    for (name, value) in &part.headers {
        let name =
            HeaderName::try_from(name).map_err(|error| invalid(format!("header {name:?}: {error}")))?;
        let value =
            HeaderValue::try_from(value).map_err(|error| invalid(format!("header {name}: {error}")))?;
        headers.insert(name, value);
    }
    let left = deadline.saturating_duration_since(Instant::now());
    if params::time_limit(headers)? > left || !headers.contains_key(params::TIMEOUT) {
        headers.insert(params::TIMEOUT, (left.as_millis().max(1) as u64).into());
    }
    Ok(request)
}

fn method(method: BatchMethod) -> Method {
    match method {
        BatchMethod::Get => Method::GET,
        BatchMethod::Head => Method::HEAD,
        BatchMethod::Put => Method::PUT,
        BatchMethod::Post => Method::POST,
        BatchMethod::Patch => Method::PATCH,
        BatchMethod::Delete => Method::DELETE,
    }
}

/// Answers in place of a route that is excluded from batches.
pub(super) async fn excluded(method: Method, uri: Uri) -> HttpProblem {
    HttpProblem::invalid(format!("a batch cannot contain {method} {}", uri.path()), "send this request alone")
}

fn full() -> HttpProblem {
    Problem::not_applied(
        ErrorCode::Overloaded,
        format!("the previous responses of the batch reached the limit of {ANSWERS_BYTES_MAX} bytes; this request was \
             not executed"),
        "send it in another batch",
    )
    .into()
}
