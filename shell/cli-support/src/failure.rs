//! Failure of a command: the error, the next step, and the exit code for scripts.

use std::process::ExitCode;

use anstyle::AnsiColor;
use quorate::Applied;
use serde::Serialize;

use crate::output::{escaped, tell};

/// The exit codes, as documented in `docs/reference/cli.md`. Success is 0; clap exits with 2 for
/// usage errors by itself.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Exit {
    /// Any other error.
    Error = 1,
    /// The command line is invalid.
    Usage = 2,
    /// The key, lease, stream or group does not exist.
    NotFound = 3,
    /// The key is not at the expected revision, or the lock is no longer held.
    Conflict = 4,
    /// There is no quorum, no leader, or no response in time.
    Unavailable = 5,
    /// The write is provisional, and has no final outcome yet. Code 6 belongs to `quorate lock`.
    Provisional = 7,
    /// The cluster is split into two sides.
    Split = 8,
    /// The server cannot start until an operator intervenes (`EX_DATAERR` of sysexits).
    Permanent = 65,
    /// The server's data directory was removed from its cluster, so a restart is useless (`EX_CONFIG` of sysexits).
    Removed = 78,
}

/// An option that has no effect on its command.
#[derive(Clone, Debug, Serialize)]
pub struct IgnoredOption {
    /// The option as the user writes it.
    pub option: String,
    /// Why it has no effect.
    pub reason: String,
}

/// Error of a command.
#[derive(Debug, Serialize, thiserror::Error)]
#[error("{message}")]
pub struct Failure {
    /// The exit code.
    #[serde(skip)]
    pub exit: Exit,
    /// The stable error code, if the cluster gave one.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub code: Option<String>,
    /// Whether a change was applied, if the command is a change.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub applied: Option<Applied>,
    /// Description of the problem.
    pub message: String,
    /// The next step.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub next_step: Option<String>,
    /// Options that had no effect on the command. As text, they were reported before the command ran.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub ignored_options: Vec<IgnoredOption>,
    /// Whether the reader of standard output has closed it, so that no message is needed.
    #[serde(skip)]
    pub nobody_reads: bool,
}

impl Failure {
    /// An error with exit code 1, without a next step.
    pub fn error(message: impl Into<String>) -> Failure {
        Failure::new(Exit::Error, message)
    }

    /// An error for an invalid command line.
    pub fn usage(message: impl Into<String>) -> Failure {
        Failure::new(Exit::Usage, message)
    }

    /// An error with this exit code, without a next step.
    pub fn new(exit: Exit, message: impl Into<String>) -> Failure {
        Failure {
            exit,
            code: None,
            applied: None,
            message: message.into(),
            next_step: None,
            ignored_options: Vec::new(),
            nobody_reads: false,
        }
    }

    /// Adds the next step.
    pub fn next(mut self, step: impl Into<String>) -> Failure {
        self.next_step = Some(step.into());
        self
    }

    /// Whether a valid request failed because the keyspace's contract or the cluster's version lacks the feature.
    pub fn is_unsupported(&self) -> bool {
        matches!(self.code.as_deref(), Some("INVALID_ARGUMENT" | "UNSUPPORTED_VERSION"))
    }

    /// Prints the error to standard error, as text or JSON, and returns the exit code.
    pub fn report(&self, json: bool) -> ExitCode {
        if self.nobody_reads {
            // As with `| head`: the reader of the output has seen enough.
        } else if json {
            let body = serde_json::json!({ "error": self });
            tell!("{body}");
        } else if self.exit == Exit::Provisional {
            note(&self.message, self.next_step.as_deref());
        } else {
            labelled(AnsiColor::Red, "error", &self.message, self.next_step.as_deref());
        }
        ExitCode::from(self.exit as u8)
    }
}

/// Prints a caveat about a result to standard error.
pub fn note(message: &str, next_step: Option<&str>) {
    labelled(AnsiColor::Yellow, "note", message, next_step);
}

fn labelled(colour: AnsiColor, label: &str, message: &str, next_step: Option<&str>) {
    let style = colour.on_default().bold();
    anstream::eprintln!("{style}{label}{style:#}: {}", escaped(message));
    if let Some(step) = next_step {
        tell!("  next: {step}");
    }
}

impl From<std::io::Error> for Failure {
    fn from(error: std::io::Error) -> Failure {
        Failure {
            nobody_reads: error.kind() == std::io::ErrorKind::BrokenPipe,
            ..Failure::error(error.to_string())
        }
    }
}

impl From<repository::Error> for Failure {
    fn from(error: repository::Error) -> Failure {
        let failure = match error.kind {
            repository::ErrorKind::Usage => Failure::usage(error.message),
            _ => Failure::error(error.message),
        };
        failure.next(error.next_step)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn json_leaves_out_what_is_unknown() {
        let failure = Failure::error("it broke").next("look at it");
        let json = serde_json::to_value(&failure).expect("serializes");
        assert_eq!(json, serde_json::json!({ "message": "it broke", "next_step": "look at it" }));
    }
}
