//! Refusals of requests that need a newer cluster version, or that name the revision of no shard.

use keyspace::Command;
use types::{Contract, Problem, contract::Replication, versions};

use crate::api::Op;

/// Refuses a command that nodes of an earlier release could not read from a log, given the cluster's version.
pub(crate) fn refuse_newer(command: &Command, version: u32) -> Result<(), Problem> {
    versions::require("the command", command.cluster_version(), version)
}

/// Refuses the revision of no shard.
pub(crate) fn refuse_sharded(contract: &Contract, op: &Op) -> Option<Problem> {
    if contract.shards == 1 || contract.replication != Replication::Raft {
        return None;
    }
    match op {
        Op::Command(command) | Op::Once(_, command) => command.check_sharded().err(),
        Op::Query(query) => query.check_sharded().err(),
        _ => None,
    }
}
