//! Errors in grpc-gateway's format.

use axum::{
    http::{HeaderName, HeaderValue, StatusCode, header},
    response::{IntoResponse, Response},
};
use serde::Serialize;
use tonic::{Code, Status};

/// JSON of an error instead of a response.
#[derive(Serialize)]
struct Body<'a> {
    error: &'a str,
    code: i32,
    message: &'a str,
}

/// JSON of an error instead of the next response of a stream.
#[derive(Serialize)]
struct InStream<'a> {
    error: StreamError<'a>,
}

#[derive(Serialize)]
struct StreamError<'a> {
    grpc_code: i32,
    http_code: u16,
    message: &'a str,
    http_status: &'a str,
}

/// The response to a failed call.
pub(super) fn response(status: &Status) -> Response {
    let body = Body { error: status.message(), code: status.code() as i32, message: status.message() };
    let json = serde_json::to_vec(&body).expect("a failure is plain data");
    let mut response = (http_status(status.code()), json).into_response();
    let headers = response.headers_mut();
    headers.insert(header::CONTENT_TYPE, HeaderValue::from_static("application/json"));
    if let Some(problem) = status.metadata().get("quorate-problem")
        && let Ok(problem) = HeaderValue::from_bytes(problem.as_encoded_bytes())
    {
        headers.insert(HeaderName::from_static("quorate-problem"), problem);
    }
    response
}

/// The status and the last line of a failed stream.
pub(super) fn line(status: &Status) -> (StatusCode, Vec<u8>) {
    let http = http_status(status.code());
    let error = StreamError {
        grpc_code: status.code() as i32,
        http_code: http.as_u16(),
        message: status.message(),
        http_status: http.canonical_reason().unwrap_or_default(),
    };
    let mut json = serde_json::to_vec(&InStream { error }).expect("a failure is plain data");
    json.push(b'\n');
    (http, json)
}

fn http_status(code: Code) -> StatusCode {
    match code {
        Code::Ok => StatusCode::OK,
        Code::Cancelled => StatusCode::REQUEST_TIMEOUT,
        Code::InvalidArgument | Code::FailedPrecondition | Code::OutOfRange => StatusCode::BAD_REQUEST,
        Code::DeadlineExceeded => StatusCode::GATEWAY_TIMEOUT,
        Code::NotFound => StatusCode::NOT_FOUND,
        Code::AlreadyExists | Code::Aborted => StatusCode::CONFLICT,
        Code::PermissionDenied => StatusCode::FORBIDDEN,
        Code::Unauthenticated => StatusCode::UNAUTHORIZED,
        Code::ResourceExhausted => StatusCode::TOO_MANY_REQUESTS,
        Code::Unimplemented => StatusCode::NOT_IMPLEMENTED,
        Code::Unavailable => StatusCode::SERVICE_UNAVAILABLE,
        Code::Unknown | Code::Internal | Code::DataLoss => StatusCode::INTERNAL_SERVER_ERROR,
    }
}
