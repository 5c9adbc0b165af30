//! Errors as Redis' clients read them: a code in capitals, then a message.
//!
//! Redis' own message is used wherever it has a fitting one, since clients match on it. Other errors have Quorate's
//! code, whether the command was applied, and the next step. Redis' clients have no idempotency keys, so an unknown
//! outcome is reported as unknown.
//!
//! Workers exit at an error code that they do not know, so an outage has Redis' code `LOADING`. Many clients repeat a
//! command after that code, over newer writes. Only a command that was not carried out therefore gets it.

use std::borrow::Cow;

use keyspace::{Outcome, TxnOutcome, lease::refusal};
use types::{Applied, ErrorCode, Problem, Reason, phrases::OUTCOME_UNKNOWN};

use super::reply::Reply;

/// Error of a command.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{0}")]
pub struct Failure(pub Cow<'static, str>);

impl Failure {
    /// The text before Quorate's code in an outage.
    pub const OUTAGE_PREFIX: &str = "LOADING ";
    /// The key has another type.
    pub const WRONG_TYPE: Failure =
        Failure::known("WRONGTYPE Operation against a key holding the wrong kind of value");
    /// Options are unknown or incompatible.
    pub const SYNTAX: Failure = Failure::known("ERR syntax error");
    /// The command needs the cluster port. Tools compare the whole text before they continue.
    pub const NO_CLUSTER: Failure = Failure::known("ERR This instance has cluster support disabled");
    /// The key must exist.
    pub const NO_SUCH_KEY: Failure = Failure::known("ERR no such key");

    /// An error of Redis.
    pub const fn known(text: &'static str) -> Failure {
        Failure(Cow::Borrowed(text))
    }

    /// The command has a wrong number of arguments.
    pub fn wrong_count(command: &str) -> Failure {
        Failure(format!("ERR wrong number of arguments for '{command}' command").into())
    }

    /// The command, in capitals, lacks this subcommand.
    pub fn unknown_subcommand(command: &str, name: &[u8]) -> Failure {
        let name = name[..name.len().min(128)].escape_ascii();
        Failure::new(format!("ERR unknown subcommand '{name}'. Try {command} HELP."))
    }

    /// An error that Redis does not have.
    pub fn new(text: impl Into<String>) -> Failure {
        Failure(Cow::Owned(text.into()))
    }
}

impl From<Failure> for Reply {
    fn from(failure: Failure) -> Reply {
        Reply::Error(failure.0)
    }
}

impl From<&Problem> for Failure {
    fn from(problem: &Problem) -> Failure {
        use ErrorCode::{DeadlineExceeded, NoQuorum, NotLeader, Unavailable};
        let code = match problem.code {
            // Clients know these codes.
            ErrorCode::QuotaExceeded | ErrorCode::NoSpace => "OOM",
            ErrorCode::Unauthenticated => "NOAUTH",
            ErrorCode::PermissionDenied => "NOPERM",
            ErrorCode::InvalidArgument if problem.reason == Reason::SeveralShards => {
                "CROSSSLOT INVALID_ARGUMENT"
            }
            code => code.name(),
        };
        let applied = match problem.applied {
            Applied::NotApplied => "not carried out",
            Applied::Applied => "carried out",
            Applied::Unknown => {
                &format!("{OUTCOME_UNKNOWN}, it may have been carried out, or may still be carried out")
            }
        };
        let is_outage = matches!(problem.code, DeadlineExceeded | NoQuorum | NotLeader | Unavailable);
        let may_repeat = problem.applied == Applied::NotApplied;
        let prefix = if is_outage && may_repeat { Failure::OUTAGE_PREFIX } else { "" };
        Failure::new(format!("{prefix}{code} {applied}: {}; {}", problem.message, problem.next_step))
    }
}

/// The error for an outcome of a rejected change; `None` if the change was applied.
pub fn refused(outcome: &Outcome) -> Option<Problem> {
    if let Some(problem) = refusal(outcome) {
        return Some(problem);
    }
    match outcome {
        Outcome::OverQuota { bytes, quota_bytes, .. } => Some(Problem::not_applied(
            ErrorCode::QuotaExceeded,
            format!("the keyspace has {bytes} of the {quota_bytes} bytes that its quota allows"),
            "delete keys, or give the keyspace a greater quota",
        )),
        Outcome::Txn(TxnOutcome::Refused { refusal, .. }) => Some(refusal.problem()),
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_reason_decides_on_crossslot() {
        let invalid = |message| Problem::not_applied(ErrorCode::InvalidArgument, message, "use a tag");
        let spread = Problem { reason: Reason::SeveralShards, ..invalid("another sentence") };
        assert!(Failure::from(&spread).0.starts_with("CROSSSLOT "));
        assert!(
            Failure::from(&invalid("bad key: can use only one shard")).0.starts_with("INVALID_ARGUMENT ")
        );
    }

    #[test]
    fn an_unknown_outcome_is_said_to_be_so() {
        let late = Problem::unknown(ErrorCode::DeadlineExceeded, "no answer in time", "read the key first");
        assert_eq!(
            Failure::from(&late).0,
            "DEADLINE_EXCEEDED OUTCOME UNKNOWN, it may have been carried out, or may still be carried out: no answer in time; read the key first"
        );
        let alone = Problem::not_applied(ErrorCode::NoQuorum, "no leader", "wait");
        assert_eq!(Failure::from(&alone).0, "LOADING NO_QUORUM not carried out: no leader; wait");
        let full = Problem::not_applied(ErrorCode::NoSpace, "the disk is full", "make room");
        assert!(Failure::from(&full).0.starts_with("OOM not carried out: "));
    }
}
