//! Several keys that are only changed and read together, by transactions. In the history they are one key, so that
//! the checker of linearizability also checks transactions. Every read must return one value and one revision for
//! all of them, as a single write left them.

use check::{Action, Answer, Completion};
use keyspace::{
    Compare, Item, KeyRange, Keys, Outcome, PutLease, PutValue, QueryAnswer, Relation, Target, Txn, TxnOp,
    TxnOutcome, TxnResult, prefix_range,
};
use node::{Op, ReplyBody};
use storage::Row;

use crate::{clients::read, world::failure::Violation};

/// The key that represents all these keys in the history.
pub const TOGETHER: &str = "together";
const PARTS: usize = 3;
/// Length of the longest value written to these keys, in bytes.
pub const VALUE_BYTES_MAX: usize = 256;

/// Returns the keys.
pub fn parts() -> [String; PARTS] {
    std::array::from_fn(|number| format!("{TOGETHER}/{number}"))
}

fn key(part: String) -> Vec<u8> {
    part.into_bytes()
}

fn all() -> KeyRange {
    prefix_range(format!("{TOGETHER}/").as_bytes())
}

fn get_all() -> Vec<TxnOp> {
    let mut ops = parts().map(|part| TxnOp::Get { key: key(part) }).to_vec();
    // The range read returns one item but must count all keys.
    let range = all();
    ops.push(TxnOp::Range { range, limit: 1, keys_only: true, count: true, at: None });
    ops
}

fn put_all(value: &str) -> Vec<TxnOp> {
    let put = |part| TxnOp::Put {
        key: key(part),
        value: PutValue::Given(value.as_bytes().to_vec()),
        lease: PutLease::Given(None),
        prev: true,
    };
    parts().map(put).to_vec()
}

/// Returns the operation for an action on all keys at once.
pub fn op(action: &Action) -> Op {
    let txn = match action {
        Action::Read { .. } => Txn { then: get_all(), ..Txn::default() },
        Action::Write { value, .. } => Txn { then: put_all(value), ..Txn::default() },
        Action::Delete { .. } => {
            Txn { then: vec![TxnOp::Delete { keys: Keys::Range(all()), prev: true }], ..Txn::default() }
        }
        Action::CasValue { .. } | Action::ReadMany { .. } | Action::Final { .. } => {
            unreachable!("no client asks so")
        }
        Action::Cas { expected_revision, value, .. } => {
            let compare = |part| Compare {
                keys: Keys::One(key(part)),
                target: Target::ModRevision(*expected_revision),
                relation: Relation::Equal,
            };
            let compares = parts().map(compare).to_vec();
            // The operations are in a nested transaction, so that the checks cover nested transactions too.
            let then =
                vec![TxnOp::Txn(Txn { compares: compares.clone(), then: put_all(value), ..Txn::default() })];
            Txn { compares, then, otherwise: get_all() }
        }
    };
    Op::from(txn)
}

/// Returns the row that all keys have in common.
///
/// # Errors
/// If the rows differ.
pub fn one(rows: [Option<&Row>; PARTS]) -> Result<Option<&Row>, Violation> {
    let [first, others @ ..] = rows;
    let seen = |row: Option<&Row>| row.map(|row| (row.mod_revision, row.value.clone()));
    if others.into_iter().all(|other| seen(other) == seen(first)) {
        return Ok(first);
    }
    Err(Violation::safety("transactions_are_atomic", format!("keys written together are read as {rows:?}")))
}

fn read_all(results: &[TxnResult]) -> Result<Option<Completion>, Violation> {
    let mut rows = [None; PARTS];
    let [results @ .., TxnResult::Range { items, next, count: Some(count) }] = results else {
        return Ok(None);
    };
    if results.len() != PARTS {
        return Ok(None);
    }
    for (place, result) in rows.iter_mut().zip(results) {
        let TxnResult::Get { row } = result else { return Ok(None) };
        *place = row.as_ref();
    }
    let there = if one(rows)?.is_some() { PARTS } else { 0 };
    if *count != there as u64 || items.len() != there.min(1) || next.is_some() != (there > 1) {
        let message = format!("{there} of the keys written together are read, and {count} counted");
        return Err(Violation::safety("transactions_are_atomic", message));
    }
    Ok(Some(read(one(rows)?)))
}

/// Whether the results are those of [`put_all`].
///
/// # Errors
/// If the previous rows are not from one transaction, or not older than this one.
fn wrote_all(results: &[TxnResult], revision: u64) -> Result<bool, Violation> {
    let mut rows = [None; PARTS];
    if results.len() != PARTS {
        return Ok(false);
    }
    for (place, result) in rows.iter_mut().zip(results) {
        let TxnResult::Put { prev, .. } = result else { return Ok(false) };
        *place = prev.as_ref();
    }
    match one(rows)? {
        Some(row) if row.mod_revision >= revision => Err(Violation::safety(
            "transactions_are_atomic",
            format!("revision {revision} replaced what is of revision {}", row.mod_revision),
        )),
        _ => Ok(true),
    }
}

/// Returns the history's entry for a response to an action; `None` if the response does not match the action.
///
/// # Errors
/// If the response shows a part of a transaction.
pub fn completion(action: &Action, body: &ReplyBody) -> Result<Option<Completion>, Violation> {
    let (ReplyBody::Outcome(Outcome::Txn(outcome)) | ReplyBody::Answer(QueryAnswer::Txn(outcome))) = body
    else {
        return Ok(None);
    };
    let TxnOutcome::Done { revision, succeeded, results } = outcome else { return Ok(None) };
    let written = Completion::Ok(Answer::Written { revision: Some(*revision) });
    let puts = |results: &[TxnResult]| wrote_all(results, *revision);
    Ok(match (action, succeeded, results.as_slice()) {
        (Action::Read { .. }, true, results) => read_all(results)?,
        (Action::Write { .. }, true, results) => puts(results)?.then_some(written),
        (Action::Delete { .. }, true, [TxnResult::Deleted { keys, prev }]) => match *keys as usize {
            0 => Some(Completion::Ok(Answer::Deleted { existed: Some(false), revision: None })),
            PARTS if removed_together(prev) => {
                Some(Completion::Ok(Answer::Deleted { existed: Some(true), revision: Some(*revision) }))
            }
            _ => {
                let message = format!("{keys} of {PARTS} keys written together were deleted: {prev:?}");
                return Err(Violation::safety("transactions_are_atomic", message));
            }
        },
        (Action::Cas { .. }, true, [TxnResult::Txn { succeeded: true, results }]) => {
            puts(results)?.then_some(written)
        }
        (Action::Cas { .. }, false, results) => match read_all(results)? {
            Some(Completion::Ok(Answer::Read { revision, .. })) => {
                Some(Completion::Fail { current: Some(revision.unwrap_or(0)) })
            }
            _ => None,
        },
        _ => None,
    })
}

/// Whether the removed items are those of one transaction.
fn removed_together(prev: &[Item]) -> bool {
    let [Item { row: first, .. }, others @ ..] = prev else { return false };
    let as_first =
        |item: &Item| (item.row.mod_revision, &item.row.value) == (first.mod_revision, &first.value);
    prev.len() == PARTS && others.iter().all(as_first)
}

/// Returns the values that a transaction writes if its compares hold, without repetitions.
pub fn values(txn: Txn) -> Vec<Vec<u8>> {
    let mut values: Vec<Vec<u8>> = Vec::new();
    for op in txn.then {
        match op {
            TxnOp::Put { value: PutValue::Given(value), .. } => values.push(value),
            TxnOp::Txn(nested) => values.extend(self::values(nested)),
            _ => {}
        }
    }
    values.dedup();
    values
}
