//! Errors with the codes and messages of etcd (its `api/v3rpc/rpctypes/error.go`). etcd's clients compare both
//! literally.

use std::borrow::Cow;

use types::{Applied, ErrorCode, Problem};

/// A code of gRPC (its `statuscodes.md`); the numbers are those of the wire.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[repr(i32)]
pub enum Code {
    /// The client canceled the call, or the stream has served its purpose.
    Canceled = 1,
    /// No other code fits.
    Unknown = 2,
    /// The request is invalid in any state.
    InvalidArgument = 3,
    /// The time limit has passed.
    DeadlineExceeded = 4,
    /// The requested object does not exist.
    NotFound = 5,
    /// The caller lacks a permission.
    PermissionDenied = 7,
    /// A limit is reached.
    ResourceExhausted = 8,
    /// The current state does not allow the request.
    FailedPrecondition = 9,
    /// The position is after the end.
    OutOfRange = 11,
    /// The operation is not implemented.
    Unimplemented = 12,
    /// An internal error.
    Internal = 13,
    /// The service is unavailable at the moment.
    Unavailable = 14,
    /// Data is damaged.
    DataLoss = 15,
    /// The caller is not authenticated.
    Unauthenticated = 16,
}

/// An error of the etcd API.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{message}")]
pub struct Refused {
    /// The gRPC status code.
    pub code: Code,
    /// Its message: etcd's own if etcd has a fitting one.
    pub message: Cow<'static, str>,
}

impl Refused {
    /// An error of etcd.
    pub const fn known(code: Code, message: &'static str) -> Refused {
        Refused { code, message: Cow::Borrowed(message) }
    }

    /// An error that etcd does not have, with the problem and the next step.
    pub fn new(code: Code, message: impl Into<String>) -> Refused {
        Refused { code, message: Cow::Owned(message.into()) }
    }
}

macro_rules! known {
    ($($name:ident $code:ident $message:literal)*) => {
        $(#[doc = concat!("`", $message, "`")]
        pub const $name: Refused = Refused::known(Code::$code, $message);)*
    };
}

known! {
    EMPTY_KEY InvalidArgument "etcdserver: key is not provided"
    KEY_NOT_FOUND InvalidArgument "etcdserver: key not found"
    VALUE_PROVIDED InvalidArgument "etcdserver: value is provided"
    LEASE_PROVIDED InvalidArgument "etcdserver: lease is provided"
    TOO_MANY_OPS InvalidArgument "etcdserver: too many operations in txn request"
    DUPLICATE_KEY InvalidArgument "etcdserver: duplicate key given in txn request"
    INVALID_SORT_OPTION InvalidArgument "etcdserver: invalid sort option"
    COMPACTED OutOfRange "etcdserver: mvcc: required revision has been compacted"
    FUTURE_REVISION OutOfRange "etcdserver: mvcc: required revision is a future revision"
    NO_SPACE ResourceExhausted "etcdserver: mvcc: database space exceeded"
    LEASE_NOT_FOUND NotFound "etcdserver: requested lease not found"
    LEASE_EXISTS FailedPrecondition "etcdserver: lease already exists"
    LEASE_TTL_TOO_LARGE OutOfRange "etcdserver: too large lease TTL"
    WATCH_CANCELED Canceled "etcdserver: watch canceled"
    REQUEST_TOO_LARGE InvalidArgument "etcdserver: request is too large"
    TOO_MANY_REQUESTS ResourceExhausted "etcdserver: too many requests"
    NO_LEADER Unavailable "etcdserver: no leader"
    NOT_LEADER FailedPrecondition "etcdserver: not leader"
    LEADER_CHANGED Unavailable "etcdserver: leader changed"
    STOPPED Unavailable "etcdserver: server stopped"
    TIMED_OUT Unavailable "etcdserver: request timed out"
    TIMED_OUT_BY_LEADER Unavailable "etcdserver: request timed out, possibly due to previous leader failure"
    CORRUPT DataLoss "etcdserver: corrupt cluster"
    MEMBER_NOT_FOUND NotFound "etcdserver: member not found"
    MEMBER_BAD_URLS InvalidArgument "etcdserver: given member URLs are invalid"
    PEER_URL_EXISTS FailedPrecondition "etcdserver: Peer URLs already exists"
    MEMBER_NOT_LEARNER FailedPrecondition "etcdserver: can only promote a learner member"
    LEARNER_NOT_READY FailedPrecondition "etcdserver: can only promote a learner member which is in sync with leader"
    UNHEALTHY Unavailable "etcdserver: unhealthy cluster"
    ROOT_USER_NOT_EXIST FailedPrecondition "etcdserver: root user does not exist"
    ROOT_ROLE_NOT_EXIST FailedPrecondition "etcdserver: root user does not have root role"
    USER_ALREADY_EXIST FailedPrecondition "etcdserver: user name already exists"
    USER_EMPTY InvalidArgument "etcdserver: user name is empty"
    USER_NOT_FOUND FailedPrecondition "etcdserver: user name not found"
    ROLE_ALREADY_EXIST FailedPrecondition "etcdserver: role name already exists"
    ROLE_NOT_FOUND FailedPrecondition "etcdserver: role name not found"
    ROLE_EMPTY InvalidArgument "etcdserver: role name is empty"
    AUTH_FAILED InvalidArgument "etcdserver: authentication failed, invalid user ID or password"
    NO_PASSWORD_USER Unknown "auth: authentication failed, password was given for no password user"
    PERMISSION_NOT_GIVEN InvalidArgument "etcdserver: permission not given"
    PERMISSION_DENIED PermissionDenied "etcdserver: permission denied"
    ROLE_NOT_GRANTED FailedPrecondition "etcdserver: role is not granted to the user"
    PERMISSION_NOT_GRANTED FailedPrecondition "etcdserver: permission is not granted to the role"
    AUTH_NOT_ENABLED FailedPrecondition "etcdserver: authentication is not enabled"
    INVALID_AUTH_TOKEN Unauthenticated "etcdserver: invalid auth token"
    INVALID_AUTH_MANAGEMENT InvalidArgument "etcdserver: invalid auth management"
    AUTH_OLD_REVISION InvalidArgument "etcdserver: revision of auth store is old"
    BAD_LEADER_TRANSFEREE FailedPrecondition "etcdserver: bad leader transferee"
    TIMED_OUT_LEADER_TRANSFER Unavailable "etcdserver: request timed out, leader transfer took too long"
    WRONG_DOWNGRADE_FORMAT InvalidArgument "etcdserver: wrong downgrade target version format"
    INVALID_DOWNGRADE_TARGET InvalidArgument "etcdserver: invalid downgrade target version"
    NO_INFLIGHT_DOWNGRADE FailedPrecondition "etcdserver: no inflight downgrade job"
}

impl From<&Problem> for Refused {
    /// The matching error of etcd, if there is one. Otherwise Quorate's own message is kept.
    fn from(problem: &Problem) -> Refused {
        let unknown = problem.applied == Applied::Unknown;
        match problem.code {
            ErrorCode::NoQuorum if unknown => TIMED_OUT,
            ErrorCode::NoQuorum | ErrorCode::NotLeader => NO_LEADER,
            ErrorCode::DeadlineExceeded => TIMED_OUT,
            ErrorCode::Unavailable if unknown => TIMED_OUT_BY_LEADER,
            ErrorCode::Unavailable => STOPPED,
            ErrorCode::Overloaded => TOO_MANY_REQUESTS,
            ErrorCode::Compacted => COMPACTED,
            ErrorCode::LeaseNotFound => LEASE_NOT_FOUND,
            ErrorCode::QuotaExceeded | ErrorCode::NoSpace => NO_SPACE,
            ErrorCode::Corrupt => CORRUPT,
            ErrorCode::Unauthenticated => INVALID_AUTH_TOKEN,
            ErrorCode::PermissionDenied => PERMISSION_DENIED,
            ErrorCode::KeyNotFound => KEY_NOT_FOUND,
            ErrorCode::InvalidArgument | ErrorCode::IdempotencyKeyReused => {
                in_our_words(Code::InvalidArgument, problem)
            }
            ErrorCode::KeyspaceNotFound | ErrorCode::StreamNotFound | ErrorCode::GroupNotFound => {
                in_our_words(Code::NotFound, problem)
            }
            ErrorCode::Conflict | ErrorCode::Fenced | ErrorCode::Protected => {
                in_our_words(Code::FailedPrecondition, problem)
            }
            ErrorCode::TooStale | ErrorCode::UnsupportedVersion => in_our_words(Code::Unavailable, problem),
        }
    }
}

fn in_our_words(code: Code, problem: &Problem) -> Refused {
    Refused::new(code, format!("quorate: {}; {}", problem.message, problem.next_step))
}
