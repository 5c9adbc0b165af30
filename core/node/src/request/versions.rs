//! Refusals of requests that need a newer cluster version.

use keyspace::{Command, Query};
use types::{ClusterVersion, Contract, Feature, Problem, contract::Replication, versions};
use values::Part;

use super::value_kinds::is_of_streams;
use crate::{
    api::{Op, Request},
    directory::Directory,
};

/// Refuses a command that nodes of an earlier release could not read from a log, given the cluster's version.
pub(crate) fn refuse_newer(command: &Command, version: u32) -> Result<(), Problem> {
    versions::require("the command", command.cluster_version(), version)
}

/// Refuses a step of a restore that nodes of an earlier release could not read from a log.
pub(crate) fn refuse_restore(directory: &Directory, request: &Request, version: u32) -> Option<Problem> {
    let Op::Command(Command::Restore { .. }) = request.op else { return None };
    let needed = directory.get(&request.keyspace)?.contract.restore_version();
    versions::require("restoring into a raft keyspace", needed, version).err()
}

/// Refuses a list of a tag at a revision, which a leader of an earlier release would not accept from a peer.
pub(crate) fn refuse_tagged_past(contract: &Contract, request: &Request, version: u32) -> Option<Problem> {
    let Op::Query(Query::At { query, .. }) = &request.op else { return None };
    query.tagged_shard(contract.sharding()).filter(|_| contract.shards > 1)?;
    versions::require("a list at a revision of one shard", Feature::Slots.since(), version).err()
}

/// Refuses a read of a Raft key's expiry, which a replica of an earlier release cannot answer.
pub(crate) fn refuse_expiry(contract: &Contract, op: &Op, version: u32) -> Option<Problem> {
    let Op::Query(Query::Value { part: Part::Expiry, .. }) = op else { return None };
    let refusal = versions::require("reading an expiry", Feature::KeyExpiry.since(), version).err();
    refusal.filter(|_| contract.replication == Replication::Raft)
}

/// Refuses a request about streams in several shards, which nodes of an earlier release could not carry out.
pub(crate) fn refuse_spread(shards: u32, op: &Op, version: u32) -> Option<Problem> {
    if shards == 1 || !is_of_streams(op) {
        return None;
    }
    versions::require("a stream in a keyspace with several shards", Feature::SpreadStreams.since(), version)
        .err()
}

/// Refuses the revision of no shard, and the ranges and leases that a leader of an earlier release would not accept.
pub(crate) fn refuse_sharded(contract: &Contract, op: &Op, version: u32) -> Option<Problem> {
    if contract.shards == 1 || contract.replication != Replication::Raft {
        return None;
    }
    let (sharding, spans_shards) = (contract.sharding(), version.has(Feature::AcrossShards));
    match op {
        Op::Command(command) | Op::Once(_, command) => command.check_sharded(sharding, spans_shards).err(),
        Op::Query(query) => query.check_sharded(sharding, spans_shards).err(),
        _ => None,
    }
}
