//! Refusals of requests that need a newer cluster version.

use keyspace::Command;
use types::{ErrorCode, Problem};

use crate::{
    api::{Op, Request},
    directory::Directory,
};

/// Refuses a command that nodes of an earlier release could not read from a log, given the cluster's version.
pub(crate) fn refuse_newer(command: &Command, version: u32) -> Result<(), Problem> {
    refuse_version("command", command.cluster_version(), version)
}

/// Refuses a command or a contract that needs a newer cluster version.
pub(crate) fn refuse_version(what: &str, needed: u32, version: u32) -> Result<(), Problem> {
    if needed <= version {
        return Ok(());
    }
    Err(Problem::not_applied(
        ErrorCode::UnsupportedVersion,
        format!("the {what} needs cluster version {needed}, and the cluster is at {version}"),
        "once all nodes run this release, finalize the upgrade: quorate upgrade finalize",
    ))
}

/// Refuses a step of a restore that nodes of an earlier release could not read from a log.
pub(crate) fn refuse_restore(directory: &Directory, request: &Request, version: u32) -> Option<Problem> {
    let Op::Command(Command::Restore { .. }) = request.op else { return None };
    let needed = directory.get(&request.keyspace)?.contract.restore_version();
    (version < needed).then(|| {
        Problem::not_applied(
            ErrorCode::UnsupportedVersion,
            format!(
                "restoring into a raft keyspace needs cluster version {needed}, and the cluster is at {version}"
            ),
            "finalize the upgrade with `quorate upgrade finalize`, then restore again",
        )
    })
}
