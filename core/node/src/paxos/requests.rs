//! Requests that a Paxos keyspace supports: reads, puts and deletes of single keys, with conditions and idempotency
//! keys. All others are refused with the reason, and with an alternative.

use keyspace::{Command, Query};
use paxos::{Change, IdempotencyTerms, KEY_BYTES_MAX, Operation, VALUE_BYTES_MAX, restored};
use types::{ClusterVersion, Contract, ErrorCode, Feature, Problem, contract::Ack};

use crate::api::{Op, Request};

/// The one key that a request is about.
pub(super) fn key_of(op: &Op) -> Option<&[u8]> {
    match op {
        Op::Command(Command::Put { key, .. } | Command::Delete { key, .. })
        | Op::Once(_, Command::Put { key, .. } | Command::Delete { key, .. })
        | Op::Query(Query::Get { key }) => Some(key),
        Op::Command(command) | Op::Once(_, command) => restored(command).map(|restored| &restored.key[..]),
        _ => None,
    }
}

/// The key of a request, and the operation for its proposer.
///
/// # Errors
/// Why the keyspace cannot carry the request out.
pub(super) fn operation(
    request: &Request,
    contract: &Contract,
    cluster_version: u32,
) -> Result<(Vec<u8>, Operation), Problem> {
    let ack = request.options.ack.unwrap_or(contract.ack);
    if matches!(ack, Ack::Leader | Ack::All) {
        return Err(cannot(
            &format!("acknowledge a write with ack = {ack}: writes are committed by a majority"),
            "omit ack, or use ack = quorum",
        ));
    }
    if request.options.fence.is_some() {
        return Err(cannot(
            "check fencing tokens: it has no locks",
            "use a keyspace with replication = raft for data that a lock protects",
        ));
    }
    let (command, once) = match &request.op {
        Op::Query(Query::Get { key }) => {
            check_size(key, &[])?;
            return Ok((key.clone(), Operation::Read));
        }
        Op::Command(command) => (command, None),
        Op::Once(key, command) => {
            let ttl_ms = contract.idempotency_ttl_s.saturating_mul(1_000);
            let leaves_traces = cluster_version.has(Feature::LastingKeys)
                && !types::has_bug!(types::Planted::PaxosForgetsEvictedKeys.is_planted());
            (command, Some(IdempotencyTerms { key: key.clone(), ttl_ms, leaves_traces }))
        }
        other => return Err(refuse(other)),
    };
    match command {
        Command::Put { lease: None, key, value, .. } => check_size(key, value)?,
        Command::Delete { key, .. } => check_size(key, &[])?,
        Command::Restore { .. } => match restored(command) {
            Some(row) => check_size(&row.key, &row.row.value)?,
            None => return Err(refuse(&request.op)),
        },
        _ => return Err(refuse(&request.op)),
    }
    let key = key_of(&request.op).unwrap_or_default().to_vec();
    Ok((key, Operation::Change(Change { command: command.clone(), once })))
}

fn refuse(op: &Op) -> Problem {
    let what = match op {
        Op::Query(Query::Range { .. } | Query::Count { .. }) => {
            "list or count keys: each key is replicated separately"
        }
        Op::Query(Query::At { .. } | Query::Rewind(_)) | Op::Command(Command::Rewind(_)) => {
            "read the past: it keeps no history"
        }
        Op::Query(Query::Value { .. })
        | Op::Command(Command::Operate { .. })
        | Op::Once(_, Command::Operate { .. }) => "store typed values: its values are plain bytes",
        Op::Query(Query::Txn(_)) | Op::Command(Command::Txn(_)) | Op::Once(_, Command::Txn(_)) => {
            "execute transactions: each key is replicated separately"
        }
        Op::Command(Command::Compact { .. } | Command::CompactBefore { .. }) => {
            "compact: it keeps no history"
        }
        _ => "support leases or locks: only a leader can expire them",
    };
    cannot(
        what,
        "use a keyspace with replication = raft; this one supports reads, puts and deletes of single keys, with conditions",
    )
}

pub(crate) fn cannot(what: &str, next_step: &str) -> Problem {
    let message = format!("a keyspace with replication = paxos cannot {what}");
    Problem::not_applied(ErrorCode::InvalidArgument, message, next_step)
}

fn check_size(key: &[u8], value: &[u8]) -> Result<(), Problem> {
    let over = [("key", key.len(), KEY_BYTES_MAX), ("value", value.len(), VALUE_BYTES_MAX)];
    match over.into_iter().find(|(_, bytes, limit)| bytes > limit) {
        Some((what, bytes, limit)) => Err(Problem::not_applied(
            ErrorCode::InvalidArgument,
            format!("the {what} has {bytes} bytes, and the limit with replication = paxos is {limit}"),
            format!("use a shorter {what}"),
        )),
        None => Ok(()),
    }
}
