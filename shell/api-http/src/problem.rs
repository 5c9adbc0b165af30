//! Errors as RFC 9457 problem details.

use axum::{
    http::{HeaderName, HeaderValue, StatusCode, header},
    response::{IntoResponse, Response},
};
use quorate_api::{
    problem as api,
    provisional::{Difference, Found},
};
use types::{Applied, ErrorCode, Problem, Reason, Receipt};

use super::receipt;

/// Like `Retry-After`, but with milliseconds.
const RETRY_AFTER_MS: HeaderName = HeaderName::from_static("quorate-retry-after-ms");

/// An error for the client.
#[derive(Debug)]
pub(super) struct HttpProblem {
    status: StatusCode,
    problem: Problem,
    basis: Option<Box<Basis>>,
    under_key: bool,
}

/// The response that an error is based on. It is boxed, since many functions return the error.
#[derive(Debug)]
struct Basis {
    receipt: Receipt,
    /// A difference that cannot be undone, and the current version of its key.
    difference: Option<(Difference, Option<Found>)>,
}

impl HttpProblem {
    /// Error for an invalid request.
    pub(super) fn invalid(message: impl Into<String>, next_step: impl Into<String>) -> HttpProblem {
        Problem::not_applied(ErrorCode::InvalidArgument, message, next_step).into()
    }

    /// The error with another status than its code's default.
    pub(super) fn with_status(self, status: StatusCode) -> HttpProblem {
        HttpProblem { status, ..self }
    }

    /// The error with the receipt of the response that it is based on.
    pub(super) fn with_receipt(self, receipt: Receipt) -> HttpProblem {
        HttpProblem { basis: Some(Box::new(Basis { receipt, difference: None })), ..self }
    }

    /// The error with its receipt, the difference that cannot be undone, and the current version of its key.
    pub(super) fn with_difference(
        self,
        receipt: Receipt,
        difference: Difference,
        current: Option<Found>,
    ) -> HttpProblem {
        let basis = Basis { receipt, difference: Some((difference, current)) };
        HttpProblem { basis: Some(Box::new(basis)), ..self }
    }

    /// The error of a later step of a request, whose earlier steps may have had effects.
    pub(super) fn after_effects(mut self, has_effects: bool) -> HttpProblem {
        if has_effects {
            self.problem.applied = types::Applied::Unknown;
        }
        self
    }

    /// Marks the error as that of a write with an idempotency key, which is always safe to send again.
    pub(super) fn under_key(self) -> HttpProblem {
        HttpProblem { under_key: true, ..self }
    }
}

impl From<Problem> for HttpProblem {
    fn from(problem: Problem) -> HttpProblem {
        HttpProblem { status: status(problem.code), problem, basis: None, under_key: false }
    }
}

impl HttpProblem {
    /// The error's code.
    pub(super) fn code(&self) -> ErrorCode {
        self.problem.code
    }

    /// Whether the request was applied.
    pub(super) fn applied(&self) -> Applied {
        self.problem.applied
    }

    /// The receipt of the response that the error is based on.
    pub(super) fn receipt(&self) -> Option<&Receipt> {
        self.basis.as_ref().map(|basis| &basis.receipt)
    }

    /// The problem details as JSON.
    pub(super) fn json(&self) -> Vec<u8> {
        serde_json::to_vec(&self.details()).expect("a problem is plain data")
    }

    /// The problem details.
    pub(super) fn details(&self) -> api::Problem {
        let problem = &self.problem;
        let (difference, current) = self.basis.as_ref().and_then(|basis| basis.difference.clone()).unzip();
        api::Problem {
            r#type: format!("/errors/{}", problem.code),
            title: title(problem.code).to_owned(),
            status: self.status.as_u16(),
            detail: problem.message.clone(),
            code: problem.code.name().to_owned(),
            applied: match problem.applied {
                Applied::NotApplied => api::Applied::NotApplied,
                Applied::Applied => api::Applied::Applied,
                Applied::Unknown => api::Applied::Unknown,
            },
            retry_safe: problem.retry_safe() || self.under_key && problem.reason != Reason::KeyExpired,
            next_step: problem.next_step.clone(),
            current_revision: problem.current_revision,
            oldest_revision: problem.oldest_revision,
            retry_after_ms: problem.retry_after_ms,
            receipt: self.receipt().map(receipt::in_body),
            current,
            difference,
        }
    }
}

impl IntoResponse for HttpProblem {
    fn into_response(self) -> Response {
        let problem = &self.problem;
        let mut response = (self.status, self.json()).into_response();
        let headers = response.headers_mut();
        headers.insert(header::CONTENT_TYPE, HeaderValue::from_static("application/problem+json"));
        headers
            .insert(HeaderName::from_static("quorate-error"), HeaderValue::from_static(problem.code.name()));
        // Also `other` is sent, since clients read the message if the header is missing.
        headers.insert(
            HeaderName::from_static("quorate-reason"),
            HeaderValue::from_static(problem.reason.name()),
        );
        if matches!(self.status, StatusCode::TOO_MANY_REQUESTS | StatusCode::SERVICE_UNAVAILABLE) {
            let wait_ms = problem.retry_after_ms.unwrap_or(gateway::RETRY_AFTER_MS);
            headers.insert(header::RETRY_AFTER, wait_ms.div_ceil(1_000).into());
            headers.insert(RETRY_AFTER_MS, wait_ms.into());
        }
        // `Basic` is not offered: a browser would ask for a password, and then send it for other sites' pages too.
        if self.status == StatusCode::UNAUTHORIZED {
            headers.insert(header::WWW_AUTHENTICATE, HeaderValue::from_static("Bearer"));
        }
        if let Some(revision @ 1..) = problem.current_revision {
            headers.insert(header::ETAG, receipt::etag(revision));
        }
        if let Some(basis) = &self.basis {
            receipt::insert(headers, &basis.receipt);
        }
        response
    }
}

/// Default status of each code.
pub(crate) fn status(code: ErrorCode) -> StatusCode {
    match code {
        ErrorCode::NoQuorum | ErrorCode::TooStale | ErrorCode::NotLeader | ErrorCode::Unavailable => {
            StatusCode::SERVICE_UNAVAILABLE
        }
        ErrorCode::DeadlineExceeded => StatusCode::GATEWAY_TIMEOUT,
        ErrorCode::Overloaded => StatusCode::TOO_MANY_REQUESTS,
        // A fence is a condition of the request, like those of RFC 9110, section 13.
        ErrorCode::Conflict | ErrorCode::Fenced => StatusCode::PRECONDITION_FAILED,
        ErrorCode::Compacted => StatusCode::GONE,
        ErrorCode::IdempotencyKeyReused => StatusCode::UNPROCESSABLE_ENTITY,
        ErrorCode::KeyNotFound
        | ErrorCode::KeyspaceNotFound
        | ErrorCode::LeaseNotFound
        | ErrorCode::StreamNotFound
        | ErrorCode::GroupNotFound => StatusCode::NOT_FOUND,
        ErrorCode::Unauthenticated => StatusCode::UNAUTHORIZED,
        ErrorCode::PermissionDenied => StatusCode::FORBIDDEN,
        ErrorCode::Protected => StatusCode::CONFLICT,
        ErrorCode::InvalidArgument | ErrorCode::UnsupportedVersion => StatusCode::BAD_REQUEST,
        ErrorCode::NoSpace | ErrorCode::QuotaExceeded => StatusCode::INSUFFICIENT_STORAGE,
        ErrorCode::Corrupt => StatusCode::INTERNAL_SERVER_ERROR,
    }
}

pub(crate) fn title(code: ErrorCode) -> &'static str {
    match code {
        ErrorCode::NoQuorum => "No majority of the replicas responds",
        ErrorCode::TooStale => "No replica that can be reached is new enough",
        ErrorCode::NotLeader => "This node is not the leader",
        ErrorCode::DeadlineExceeded => "The deadline was exceeded",
        ErrorCode::Overloaded => "A limit of queued work is reached",
        ErrorCode::Conflict => "The request conflicts with the current state",
        ErrorCode::Compacted => "The revision was compacted",
        ErrorCode::Fenced => "The fencing token is stale",
        ErrorCode::LeaseNotFound => "The lease does not exist",
        ErrorCode::IdempotencyKeyReused => "Another request with this idempotency key was carried out",
        ErrorCode::QuotaExceeded => "The write exceeds the keyspace's quota",
        ErrorCode::Unauthenticated => "The request is not authenticated",
        ErrorCode::PermissionDenied => "The user lacks a permission",
        ErrorCode::Protected => "The keyspace or stream is protected",
        ErrorCode::KeyNotFound => "The key does not exist",
        ErrorCode::KeyspaceNotFound => "The keyspace does not exist",
        ErrorCode::InvalidArgument => "The request is invalid, or exceeds a limit",
        ErrorCode::NoSpace => "The disk is too full to accept writes",
        ErrorCode::UnsupportedVersion => "The version is not supported",
        ErrorCode::Corrupt => "Data on disk failed its checksum",
        ErrorCode::Unavailable => "The node cannot serve the request now",
        ErrorCode::StreamNotFound => "The stream does not exist",
        ErrorCode::GroupNotFound => "The consumer group does not exist",
    }
}
