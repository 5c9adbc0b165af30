//! Response of one attempt, and the summary of a call with all its attempts.

use bytes::Bytes;
use http::{HeaderName, HeaderValue, header};
pub use quorate::wire::{AttemptError, RemoteProblem};
use quorate::{Applied, wire::Reply};

use super::{Endpoint, Repeat};
use crate::{
    failure::{Exit, Failure},
    provisional::notices,
};

/// Header with a session token, in requests and in responses.
pub const SESSION: HeaderName = HeaderName::from_static("quorate-session");

/// A successful response.
#[derive(Clone, Debug)]
pub struct Answer {
    /// The body.
    pub body: Bytes,
    /// The `Quorate-Receipt` header, if it exists and is valid JSON.
    pub receipt: Option<serde_json::Value>,
    /// The revision in the `ETag` header.
    pub revision: Option<u64>,
    /// The token in the `Quorate-Session` header.
    pub session: Option<HeaderValue>,
    /// Number of attempts.
    pub attempts: u32,
}

impl Answer {
    /// The response to this attempt, numbered from 1.
    pub fn of(reply: Reply, attempts: u32) -> Answer {
        let receipt = reply.headers.get("quorate-receipt");
        let etag = reply.headers.get(header::ETAG).and_then(|value| value.to_str().ok());
        Answer {
            receipt: receipt.and_then(|value| serde_json::from_slice(value.as_bytes()).ok()),
            revision: etag.and_then(|etag| etag.trim_matches('"').parse().ok()),
            session: reply.headers.get(SESSION).cloned(),
            body: reply.body,
            attempts,
        }
    }
}

/// Error of a failed call.
#[derive(Clone, Debug, thiserror::Error)]
#[error("{endpoint}: {error}")]
pub struct CallError {
    /// The most informative failure of all attempts.
    pub error: AttemptError,
    /// The endpoint of that failure.
    pub endpoint: Endpoint,
    /// Number of attempts.
    pub attempts: u32,
    /// Whether a change may have been applied. False for reads.
    pub maybe_applied: bool,
    /// The caller's rule for retries.
    pub repeat: Repeat,
}

impl CallError {
    /// The cluster's error code, if there is one.
    pub fn code(&self) -> Option<&str> {
        match &self.error {
            AttemptError::Problem(problem) => Some(&problem.code),
            _ => None,
        }
    }

    /// Whether the same call may succeed later without any correction.
    pub fn is_temporary(&self) -> bool {
        is_temporary(&self.error)
    }
}

/// Whether the failure may disappear by itself: nodes restart, leaders are elected, queues drain.
pub fn is_temporary(error: &AttemptError) -> bool {
    error.failure().may_repeat(Repeat::Read)
}

/// The next step after a connection failed because of TLS. The transport reports such a cause only as text.
fn tls_advice(reason: &str) -> Option<&'static str> {
    const ADVICE: [(&str, &str); 6] = [
        ("no authority is configured", "pass the certificate of the nodes' authority with --tls-ca"),
        ("CertificateRequired", "the node requires a client certificate: pass --tls-cert and --tls-key"),
        (
            "received fatal alert",
            "the node rejected the connection: check --tls-cert, and see the node's log",
        ),
        (
            "invalid peer certificate",
            "check --tls-ca, and that the node's certificate is valid for this address",
        ),
        ("received corrupt message", "if the node does not use TLS, write the endpoint with http://"),
        ("invalid HTTP version", "if the node uses TLS, write the endpoint with https:// and pass --tls-ca"),
    ];
    ADVICE.into_iter().find(|(cause, _)| reason.contains(cause)).map(|(_, advice)| advice)
}

impl From<CallError> for Failure {
    fn from(call: CallError) -> Failure {
        let exit = match call.code() {
            Some("KEY_NOT_FOUND" | "LEASE_NOT_FOUND" | "STREAM_NOT_FOUND" | "GROUP_NOT_FOUND") => {
                Exit::NotFound
            }
            Some("CONFLICT" | "FENCED") => Exit::Conflict,
            _ if call.is_temporary() => Exit::Unavailable,
            _ => Exit::Error,
        };
        let (message, step) = match &call.error {
            AttemptError::Problem(problem) => {
                let step = Some(problem.next_step.clone()).filter(|step| !step.is_empty());
                let notice = problem.receipt.as_ref().and_then(notices::of_read);
                let notice = notice.map(|notice| format!("\n  note: {notice}")).unwrap_or_default();
                (format!("{}: {}{notice}", problem.code, problem.detail), step)
            }
            AttemptError::Unreachable { reason }
            | AttemptError::Lost { reason }
            | AttemptError::Unsendable { reason }
                if tls_advice(reason).is_some() =>
            {
                (call.to_string(), tls_advice(reason).map(str::to_owned))
            }
            AttemptError::Unreachable { .. } => (
                format!("no endpoint answers ({call})"),
                Some("start a cluster with `quorate dev`, or name one with --endpoints".to_owned()),
            ),
            AttemptError::Foreign { .. } => {
                (call.to_string(), Some("check the address with `quorate status --endpoints URL`".to_owned()))
            }
            _ => (call.to_string(), Some("see which nodes answer with `quorate status`".to_owned())),
        };
        let mut failure = Failure::new(exit, message);
        failure.code = call.code().map(str::to_owned);
        failure.next_step = step;
        if call.repeat != Repeat::Read {
            failure.applied = Some(match &call.error {
                AttemptError::Problem(problem) if problem.applied == Applied::Applied => Applied::Applied,
                _ if call.maybe_applied => Applied::Unknown,
                AttemptError::Problem(problem) => problem.applied,
                _ => Applied::NotApplied,
            });
        }
        if failure.applied == Some(Applied::Unknown) {
            failure.message +=
                "\n  The outcome is unknown: the change may have been applied, or may still be applied.";
            let advice = "read the key (`quorate get KEY --receipt`) before you try again";
            failure.next_step = Some(match failure.next_step {
                Some(step) => format!("{advice}; {step}"),
                None => advice.to_owned(),
            });
        }
        failure
    }
}
