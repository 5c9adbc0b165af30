//! Errors of calls. Each says whether the operation was applied, and what to do next.

use std::{cell::Cell, fmt, time::Duration};

use crate::{
    Applied, Receipt,
    policy::call::{Ending, Reason},
    provisional::Provisional,
    wire::{AttemptError, Endpoint},
};

macro_rules! codes {
    ($($(#[$doc:meta])* $variant:ident = $name:literal,)+) => {
        /// Stable error codes. Nodes serve a page about each at `/errors/CODE`.
        #[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
        #[non_exhaustive]
        pub enum Code {
            $($(#[$doc])* $variant,)+
            /// A code that this version of the client does not know.
            Other,
        }

        impl Code {
            /// The code with this name.
            pub fn from_name(name: &str) -> Code {
                match name {
                    $($name => Code::$variant,)+
                    _ => Code::Other,
                }
            }

            /// The name, as used by nodes and in the documentation.
            pub fn name(self) -> &'static str {
                match self {
                    $(Code::$variant => $name,)+
                    Code::Other => "OTHER",
                }
            }
        }
    };
}

codes! {
    /// No majority of the replicas responds.
    NoQuorum = "NO_QUORUM",
    /// Leadership is being transferred.
    NotLeader = "NOT_LEADER",
    /// The deadline has passed.
    DeadlineExceeded = "DEADLINE_EXCEEDED",
    /// A limit on queued work is reached, at a node or in this client.
    Overloaded = "OVERLOADED",
    /// A condition was not met.
    Conflict = "CONFLICT",
    /// No reachable replica is as fresh as requested.
    TooStale = "TOO_STALE",
    /// The requested history was compacted.
    Compacted = "COMPACTED",
    /// The lock, or the lease of a partition or a job, was lost.
    Fenced = "FENCED",
    /// The lease has ended, or never existed.
    LeaseNotFound = "LEASE_NOT_FOUND",
    /// An earlier, different request with this idempotency key was carried out.
    IdempotencyKeyReused = "IDEMPOTENCY_KEY_REUSED",
    /// The write would exceed the keyspace's quota.
    QuotaExceeded = "QUOTA_EXCEEDED",
    /// The request has no valid token, password or certificate.
    Unauthenticated = "UNAUTHENTICATED",
    /// The key does not exist.
    KeyNotFound = "KEY_NOT_FOUND",
    /// The keyspace does not exist.
    KeyspaceNotFound = "KEYSPACE_NOT_FOUND",
    /// The request is invalid, exceeds a limit, or is not allowed by the keyspace's contract.
    InvalidArgument = "INVALID_ARGUMENT",
    /// The disk is too full to accept writes.
    NoSpace = "NO_SPACE",
    /// The client and the node are incompatible.
    UnsupportedVersion = "UNSUPPORTED_VERSION",
    /// A node found its data damaged.
    Corrupt = "CORRUPT",
    /// No node is available: they are starting, stopping, or unreachable.
    Unavailable = "UNAVAILABLE",
    /// A degraded node accepted the write [provisionally](Error::provisional). Only the client uses this code, so
    /// nodes have no page about it.
    Provisional = "PROVISIONAL",
    /// The stream does not exist.
    StreamNotFound = "STREAM_NOT_FOUND",
    /// The consumer group does not exist.
    GroupNotFound = "GROUP_NOT_FOUND",
    /// The user lacks a permission. The next step has the command that grants it.
    PermissionDenied = "PERMISSION_DENIED",
    /// The keyspace or stream is protected against deletion.
    Protected = "PROTECTED",
}

/// Error of a call. Check [`applied`](Error::applied) first.
#[derive(Clone)]
pub struct Error(Box<Inner>);

#[derive(Clone, Debug)]
struct Inner {
    code: Code,
    /// Name of the code, as the node sent it.
    name: String,
    reason: Option<String>,
    applied: Applied,
    detail: String,
    next_step: String,
    attempts: u32,
    idempotency_key: Option<String>,
    current_revision: Option<u64>,
    oldest_revision: Option<u64>,
    retry_after: Option<Duration>,
    receipt: Option<Receipt>,
    trace_id: Option<String>,
    attempt: Option<(Endpoint, AttemptError)>,
    provisional: Option<Provisional>,
}

impl Error {
    pub(crate) fn new(
        code: Code,
        applied: Applied,
        detail: impl Into<String>,
        next_step: impl Into<String>,
    ) -> Error {
        Error(Box::new(Inner {
            code,
            name: code.name().to_owned(),
            reason: None,
            applied,
            detail: detail.into(),
            next_step: next_step.into(),
            attempts: 0,
            idempotency_key: None,
            current_revision: None,
            oldest_revision: None,
            retry_after: None,
            receipt: None,
            trace_id: None,
            attempt: None,
            provisional: None,
        }))
    }

    /// An error in the arguments, found before anything was sent.
    pub(crate) fn invalid(detail: impl Into<String>, next_step: impl Into<String>) -> Error {
        Error::new(Code::InvalidArgument, Applied::NotApplied, detail, next_step)
    }

    /// Error for a request of a transaction's function that was not sent.
    pub(crate) fn waited_too_long() -> Error {
        let detail = "the function has waited too long behind the other calls of this client";
        Error::new(
            Code::DeadlineExceeded,
            Applied::NotApplied,
            detail,
            "make fewer calls at once, or allow more time",
        )
    }

    /// Error for a response that cannot be parsed.
    pub(crate) fn misread(applied: Applied, detail: impl fmt::Display) -> Error {
        let next_step =
            "check that the endpoint is a Quorate node, and that this client supports its release";
        Error::new(
            Code::UnsupportedVersion,
            applied,
            format!("the response cannot be decoded: {detail}"),
            next_step,
        )
    }

    /// Error for a provisional write whose caller expects the guarantee of the contract.
    pub(crate) fn of_provisional(
        write: Provisional,
        receipt: Receipt,
        idempotency_key: Option<String>,
    ) -> Error {
        let id = &write.id;
        let detail = format!("a node without a majority accepted the write as {id}; it may still be refused");
        let next_step =
            format!("do not repeat the write; get its outcome with `wait_for_outcome({id:?}, ..)`");
        let mut error = Error::new(Code::Provisional, Applied::Unknown, detail, next_step);
        (error.0.provisional, error.0.receipt) = (Some(write), Some(receipt));
        error.0.idempotency_key = idempotency_key;
        error
    }

    pub(crate) fn of_attempt(endpoint: &Endpoint, error: AttemptError) -> Error {
        let applied = error.applied();
        let look = "see which nodes answer with `quorate status`";
        let described = match error.clone() {
            AttemptError::Problem(problem) => Error(Box::new(Inner {
                code: Code::from_name(&problem.code),
                receipt: problem.typed_receipt(),
                name: problem.code,
                reason: None,
                applied,
                detail: problem.detail,
                next_step: problem.next_step,
                attempts: 0,
                idempotency_key: None,
                current_revision: problem.current_revision,
                oldest_revision: problem.oldest_revision,
                retry_after: problem.retry_after,
                trace_id: None,
                attempt: None,
                provisional: None,
            })),
            AttemptError::TimedOut => Error::new(
                Code::DeadlineExceeded,
                applied,
                format!("{endpoint} did not answer in time"),
                look,
            ),
            AttemptError::Foreign { status } if error.is_too_large() => Error::invalid(
                format!("{endpoint} has refused the request as too large, with status {status}"),
                "send less at once, or raise the limits of the proxy",
            ),
            AttemptError::Foreign { .. } if error.is_bad_gateway() => {
                Error::new(Code::Unavailable, applied, format!("{endpoint}: {error}"), look)
            }
            AttemptError::Foreign { .. } => Error::misread(applied, format!("{endpoint}: {error}")),
            AttemptError::Unsendable { .. } => {
                Error::invalid(error.to_string(), "correct the call, or the client's settings")
            }
            AttemptError::Unreachable { .. } | AttemptError::Lost { .. } => {
                Error::new(Code::Unavailable, applied, format!("{endpoint}: {error}"), look)
            }
        };
        described.of_node(endpoint, error)
    }

    /// Adds the failed attempt that the error describes.
    pub(crate) fn of_node(mut self, endpoint: &Endpoint, error: AttemptError) -> Error {
        self.0.attempt = Some((endpoint.clone(), error));
        self
    }

    pub(crate) fn of_ending(ending: Ending<Error>, idempotency_key: Option<&str>) -> Error {
        let ours = |code, detail, next_step| Error::new(code, Applied::NotApplied, detail, next_step);
        let mut error = ending.error.unwrap_or_else(|| match ending.reason {
            Reason::Failed | Reason::DeadlinePassed => ours(
                Code::DeadlineExceeded,
                "the deadline passed",
                "check which nodes answer, or give the call more time",
            ),
            Reason::CrowdedOut => ours(
                Code::Overloaded,
                "too many calls to this keyspace are in progress or queued in this client",
                "make fewer calls at once, and try again later",
            ),
            Reason::BrokenOff => ours(
                Code::Unavailable,
                "all nodes failed recently, and the client will not retry any before the deadline",
                "try again later: the client detects when a node is back",
            ),
        });
        (error.0.applied, error.0.attempts) = (ending.applied, ending.attempts);
        error.under_key(idempotency_key)
    }

    /// Adds the idempotency key of the call. A repetition under a refused key would only be refused again.
    pub(crate) fn under_key(mut self, idempotency_key: Option<&str>) -> Error {
        let (is_expired, inner) = (self.is_key_expired(), &mut self.0);
        inner.idempotency_key = idempotency_key.map(str::to_owned);
        if let (Applied::Unknown, Some(key)) = (inner.applied, idempotency_key)
            && inner.code != Code::IdempotencyKeyReused
            && !is_expired
        {
            let when = if key.starts_with(crate::outgoing::AUTOMATIC_KEY_PREFIX) {
                " within ten minutes"
            } else {
                ""
            };
            inner.next_step =
                format!("repeat the call{when} with the idempotency key {key:?}: it is applied only once");
        }
        self
    }

    /// The error of a function's commit. An automatic key is of no use, since another run may write other values.
    pub(crate) fn of_function(mut self) -> Error {
        self.0.idempotency_key = None;
        let next_step = match (self.0.applied, self.0.code, self.reason()) {
            (_, Code::IdempotencyKeyReused, _) => return self,
            (Applied::Unknown, ..) => {
                "read the keys before you call again: the function took effect at most once"
            }
            (_, Code::InvalidArgument, Some("leaderless")) => {
                "run the function in a keyspace with replication = raft"
            }
            // Only a commit that has run has a receipt: its results were too long for the key.
            (_, Code::InvalidArgument, Some("idempotency_key")) if self.receipt().is_some() => {
                "write fewer keys in one function, or call it without an idempotency key"
            }
            _ => return self,
        };
        self.0.next_step = next_step.to_owned();
        self
    }

    pub(crate) fn because(mut self, reason: Option<String>) -> Error {
        self.0.reason = reason;
        self
    }

    /// The cause within the code, such as `several_shards`. It is `None` if no node has answered, and for an error that
    /// ends a running watch.
    pub fn reason(&self) -> Option<&str> {
        self.0.reason.as_deref()
    }

    /// Whether a retry came too late for its idempotency key. A further call under that key could apply the change twice.
    pub fn is_key_expired(&self) -> bool {
        self.reason() == Some("key_expired")
    }

    /// The stable error code.
    pub fn code(&self) -> Code {
        self.0.code
    }

    /// Whether the change was applied by any attempt of the call.
    pub fn applied(&self) -> Applied {
        self.0.applied
    }

    /// Description of the problem.
    pub fn detail(&self) -> &str {
        &self.0.detail
    }

    /// The next step.
    pub fn next_step(&self) -> &str {
        &self.0.next_step
    }

    /// Number of requests that were sent.
    pub fn attempts(&self) -> u32 {
        self.0.attempts
    }

    /// Idempotency key of the call. Another call with this key, even from another process, is applied only once.
    /// A key that the client made itself is good for ten minutes.
    pub fn idempotency_key(&self) -> Option<&str> {
        self.0.idempotency_key.as_deref()
    }

    /// For a conflict: the key's revision, 0 if the key does not exist.
    pub fn current_revision(&self) -> Option<u64> {
        self.0.current_revision
    }

    /// For [`Code::Provisional`]: the accepted write, which gets its outcome once a majority is back.
    pub fn provisional(&self) -> Option<&Provisional> {
        self.0.provisional.as_ref()
    }

    /// For compacted history: the oldest available revision.
    pub fn oldest_revision(&self) -> Option<u64> {
        self.0.oldest_revision
    }

    /// Time after which the cluster suggests a retry.
    pub fn retry_after(&self) -> Option<Duration> {
        self.0.retry_after
    }

    /// Guarantees of the error, if the keyspace decided it. A conflict, for example, is as reliable as a successful
    /// read.
    pub fn receipt(&self) -> Option<&Receipt> {
        self.0.receipt.as_ref()
    }

    /// The failed attempt that this error describes, for tools with messages of their own: the node, and its
    /// failure. `None` if the client itself gave up.
    pub fn attempt(&self) -> Option<(&Endpoint, &AttemptError)> {
        self.0.attempt.as_ref().map(|(endpoint, error)| (endpoint, error))
    }

    /// Marks the outcome as unknown, because an earlier attempt may have applied the change.
    pub(crate) fn maybe_applied(mut self) -> Error {
        if self.0.applied == Applied::NotApplied {
            self.0.applied = Applied::Unknown;
        }
        self
    }

    /// Id of the call's trace, with which nodes log everything they did for the call.
    pub fn trace_id(&self) -> Option<&str> {
        self.0.trace_id.as_deref()
    }

    pub(crate) fn in_trace(mut self, trace_id: String) -> Error {
        self.0.trace_id = Some(trace_id);
        self
    }

    /// Whether the client's credential or permissions are the cause.
    pub fn is_denial(&self) -> bool {
        matches!(self.0.code, Code::Unauthenticated | Code::PermissionDenied)
    }

    /// Whether the same call may succeed later without any correction.
    pub fn is_temporary(&self) -> bool {
        self.0.code.is_temporary()
    }
}

thread_local! {
    /// The code of the last error that this thread has dropped.
    static DROPPED: Cell<Option<Code>> = const { Cell::new(None) };
}

impl Drop for Inner {
    fn drop(&mut self) {
        DROPPED.set(Some(self.code));
    }
}

/// The text of a program's error, and the code of this client's error within it. A downcast would not see through
/// wrappers such as `anyhow::Error`, but each of them drops its cause.
pub(crate) fn describe(error: impl fmt::Display) -> (String, Option<Code>) {
    let text = format!("{error:#}");
    DROPPED.set(None);
    drop(error);
    (text, DROPPED.take())
}

impl Code {
    pub(crate) fn is_temporary(self) -> bool {
        matches!(
            self,
            Code::NoQuorum
                | Code::NotLeader
                | Code::DeadlineExceeded
                | Code::Overloaded
                | Code::TooStale
                | Code::Unavailable
        )
    }
}

impl fmt::Display for Error {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Inner { name, applied, attempts, detail, next_step, .. } = &*self.0;
        let tries = if *attempts > 1 { format!(" after {attempts} attempts") } else { String::new() };
        write!(f, "{name} ({applied}){tries}: {detail}; next: {next_step}")
    }
}

/// The same text as `Display`, since a `main` function that returns an error prints its `Debug` form.
impl fmt::Debug for Error {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, f)
    }
}

impl std::error::Error for Error {}
