//! Result of a transaction, as JSON.

use keyspace::{Item, Txn, TxnOp, TxnResult};
use quorate_api::{
    keys::Version,
    txn::{TxnAnswer, TxnResponse},
};
use stream::{DelayedChange, RecordPosition, TxnStep};
use types::Receipt;

use super::request::Steps;
use crate::{list::listed, receipt, streams::position_of};

/// The response to `txn`; `None` if the results do not match the operations of its branch. With keys in several shards,
/// `mod_revisions` has the revision of each result, or 0 if it has none.
pub(super) fn of(
    txn: &Txn,
    (revision, mod_revisions): (u64, &[u64]),
    succeeded: bool,
    results: Vec<TxnResult>,
    receipt: &Receipt,
) -> Option<TxnAnswer> {
    let responses = responses(txn, succeeded, results, (revision, mod_revisions))?;
    Some(TxnAnswer { succeeded, revision, responses, receipt: receipt::in_body(receipt) })
}

/// Inserts the responses to the branch's operations on streams; `None` if an append has no result.
pub(super) fn with_streams(
    mut answer: TxnAnswer,
    steps: Steps,
    appended: Vec<RecordPosition>,
) -> Option<TxnAnswer> {
    let mut appended = appended.into_iter();
    for (position, step) in steps {
        let response = match step {
            TxnStep::Append { .. } => TxnResponse::Append(position_of(appended.next()?)),
            TxnStep::CommitOffset { .. } | TxnStep::CommitPolled { .. } => TxnResponse::CommitOffset {},
            TxnStep::Ack { .. } => TxnResponse::Ack {},
            TxnStep::Delayed { change, .. } => match (change, appended.next()?.is_found()) {
                (DelayedChange::Put { .. } | DelayedChange::Debounce { .. }, found) => {
                    TxnResponse::PutDelayed { found }
                }
                (DelayedChange::Move { .. } | DelayedChange::MoveBy { .. }, found) => {
                    TxnResponse::MoveDelayed { found }
                }
                (DelayedChange::Cancel { .. }, found) => TxnResponse::CancelDelayed { found },
                (DelayedChange::PutSchedule { .. }, found) => TxnResponse::PutSchedule { found },
                (DelayedChange::DeleteSchedule { .. }, found) => TxnResponse::DeleteSchedule { found },
                (
                    DelayedChange::Pause { .. } | DelayedChange::Run { .. } | DelayedChange::Expect { .. },
                    _,
                ) => return None,
            },
            TxnStep::Cancel { .. } | TxnStep::Routed(_) => return None,
        };
        answer.responses.insert(position, response);
    }
    Some(answer)
}

fn responses(
    txn: &Txn,
    succeeded: bool,
    results: Vec<TxnResult>,
    (revision, mod_revisions): (u64, &[u64]),
) -> Option<Vec<TxnResponse>> {
    let ops = if succeeded { &txn.then } else { &txn.otherwise };
    if ops.len() != results.len() {
        return None;
    }
    let revisions = mod_revisions.iter().copied().chain(std::iter::repeat(revision));
    ops.iter()
        .zip(results)
        .zip(revisions)
        .map(|((op, result), revision)| response(op, result, revision))
        .collect()
}

fn response(op: &TxnOp, result: TxnResult, mod_revision: u64) -> Option<TxnResponse> {
    Some(match (op, result) {
        (TxnOp::Put { .. }, TxnResult::Put { create_revision, version, .. }) => {
            TxnResponse::Put { create_revision, version, mod_revision }
        }
        (TxnOp::Increment { .. }, TxnResult::Increment { value, create_revision, version }) => {
            TxnResponse::Increment { value, create_revision, version, mod_revision }
        }
        (TxnOp::Get { .. }, TxnResult::Get { row }) => TxnResponse::Get {
            item: row.map(|row| Version {
                create_revision: row.create_revision,
                mod_revision: row.mod_revision,
                version: row.version,
                value: keyspace::value_or_notice(row.value.into()),
            }),
        },
        (TxnOp::Range { keys_only, .. }, TxnResult::Range { items, next, .. }) => TxnResponse::Range {
            items: items.into_iter().map(|item: Item| listed(item, !keys_only)).collect(),
            next: next.map(Into::into),
        },
        (TxnOp::Delete { .. }, TxnResult::Deleted { keys, .. }) => TxnResponse::Delete {
            deleted: keys,
            mod_revision: (keys > 0 && mod_revision > 0).then_some(mod_revision),
        },
        (TxnOp::Txn(txn), TxnResult::Txn { succeeded, results }) => TxnResponse::Txn {
            succeeded,
            responses: responses(txn, succeeded, results, (mod_revision, &[]))?,
        },
        _ => return None,
    })
}
