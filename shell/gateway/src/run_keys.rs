//! Hides the keys of durable functions from all other requests.
//!
//! These keys follow all keys of clients, so each range simply ends before them, and a request that names one is refused.
//! The request changes before it becomes a log entry, so stored entries keep their effects.

use keyspace::{
    Command, KeyRange, Keys, LeaseCommand, Query, Txn, TxnOp, provisional::ProvisionalCommand,
    rewind::RewindQuery,
};
use node::{Op, WatchRequest};
use types::{ErrorCode, Problem, limits::RUN_KEY_PREFIX};

/// The range of all keys of clients.
pub(crate) fn client_keys() -> KeyRange {
    KeyRange { start: Vec::new(), end: Some(RUN_KEY_PREFIX.to_vec()) }
}

/// Keeps a request away from the keys of runs. Redis' programs do that themselves, and copies of a keyspace need the keys.
pub(crate) fn confine(op: &mut Op) -> Result<(), Problem> {
    match op {
        Op::Command(command) | Op::Once(_, command) => confine_command(command),
        Op::Query(query) => confine_query(query),
        Op::Acquire(acquire) => check(&acquire.name),
        Op::Each(ops) => ops.iter_mut().try_for_each(confine),
        Op::Catalog(_)
        | Op::Lost(_)
        | Op::Superseded { .. }
        | Op::Copies(_)
        | Op::Provisional(_)
        | Op::Fetch(_)
        | Op::Redis(_)
        | Op::Script(_)
        | Op::Replica(_)
        | Op::Backup(_) => Ok(()),
    }
}

/// Keeps a user's transaction away from the keys of runs, before it joins a transaction that uses these keys.
///
/// # Errors
/// `INVALID_ARGUMENT` if it names such a key.
pub fn confine_txn(txn: &mut Txn) -> Result<(), Problem> {
    txn.compares.iter_mut().try_for_each(|compare| confine_keys(&mut compare.keys))?;
    txn.then.iter_mut().chain(&mut txn.otherwise).try_for_each(|op| match op {
        TxnOp::Put { key, .. } | TxnOp::Increment { key, .. } | TxnOp::Get { key } => check(key),
        TxnOp::Range { range, .. } => {
            shorten(range);
            Ok(())
        }
        TxnOp::Delete { keys, .. } => confine_keys(keys),
        TxnOp::Txn(nested) => confine_txn(nested),
    })
}

/// Keeps a watch away from the keys of runs. The server's own watch of these keys stays as it is. So does an outline,
/// which has its annotations only without an end.
pub(crate) fn confine_watch(watch: &mut WatchRequest, is_of_server: bool) -> Result<(), Problem> {
    match &watch.keys {
        Keys::Range(range) if watch.outline || is_of_server && range.start.starts_with(&RUN_KEY_PREFIX) => {
            Ok(())
        }
        _ => confine_keys(&mut watch.keys),
    }
}

fn confine_command(command: &mut Command) -> Result<(), Problem> {
    use ProvisionalCommand::{Release, Reserve, Spend};
    match command {
        Command::Put { key, .. }
        | Command::Delete { key, .. }
        | Command::Operate { key, .. }
        | Command::Provisional(Reserve { key, .. } | Spend { key, .. } | Release { key })
        | Command::Lease(LeaseCommand::Enter { name: key, .. }) => check(key),
        Command::Txn(txn) | Command::StreamTxn { txn, .. } => confine_txn(txn),
        Command::Rewind(rewind) => rewind.keys.iter().try_for_each(|key| check(key)),
        Command::Compact { .. }
        | Command::CompactBefore { .. }
        | Command::Reclaim { .. }
        | Command::Program(_)
        | Command::ReclaimPages { .. }
        | Command::Lease(_)
        | Command::Restore { .. }
        | Command::Provisional(_)
        | Command::Stream(_)
        | Command::Step { .. } => Ok(()),
    }
}

fn confine_query(query: &mut Query) -> Result<(), Problem> {
    match query {
        Query::Get { key } | Query::Value { key, .. } => check(key),
        Query::Range { range, .. }
        | Query::Count { range, .. }
        | Query::Rewind(RewindQuery::Differences { range, .. }) => {
            shorten(range);
            Ok(())
        }
        Query::Txn(txn) => confine_txn(txn),
        Query::At { query, .. } => confine_query(query),
        Query::Lease(_) | Query::Stream(_) | Query::Rewind(RewindQuery::Time { .. }) => Ok(()),
    }
}

fn confine_keys(keys: &mut Keys) -> Result<(), Problem> {
    match keys {
        Keys::One(key) => check(key),
        Keys::Range(range) => {
            shorten(range);
            Ok(())
        }
    }
}

/// Ends a range before the keys of runs. A range that starts among them becomes empty.
fn shorten(range: &mut KeyRange) {
    let end_max = range.start.as_slice().max(RUN_KEY_PREFIX.as_slice());
    if range.end.as_deref().is_none_or(|end| end > end_max) {
        range.end = Some(end_max.to_vec());
    }
}

fn check(key: &[u8]) -> Result<(), Problem> {
    if !key.starts_with(&RUN_KEY_PREFIX) {
        return Ok(());
    }
    Err(Problem::not_applied(
        ErrorCode::InvalidArgument,
        format!("keys that begin with {} belong to durable functions", RUN_KEY_PREFIX.escape_ascii()),
        "use a key that begins with other bytes; quorate runs shows and changes runs",
    ))
}
