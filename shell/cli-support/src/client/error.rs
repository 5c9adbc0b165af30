//! The error of a call with all its attempts, and the [`Failure`] that a command reports for it.

use std::fmt;

use quorate::{
    Applied,
    policy::Repeat,
    wire::{AttemptError, Endpoint, RemoteProblem},
};

use crate::{
    args::LOGIN_ADVICE,
    failure::{Exit, Failure},
    provisional::notices,
};

/// Error of a failed call.
#[derive(Clone, Debug)]
pub struct CallError {
    /// The most informative failure of all attempts.
    pub error: AttemptError,
    /// The endpoint of that failure; `None` if no node is its cause.
    pub endpoint: Option<Endpoint>,
    /// Whether the call is a change, so that its failure has an outcome.
    pub is_change: bool,
    /// Whether a change may have been applied. False for reads.
    pub maybe_applied: bool,
    /// Whether a retry came too late for its idempotency key, so that the key no longer makes a repetition safe.
    pub is_key_expired: bool,
}

impl fmt::Display for CallError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match &self.endpoint {
            Some(endpoint) => write!(f, "{endpoint}: {}", self.error),
            None => self.error.fmt(f),
        }
    }
}

impl CallError {
    /// The error of a read.
    pub fn of_read(error: &quorate::Error) -> CallError {
        if let Some((endpoint, cause)) = error.attempt() {
            return CallError::of_read_at(endpoint, cause.clone());
        }
        let mut problem = RemoteProblem::new(error.code().name(), error.applied(), error.detail());
        problem.next_step = error.next_step().to_owned();
        let error = AttemptError::Problem(Box::new(problem));
        CallError { error, endpoint: None, is_change: false, maybe_applied: false, is_key_expired: false }
    }

    /// The error of a read that failed at this endpoint.
    pub fn of_read_at(endpoint: &Endpoint, error: AttemptError) -> CallError {
        CallError {
            error,
            endpoint: Some(endpoint.clone()),
            is_change: false,
            maybe_applied: false,
            is_key_expired: false,
        }
    }

    /// The error of a change.
    pub fn of_change(error: &quorate::Error) -> CallError {
        let maybe_applied = error.applied() != Applied::NotApplied;
        CallError {
            is_change: true,
            maybe_applied,
            is_key_expired: error.is_key_expired(),
            ..CallError::of_read(error)
        }
    }

    /// The error with an outcome, for a group of commands whose errors all have the same fields.
    pub fn with_outcome(self) -> CallError {
        CallError { is_change: true, ..self }
    }

    /// The cluster's error code, if there is one.
    pub fn code(&self) -> Option<&str> {
        match &self.error {
            AttemptError::Problem(problem) => Some(&problem.code),
            _ => None,
        }
    }

    /// Whether a node answered, but rejected the login or missed a permission.
    pub fn is_denial(&self) -> bool {
        matches!(self.code(), Some("UNAUTHENTICATED" | "PERMISSION_DENIED"))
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
                let step = match step {
                    Some(step) if problem.code == "UNAUTHENTICATED" => {
                        Some(format!("{LOGIN_ADVICE}; {step}"))
                    }
                    step => step,
                };
                let notice = problem.typed_receipt().as_ref().and_then(notices::of_read);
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
        if call.is_change {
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
