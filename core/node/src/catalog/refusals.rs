//! Refusals of changes to the list of keyspaces.

use types::{
    Contract, ErrorCode, Problem,
    contract::{Replication, Values},
};

use crate::api::catalog::KeyspaceInfo;

pub(super) fn configured(name: &str) -> Problem {
    Problem::not_applied(
        ErrorCode::InvalidArgument,
        format!(
            "keyspace {name:?} is in the nodes' configuration, and they would immediately create it again"
        ),
        "remove it from the configuration of every node, restart the nodes, then delete it; to empty it, delete its keys",
    )
}

pub(super) fn other_version(found: &KeyspaceInfo, revision: u64) -> Problem {
    let message = format!(
        "the contract of keyspace {:?} has version {}, not the expected version",
        found.name, found.version
    );
    let next_step = "read the current contract, then retry with its version";
    let problem = Problem::not_applied(ErrorCode::Conflict, message, next_step);
    Problem { current_revision: Some(revision), ..problem }
}

pub(super) fn changed_meanwhile(name: &str, current: u64) -> Problem {
    let message = format!("another client altered or deleted keyspace {name:?} at the same time");
    let next_step = "nothing was changed; read the current contract, then decide again";
    let problem = Problem::not_applied(ErrorCode::Conflict, message, next_step);
    Problem { current_revision: Some(current), ..problem }
}

pub(super) fn upgraded_meanwhile(current: u64) -> Problem {
    let message = "another client finalized or held the upgrade at the same time";
    let next_step = "nothing was changed; check the current state with quorate upgrade status";
    Problem {
        current_revision: Some(current),
        ..Problem::not_applied(ErrorCode::Conflict, message, next_step)
    }
}

pub(super) fn fixed(found: &KeyspaceInfo, field: &str, reason: &str) -> Problem {
    let is_exportable =
        found.contract.values == Values::Register && found.contract.replication != Replication::Paxos;
    let next_step = match is_exportable {
        _ if matches!(field, "shards" | "hash") && found.contract.replication == Replication::Raft => {
            "run quorate keyspace reshard NAME --shards N"
        }
        _ if matches!(field, "shards" | "hash") => {
            "stop the writers, back up, and run quorate restore --replace with --shards or --hash"
        }
        _ if field == "placement" && found.contract.is_placed() => {
            "for more replicas, run quorate keyspace place NAME --replicas N"
        }
        _ if field == "placement"
            || (field == "replicas" && found.contract.replication == Replication::Raft) =>
        {
            "run quorate keyspace place NAME --replicas N"
        }
        true => {
            "create a keyspace with the other contract, and copy the keys (quorate export, quorate import)"
        }
        false => "create a keyspace with the other contract, and write the values to it with your own client",
    };
    let message = format!("{field} of keyspace {:?} cannot be changed: {reason}", found.name);
    Problem::not_applied(ErrorCode::InvalidArgument, message, next_step)
}

pub(super) fn other_contract(existing: &KeyspaceInfo, asked: &Contract, revision: u64) -> Problem {
    let changes = existing.contract.differences(asked).join(", ");
    let message = format!("keyspace {:?} exists with another contract: {changes}", existing.name);
    let next_step =
        "alter it (quorate keyspace alter), use another name, or create it with its current contract";
    let problem = Problem::not_applied(ErrorCode::Conflict, message, next_step);
    Problem { current_revision: Some(revision), ..problem }
}

pub(super) fn not_a_change() -> Problem {
    Problem::not_applied(
        ErrorCode::InvalidArgument,
        "the cluster's own records change only when keyspaces are created, altered or deleted",
        "create a keyspace with PUT /v1/keyspaces/{keyspace}",
    )
}

pub(super) fn being_resharded(name: &str) -> Problem {
    let next_step = format!("wait for its end, or run `quorate keyspace reshard {name} --cancel`");
    Problem::not_applied(ErrorCode::Conflict, format!("a reshard of keyspace {name:?} is running"), next_step)
}
