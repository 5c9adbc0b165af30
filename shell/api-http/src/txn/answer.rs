//! Result of a transaction, as JSON.

use keyspace::{Item, Txn, TxnOp, TxnResult};
use quorate_api::{
    keys::Version,
    streams::Position,
    txn::{TxnAnswer, TxnResponse},
};
use stream::{RecordPosition, TxnStep};
use types::Receipt;

use super::request::Steps;
use crate::{list::listed, receipt};

/// The response to `txn`; `None` if the results do not match the operations of its branch.
pub(super) fn of(
    txn: &Txn,
    revision: u64,
    succeeded: bool,
    results: Vec<TxnResult>,
    receipt: &Receipt,
) -> Option<TxnAnswer> {
    let responses = responses(txn, succeeded, results)?;
    Some(TxnAnswer { succeeded, revision, responses, receipt: receipt::in_body(receipt) })
}

/// Inserts the responses to the branch's operations on streams; `None` if an append has no result.
pub(super) fn with_streams(
    mut answer: TxnAnswer,
    steps: Steps,
    appended: Vec<RecordPosition>,
) -> Option<TxnAnswer> {
    let mut appended =
        appended.into_iter().map(|RecordPosition { partition, offset }| Position { partition, offset });
    for (position, step) in steps {
        let response = match step {
            TxnStep::Append { .. } => TxnResponse::Append(appended.next()?),
            TxnStep::CommitOffset { .. } | TxnStep::CommitPolled { .. } => TxnResponse::CommitOffset {},
        };
        answer.responses.insert(position, response);
    }
    Some(answer)
}

fn responses(txn: &Txn, succeeded: bool, results: Vec<TxnResult>) -> Option<Vec<TxnResponse>> {
    let ops = if succeeded { &txn.then } else { &txn.otherwise };
    if ops.len() != results.len() {
        return None;
    }
    ops.iter().zip(results).map(|(op, result)| response(op, result)).collect()
}

fn response(op: &TxnOp, result: TxnResult) -> Option<TxnResponse> {
    Some(match (op, result) {
        (TxnOp::Put { .. }, TxnResult::Put { create_revision, version, .. }) => {
            TxnResponse::Put { create_revision, version }
        }
        (TxnOp::Increment { .. }, TxnResult::Increment { value, create_revision, version }) => {
            TxnResponse::Increment { value, create_revision, version }
        }
        (TxnOp::Get { .. }, TxnResult::Get { row }) => TxnResponse::Get {
            item: row.map(|row| Version {
                create_revision: row.create_revision,
                mod_revision: row.mod_revision,
                version: row.version,
                value: row.value.into(),
            }),
        },
        (TxnOp::Range { keys_only, .. }, TxnResult::Range { items, next, .. }) => TxnResponse::Range {
            items: items.into_iter().map(|item: Item| listed(item, !keys_only)).collect(),
            next: next.map(Into::into),
        },
        (TxnOp::Delete { .. }, TxnResult::Deleted { keys, .. }) => TxnResponse::Delete { deleted: keys },
        (TxnOp::Txn(txn), TxnResult::Txn { succeeded, results }) => {
            TxnResponse::Txn { succeeded, responses: responses(txn, succeeded, results)? }
        }
        _ => return None,
    })
}
