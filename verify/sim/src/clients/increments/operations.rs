//! The requests of clients that increment, for each kind of value that has increments.

use keyspace::{Command, Expect, Query, ValueRow};
use node::Op;
use types::contract::Values;
use values::{Answer, Body, Operation, Part, ReadResult, Score};

/// The keyspaces, each with the kind of its values.
pub(super) const KEYSPACES: [(&str, Values); 3] =
    [("sums", Values::Counter), ("fields", Values::Map), ("scores", Values::SortedSet)];
/// The field or member that is incremented.
const NAME: &[u8] = b"n";

fn key_name(key: usize) -> Vec<u8> {
    format!("i{key}").into_bytes()
}

fn operate(key: usize, operations: Vec<Operation>) -> Op {
    Op::Command(Command::Operate { key: key_name(key), operations, expect: Expect::Anything })
}

fn score(number: u64) -> Score {
    Score::new(number as f64).expect("it is finite")
}

/// Adds an amount to a key, and optionally sets the key's time to live.
pub(super) fn increment(kind: Values, key: usize, amount: u64, ttl_ms: Option<u64>) -> Op {
    let add = match kind {
        Values::Map => Operation::AddToField { field: NAME.to_vec(), by: amount as i64 },
        Values::SortedSet => Operation::AddScore { member: NAME.to_vec(), by: score(amount) },
        _ => Operation::Add { by: amount as i64 },
    };
    operate(key, [add].into_iter().chain(ttl_ms.map(|ttl_ms| Operation::Expire { ttl_ms })).collect())
}

/// Number of ways to remove increments.
pub(super) const REMOVALS: u64 = 3;

/// Removes the increments of a key: by deleting the key, by removing the field or member, or by assigning 0.
pub(super) fn removal(kind: Values, key: usize, way: u64) -> Op {
    let name = NAME.to_vec();
    let operation = match (kind, way) {
        (_, 0) => return Op::Command(Command::Delete { key: key_name(key), expect: Expect::Anything }),
        (Values::Map, 1) => Operation::RemoveField { field: name },
        (Values::Map, _) => Operation::SetField { field: name, value: b"0".to_vec() },
        (Values::SortedSet, 1) => Operation::Remove { members: vec![name] },
        (Values::SortedSet, _) => Operation::Score { member: name, score: score(0) },
        _ => Operation::Reset,
    };
    operate(key, vec![operation])
}

pub(super) fn read(key: usize) -> Op {
    Op::Query(Query::Value { key: key_name(key), part: Part::Whole })
}

/// The sum that an increment returned. A negative sum has bits that no increment has.
pub(super) fn sum_after(answers: &[Answer]) -> Option<u64> {
    match answers.first()? {
        Answer::Count { value } => Some(*value as u64),
        Answer::Scored { score, .. } => Some(score.get() as i64 as u64),
        _ => None,
    }
}

/// The sum that a read returned, which is 0 for a missing key.
pub(super) fn sum_in(row: Option<&ValueRow>) -> Option<u64> {
    let Some(row) = row else { return Some(0) };
    let ReadResult::Value(value) = &row.shown else { return None };
    match value.body() {
        Body::Counter(counter) => Some(counter.get() as u64),
        Body::Map(map) => Some(map.field(NAME)?.number().ok()? as u64),
        Body::SortedSet(set) => Some(set.score(NAME)?.get() as i64 as u64),
        _ => None,
    }
}
