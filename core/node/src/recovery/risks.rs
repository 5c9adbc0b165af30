//! The sentences that tell an operator what a recovery may do to a keyspace. The plan shows them, and the list of lost
//! writes keeps them.

use types::{Contract, contract::Replication};

use super::{GroupPlan, holders::HolderPlan, name_nodes};

const SINGLE_COPY: &str = "the contract allows writes that are on a single disk, and these may be lost";
const RENUMBERED: &str = "the keys, locks and records of these entries get new revisions, tokens and offsets, and the \
                          leases that they granted end";

/// The risks of the meta group.
pub(super) fn of_meta(meta: &GroupPlan) -> Vec<String> {
    let mut risks = of_shard(meta);
    if !meta.has_quorum {
        risks.push(
            "new keyspaces may be missing, and deleted keyspaces and revoked users may return".to_owned(),
        );
    }
    risks
}

/// The risks of a keyspace with `replication = raft`.
pub(super) fn of_raft(contract: &Contract, shards: &[GroupPlan]) -> Vec<String> {
    let mut risks = Vec::new();
    for (number, shard) in shards.iter().enumerate() {
        let prefix = if shards.len() > 1 { format!("shard {number}: ") } else { String::new() };
        risks.extend(of_shard(shard).into_iter().map(|risk| format!("{prefix}{risk}")));
    }
    if shards.iter().any(|shard| shard.renumbered_entries() > 0) {
        risks.push(RENUMBERED.to_owned());
    }
    if shards.iter().any(|shard| !shard.has_quorum) {
        risks.push("a lock may have two holders until a lost lease would have ended".to_owned());
        if shards.len() > 1 && !shards[0].is_cut {
            risks.push("a transaction across shards may survive in only some of its shards".to_owned());
        }
    }
    if contract.allows_single_copy() {
        risks.push(SINGLE_COPY.to_owned());
    }
    risks
}

fn of_shard(shard: &GroupPlan) -> Vec<String> {
    let GroupPlan { source, last_revision, unconfirmed_entries, .. } = shard;
    let mut risks = Vec::new();
    if shard.differs {
        risks.push(format!(
            "the data is that of node {}, which was found to differ from the others",
            source.node
        ));
    }
    if shard.missing_bytes > 0 {
        risks.push(format!(
            "node {} lacks {} bytes of streams, which are lost unless another survivor has them",
            source.node, shard.missing_bytes
        ));
    }
    if shard.has_quorum {
        return risks;
    }
    risks.push(match shard.last_index {
        0 => "no survivor has any data, so all writes are lost".to_owned(),
        _ if shard.is_cut => format!("writes after the cut, at revision {last_revision}, are lost"),
        _ => format!(
            "writes after the last entry of node {}, at revision {last_revision}, may be lost",
            source.node
        ),
    });
    if *unconfirmed_entries > 0 {
        risks.push(format!(
            "log entries that may never have been acknowledged take effect: {unconfirmed_entries}"
        ));
    }
    risks
}

/// The risks of a Paxos or leaderless keyspace.
pub(super) fn of_holders(contract: &Contract, planned: &HolderPlan) -> Vec<String> {
    let HolderPlan { has_quorum, is_empty, former_holders, .. } = planned;
    let mut risks = Vec::new();
    if !former_holders.is_empty() {
        risks.push(format!(
            "the data that a switch has left on {} may be outdated or incomplete, and is erased; `quorate backup \
             --data-dir` saves it from a copy of the directory",
            name_nodes(former_holders)
        ));
    }
    if *is_empty {
        risks.push("no survivor holds one of the shards, so all its writes are lost".to_owned());
    }
    if contract.replication == Replication::Leaderless || !has_quorum {
        risks.push("writes that reached no survivor are lost, and deleted keys may return".to_owned());
    }
    risks
}
