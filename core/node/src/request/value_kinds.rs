//! Keyspaces of typed values: the operations and reads that each kind supports.

use keyspace::{Command, Query, Txn, TxnOp, program::Change};
use types::{
    Contract, ErrorCode, Problem, Reason,
    contract::{Replication, Values},
    phrases::LEADERLESS_CANNOT,
};
use values::{Operation, Part};

use crate::{
    api::{Op, Request},
    directory::Directory,
};

/// The keyspace's contract, for a command whose entry has to state the kind and the minimum of values.
pub(crate) fn typed_contract(directory: &Directory, keyspace: &str, command: &Command) -> Option<Contract> {
    let (Command::Operate { .. } | Command::Provisional(_)) = command.inner() else { return None };
    directory.get(keyspace).map(|keyspace| keyspace.contract)
}

/// The refusal of a request that its keyspace's kind of values does not support. The leader decides. A node that would
/// only forward the request refuses it sooner.
pub(crate) fn refuse_other_kind(directory: &Directory, request: &Request) -> Option<Problem> {
    let keyspace = directory.get(&request.keyspace)?;
    let refused = || refuse_op(keyspace.contract.values, &request.op);
    let replication = keyspace.contract.replication;
    refuse_time(replication, &request.op)
        .or_else(|| refuse_streams(replication, &request.op))
        .or_else(refused)
        .or_else(|| refuse_register_increment(&keyspace.contract, &request.op))
}

/// The error for the option `copies` in a keyspace that is not leaderless.
pub(crate) fn refuse_copies(contract: &Contract, request: &Request) -> Option<Problem> {
    request.options.copies?;
    let replication = contract.replication;
    (replication != Replication::Leaderless).then(|| {
        Problem::not_applied(
            ErrorCode::InvalidArgument,
            format!(
                "copies requires replication = leaderless, and this keyspace has replication = {replication}"
            ),
            "omit copies: read=strong is confirmed by a majority anyway",
        )
    })
}

fn is_of_streams(op: &Op) -> bool {
    match op {
        Op::Command(command) | Op::Once(_, command) => {
            matches!(command, Command::Stream(_) | Command::StreamTxn { .. })
        }
        op => matches!(op, Op::Query(Query::Stream(_)) | Op::Fetch(_)),
    }
}

/// The error for a stream operation in a keyspace that has no leader to order the records.
fn refuse_streams(replication: Replication, op: &Op) -> Option<Problem> {
    (is_of_streams(op) && replication != Replication::Raft).then(|| {
        refusal(
            format!("streams need replication = raft, and this keyspace has replication = {replication}"),
            "create a keyspace for the streams: quorate keyspace create NAME".into(),
        )
    })
}

/// The refusal of the operations on expiries that only leaderless keyspaces have.
fn refuse_time(replication: Replication, op: &Op) -> Option<Problem> {
    let is_time = |operation: &Operation| {
        matches!(operation, Operation::Expire { .. } | Operation::ExpireAt { .. } | Operation::Persist)
            || operation.is_of_restore()
    };
    let asks = match op {
        Op::Command(Command::Operate { operations, .. })
        | Op::Once(_, Command::Operate { operations, .. }) => operations.iter().any(is_time),
        Op::Query(Query::Value { part: Part::Expiry, .. }) => replication != Replication::Raft,
        _ => false,
    };
    let (message, next_step) = match replication {
        _ if !asks => return None,
        Replication::Leaderless => return None,
        Replication::Raft => (
            "in a keyspace with replication = raft, only a put sets or removes a key's time to live",
            "put the value again, with or without a time to live: quorate put KEY VALUE --ttl-ms MS",
        ),
        Replication::Paxos => (
            "keys of a keyspace with replication = paxos have no time to live",
            "use a keyspace with replication = raft or leaderless",
        ),
    };
    Some(refusal(message.into(), next_step.into()))
}

/// The refusal of an increment of a leaderless register. The increment would be an assignment of the sum, which a
/// concurrent increment supersedes.
fn refuse_register_increment(contract: &Contract, op: &Op) -> Option<Problem> {
    let Op::Command(Command::Operate { operations, .. }) = op else { return None };
    let merges = contract.replication == Replication::Leaderless && contract.values == Values::Register;
    (merges && operations.iter().any(|operation| matches!(operation, Operation::Add { .. }))).then(|| {
        refusal(
            format!(
                "a keyspace with {LEADERLESS_CANNOT} increment a register: of two concurrent increments, \
             one would be lost"
            ),
            "use a keyspace with values = counter, or one with replication = raft".into(),
        )
        .because(Reason::Leaderless)
    })
}

/// The refusal of an operation that a kind of values does not support.
pub(crate) fn refuse_op(kind: Values, op: &Op) -> Option<Problem> {
    match op {
        Op::Command(command) | Op::Once(_, command) => refuse_command(kind, command),
        Op::Query(Query::Value { part, .. }) => refuse_part(kind, part),
        // The key of a lock holds its holder's data, not a typed value. The parts of a batch are checked one by one.
        Op::Query(_)
        | Op::Catalog(_)
        | Op::Lost(_)
        | Op::Redis(_)
        | Op::Script(_)
        | Op::Acquire(_)
        | Op::Backup(_)
        | Op::Superseded { .. }
        | Op::Each(_)
        | Op::Fetch(_)
        | Op::Provisional(_)
        | Op::Replica(_)
        | Op::Copies(_) => None,
    }
}

/// The refusal of a command that a kind of values does not support.
pub(crate) fn refuse_command(kind: Values, command: &Command) -> Option<Problem> {
    let names = Operation::names_of(kind);
    match command {
        Command::Operate { operations, .. } => {
            let other = operations.iter().find(|operation| !operation.is_of(kind))?;
            Some(refusal(
                format!(
                    "{} is not an operation of a {kind}, and the keyspace has values = {kind}",
                    other.name()
                ),
                format!("its operations are: {names}"),
            ))
        }
        Command::Put { .. } if kind != Values::Register => Some(plain_write(kind, names)),
        Command::Program(entry) if kind != Values::Register => {
            let assigns = |change: &Change| matches!(change, Change::Put { value: Some(_), .. });
            entry.changes.iter().any(assigns).then(|| plain_write(kind, names))
        }
        Command::Txn(txn) | Command::StreamTxn { txn, .. } if kind != Values::Register && writes(txn) => {
            Some(plain_write(kind, names))
        }
        _ => None,
    }
}

fn plain_write(kind: Values, names: &str) -> Problem {
    refusal(
        format!("a plain write cannot create a {kind}, and the keyspace has values = {kind}"),
        format!("POST operations to /v1/keyspaces/{{keyspace}}/values/{{key}}: {names}"),
    )
}

fn refuse_part(kind: Values, part: &Part) -> Option<Problem> {
    if kind == Values::Register && *part != Part::Expiry {
        return Some(refusal(
            "a register has no parts: the keyspace has values = register".into(),
            "read it with GET /v1/keyspaces/{keyspace}/keys/{key}".into(),
        ));
    }
    if part.is_of(kind) {
        return None;
    }
    let parts = match kind {
        Values::Register | Values::Counter => "all of it",
        Values::Set => "all of it, members, or one member",
        Values::Map => "all of it, or one field",
        Values::SortedSet => "all of it, members by rank or score, or one member",
        Values::Siblings => "all of them",
    };
    Some(refusal(format!("a {kind} has no such part"), format!("of a {kind} can be read: {parts}")))
}

/// Whether a transaction sets keys. Deletes do not count.
fn writes(txn: &Txn) -> bool {
    txn.then.iter().chain(&txn.otherwise).any(|op| match op {
        TxnOp::Put { .. } | TxnOp::Increment { .. } => true,
        TxnOp::Get { .. } | TxnOp::Range { .. } | TxnOp::Delete { .. } => false,
        TxnOp::Txn(txn) => writes(txn),
    })
}

fn refusal(message: String, next_step: String) -> Problem {
    Problem::not_applied(ErrorCode::InvalidArgument, message, next_step)
}
