//! Result of a transaction, as JSON.

use keyspace::{Item, Txn, TxnOp, TxnResult};
use quorate_api::{keys::Version, txn::TxnResponse};
use serde::Serialize;
use stream::{DelayedChange, RecordPosition, TxnStep};
use types::Receipt;

use super::request::Steps;
use crate::{list::listed, receipt, streams::position_of};

/// The form of [`quorate_api::txn::TxnAnswer`] that the server writes.
#[derive(Serialize)]
pub(super) struct TxnAnswer {
    succeeded: bool,
    revision: u64,
    responses: Vec<OpResponse>,
    receipt: quorate_api::receipt::Receipt,
}

/// A [`TxnResponse`] with the revisions of writes, for which that released type has no field.
#[derive(Serialize)]
#[serde(rename_all = "snake_case")]
enum OpResponse {
    Put {
        create_revision: u64,
        version: u64,
        mod_revision: u64,
    },
    Increment {
        value: i64,
        create_revision: u64,
        version: u64,
        mod_revision: u64,
    },
    Delete {
        deleted: u64,
        #[serde(skip_serializing_if = "Option::is_none")]
        mod_revision: Option<u64>,
    },
    Txn {
        succeeded: bool,
        responses: Vec<OpResponse>,
    },
    Ack {},
    PutDelayed {
        found: bool,
    },
    MoveDelayed {
        found: bool,
    },
    CancelDelayed {
        found: bool,
    },
    PutSchedule {
        found: bool,
    },
    DeleteSchedule {
        found: bool,
    },
    #[serde(untagged)]
    Other(TxnResponse),
}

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
            TxnStep::Append { .. } => OpResponse::Other(TxnResponse::Append(position_of(appended.next()?))),
            TxnStep::CommitOffset { .. } | TxnStep::CommitPolled { .. } => {
                OpResponse::Other(TxnResponse::CommitOffset {})
            }
            TxnStep::Ack { .. } => OpResponse::Ack {},
            TxnStep::Delayed { change, .. } => match (change, appended.next()?.is_found()) {
                (DelayedChange::Put { .. } | DelayedChange::Debounce { .. }, found) => {
                    OpResponse::PutDelayed { found }
                }
                (DelayedChange::Move { .. } | DelayedChange::MoveBy { .. }, found) => {
                    OpResponse::MoveDelayed { found }
                }
                (DelayedChange::Cancel { .. }, found) => OpResponse::CancelDelayed { found },
                (DelayedChange::PutSchedule { .. }, found) => OpResponse::PutSchedule { found },
                (DelayedChange::DeleteSchedule { .. }, found) => OpResponse::DeleteSchedule { found },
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
) -> Option<Vec<OpResponse>> {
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

fn response(op: &TxnOp, result: TxnResult, mod_revision: u64) -> Option<OpResponse> {
    Some(match (op, result) {
        (TxnOp::Put { .. }, TxnResult::Put { create_revision, version, .. }) => {
            OpResponse::Put { create_revision, version, mod_revision }
        }
        (TxnOp::Increment { .. }, TxnResult::Increment { value, create_revision, version }) => {
            OpResponse::Increment { value, create_revision, version, mod_revision }
        }
        (TxnOp::Get { .. }, TxnResult::Get { row }) => OpResponse::Other(TxnResponse::Get {
            item: row.map(|row| Version {
                create_revision: row.create_revision,
                mod_revision: row.mod_revision,
                version: row.version,
                value: keyspace::value_or_notice(row.value.into()),
            }),
        }),
        (TxnOp::Range { keys_only, .. }, TxnResult::Range { items, next, .. }) => {
            OpResponse::Other(TxnResponse::Range {
                items: items.into_iter().map(|item: Item| listed(item, !keys_only)).collect(),
                next: next.map(Into::into),
            })
        }
        (TxnOp::Delete { .. }, TxnResult::Deleted { keys, .. }) => OpResponse::Delete {
            deleted: keys,
            mod_revision: (keys > 0 && mod_revision > 0).then_some(mod_revision),
        },
        (TxnOp::Txn(txn), TxnResult::Txn { succeeded, results }) => {
            OpResponse::Txn { succeeded, responses: responses(txn, succeeded, results, (mod_revision, &[]))? }
        }
        _ => return None,
    })
}
