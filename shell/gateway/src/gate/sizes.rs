//! The bytes of keys, values and records in requests and responses, for `bytes_per_s`. Framing does not count.

use bytes::Bytes;
use keyspace::{
    Command, Item, LeaseAnswer, LeaseCommand, Outcome, PutValue, Query, QueryAnswer, Restore, Target, Txn,
    TxnOp, TxnOutcome, TxnResult,
};
use node::{Op, RedisAnswer, RedisOp, ReplyBody, ScriptOp, cuts::CutReply};
use storage::Row;
use values::codec::{encode_operations, encode_shown};

pub(crate) fn of_op(op: &Op) -> usize {
    match op {
        Op::Command(command) | Op::Once(_, command) => of_command(command),
        Op::Query(Query::Get { key } | Query::Value { key, .. }) => key.len(),
        Op::Query(Query::Txn(txn)) => of_txn(txn),
        Op::Acquire(acquire) => acquire.name.len() + acquire.value.as_ref().map_or(0, Vec::len),
        Op::Each(ops) => ops.iter().map(of_op).sum(),
        Op::Redis(RedisOp::Run { program, .. }) => program.commands.iter().flatten().map(Bytes::len).sum(),
        Op::Script(ScriptOp::Store(script)) => script.text.len(),
        _ => 0,
    }
}

fn of_command(command: &Command) -> usize {
    match command {
        Command::Put { key, value, .. } => key.len() + value.len(),
        Command::Delete { key, .. } => key.len(),
        Command::Operate { key, operations, .. } => key.len() + encode_operations(operations).len(),
        Command::Txn(txn) => of_txn(txn),
        Command::Rewind(rewind) => rewind.keys.iter().map(Vec::len).sum(),
        Command::Lease(LeaseCommand::Enter { name, value, .. }) => {
            name.len() + value.as_ref().map_or(0, Vec::len)
        }
        Command::Restore { restore: Restore::Rows(rows), .. } => {
            rows.iter().map(|restored| restored.key.len() + restored.row.value.len()).sum()
        }
        Command::Restore { restore: Restore::Keys(keys), .. } => {
            keys.iter().map(|restored| restored.row.key.len() + restored.row.row.value.len()).sum()
        }
        Command::Restore { restore: Restore::Pages(pages), .. } => {
            pages.iter().map(|page| page.bytes.len()).sum()
        }
        Command::Restore { restore: Restore::Pass(step), .. } => stream::encoded_bytes(step),
        Command::Stream(command) => stream::encoded_bytes(command),
        Command::StreamTxn { txn, streams } => of_txn(txn) + stream::encoded_bytes(streams),
        _ => 0,
    }
}

fn of_txn(txn: &Txn) -> usize {
    let compared = txn.compares.iter().map(|compare| match &compare.target {
        Target::Value(value) => value.len(),
        _ => 0,
    });
    let named = txn.then.iter().chain(&txn.otherwise).map(|op| match op {
        TxnOp::Put { key, value: PutValue::Given(value), .. } => key.len() + value.len(),
        TxnOp::Put { key, .. } | TxnOp::Increment { key, .. } | TxnOp::Get { key } => key.len(),
        TxnOp::Txn(txn) => of_txn(txn),
        TxnOp::Range { .. } | TxnOp::Delete { .. } => 0,
    });
    compared.chain(named).sum()
}

pub(super) fn of_reply(body: &ReplyBody) -> usize {
    match body {
        ReplyBody::Answer(QueryAnswer::Get { row, .. }) => of_row(row.as_ref()),
        ReplyBody::Answer(QueryAnswer::Range { items, .. })
        | ReplyBody::Cut(CutReply::Page { items, .. }) => of_items(items),
        ReplyBody::Answer(QueryAnswer::Value { row: Some(row), .. }) => encode_shown(&row.shown).len(),
        ReplyBody::Answer(QueryAnswer::Lease(LeaseAnswer::Lock { holder: Some(holder), .. })) => {
            holder.value.len()
        }
        ReplyBody::Answer(QueryAnswer::Txn(outcome))
        | ReplyBody::Outcome(
            Outcome::Txn(outcome)
            | Outcome::StreamTxn { txn: outcome, .. }
            | Outcome::Across { txn: outcome, .. },
        ) => match outcome {
            TxnOutcome::Done { results, .. } => of_results(results),
            TxnOutcome::Refused { .. } => 0,
        },
        ReplyBody::Each(bodies) => bodies.iter().flatten().map(of_reply).sum(),
        ReplyBody::Redis(RedisAnswer::Ran(result)) => {
            let messages = result.published.iter().map(|published| &published.message);
            result.replies.iter().chain(messages).map(Bytes::len).sum()
        }
        ReplyBody::Records(located) => located.bytes() as usize,
        _ => 0,
    }
}

fn of_row(row: Option<&Row>) -> usize {
    row.map_or(0, |row| row.value.len())
}

fn of_items(items: &[Item]) -> usize {
    items.iter().map(|item| item.key.len() + item.row.value.len()).sum()
}

fn of_results(results: &[TxnResult]) -> usize {
    let bytes = results.iter().map(|result| match result {
        TxnResult::Put { prev: row, .. } | TxnResult::Get { row } => of_row(row.as_ref()),
        TxnResult::Range { items, .. } | TxnResult::Deleted { prev: items, .. } => of_items(items),
        TxnResult::Txn { results, .. } => of_results(results),
        TxnResult::Increment { .. } => 0,
    });
    bytes.sum()
}
