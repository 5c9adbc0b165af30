//! Operations on typed values, applied in log order.
//!
//! Guarantee G-OPERATE: all operations of a command happen, at one revision, or none does. The keyspace's kind of
//! values is part of the entry, so the effect depends only on the rows and the entry. An operation takes effect
//! exactly as often as its command is in the log: an addition that is sent twice without an idempotency key may
//! happen twice.
//!
//! The row's value is the canonical encoding. In a keyspace of registers it is the plain bytes. A key that is bound
//! to a lease stays bound to it, and a key with a deadline keeps it.

use prost::Message;
use storage::{GroupState, ReadRows, Row, RowMeta, StoreError, WriteRows};
use types::GroupId;
use values::{Answer, Body, Kind, Operation, Part, ReadResult, Refusal, Stamp, Value, codec, number};

use crate::apply::{Bounds, add, conflict, holds, subtract};
use crate::codec::{DecodeError, encode, encode_outcome, kind, lenient, strict};
use crate::command::{Command, Expect, Outcome, Query, QueryAnswer};
use crate::lease;
use crate::messages::{expect_from_wire, expect_to_wire};
use crate::program::{self, KeptParts};

/// A key with the requested part of its value.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ValueRow {
    /// Revision of the key's creation.
    pub create_revision: u64,
    /// Revision of the last change.
    pub mod_revision: u64,
    /// Changes since creation, from 1.
    pub version: u64,
    /// The requested part.
    pub shown: ReadResult,
}

/// Applies operations of the log to one key.
pub(crate) fn run(
    rows: &mut dyn WriteRows,
    group: GroupId,
    state: &mut GroupState,
    (key, operations, expect): (&[u8], &[Operation], Expect),
    bounds: Bounds<'_>,
) -> Result<Outcome, StoreError> {
    let old = rows.get(group, key)?;
    let meta = old.as_ref().map(RowMeta::of);
    if !holds(expect, meta) {
        return Ok(conflict(state, meta));
    }
    let revision = state.revision + 1;
    let stamp = Stamp::of_revision(group.0, revision);
    let old_value = old.as_ref().map(|row| row.value.as_slice());
    let applied = on_value(old_value, (bounds.values, bounds.at_least), operations, stamp);
    let (answers, value) = match applied {
        Ok(applied) => applied,
        Err(refusal) => return Ok(Outcome::OperateRefused { revision: state.revision, refusal }),
    };
    let held = meta.map_or(0, |old| key.len() as u64 + old.value_bytes);
    let bytes_after = state.bytes - held + (key.len() + value.len()) as u64;
    if let Some(refused) = bounds.refuse(state, bytes_after) {
        return Ok(refused);
    }
    let row = Row {
        create_revision: meta.map_or(revision, |old| old.create_revision),
        mod_revision: revision,
        version: meta.map_or(1, |old| old.version + 1),
        lease: meta.and_then(|old| old.lease),
        value,
    };
    let (create_revision, version) = (row.create_revision, row.version);
    let outcome = Outcome::Operated { revision, create_revision, version, answers };
    if bounds.outcome_bytes_max.is_some_and(|max| encode_outcome(&outcome).len() > max) {
        let refusal = Refusal::AnswerTooLong;
        return Ok(Outcome::OperateRefused { revision: state.revision, refusal });
    }
    state.revision = revision;
    subtract(state, key, meta);
    let new = RowMeta::of(&row);
    add(state, key, new);
    rows.put(group, key, row);
    if meta.is_some() {
        program::keep_record(rows, group, state, key, KeptParts { collection: false, deadline: true })?;
    }
    lease::changed(rows, group, state, key, meta, Some(new))?;
    Ok(outcome)
}

/// Applies operations to a stored value of this kind and minimum. Returns their results and the value to store.
pub(crate) fn on_value(
    old: Option<&[u8]>,
    (kind, at_least): (Kind, Option<u64>),
    operations: &[Operation],
    stamp: Stamp,
) -> Result<(Vec<Answer>, Vec<u8>), Refusal> {
    let mut value = match old {
        _ if kind == Kind::Register => return on_bytes(old, operations),
        None => Value::new(kind),
        Some(bytes) => {
            let value = codec::decode_value(bytes).map_err(|_| Refusal::NotAValue { kind })?;
            if value.kind() == kind { value } else { return Err(Refusal::NotAValue { kind }) }
        }
    };
    let count = |value: &Value| if let Body::Counter(counter) = value.body() { counter.get() } else { 0 };
    let before = count(&value);
    let applied = value.apply(operations, stamp)?;
    match at_least {
        // A counter that is below its minimum may still grow.
        Some(at_least) if count(&value) < before.min(at_least.into()) => {
            Err(Refusal::BelowMinimum { at_least })
        }
        _ => Ok(applied),
    }
}

/// Applies operations to a register, whose bytes are stored as a plain put stores them.
fn on_bytes(old: Option<&[u8]>, operations: &[Operation]) -> Result<(Vec<Answer>, Vec<u8>), Refusal> {
    let (mut bytes, mut answers) = (old.map(<[u8]>::to_vec), Vec::with_capacity(operations.len()));
    for operation in operations {
        let (answer, after) = match operation {
            Operation::Assign { value } => (Answer::Assigned { existed: bytes.is_some() }, value.clone()),
            Operation::Add { by } => {
                let value = number(bytes.as_deref())?.checked_add(*by).ok_or(Refusal::Overflow)?;
                (Answer::Count { value }, value.to_string().into_bytes())
            }
            _ => return Err(Refusal::WrongKind { kind: Kind::Register }),
        };
        answers.push(answer);
        bytes = Some(after);
    }
    Ok((answers, bytes.unwrap_or_default()))
}

/// Reads a value or a part of it.
pub(crate) fn read(
    rows: &dyn ReadRows,
    group: GroupId,
    revision: u64,
    key: &[u8],
    part: &Part,
) -> Result<QueryAnswer, StoreError> {
    let Some(Row { create_revision, mod_revision, version, lease, value }) = rows.get(group, key)? else {
        return Ok(QueryAnswer::Value { revision, row: None });
    };
    let missing = ReadResult::NotOf { kind: Kind::Register };
    let shown = match part {
        // Only the leader of a lease's shard knows when the lease ends.
        Part::Expiry if lease.is_some() => missing,
        Part::Expiry => {
            ReadResult::Expiry { at_ms: program::record(rows, group, key)?.deadline.map(|due| due.wall_ms) }
        }
        part => codec::decode_value(&value).map_or(missing, |value| part.of(&value)),
    };
    let row = Some(ValueRow { create_revision, mod_revision, version, shown });
    Ok(QueryAnswer::Value { revision, row })
}

#[derive(Clone, PartialEq, Message)]
struct OperateBody {
    #[prost(bytes = "vec", tag = "1")]
    key: Vec<u8>,
    #[prost(bytes = "vec", tag = "2")]
    operations: Vec<u8>,
    #[prost(int32, tag = "3")]
    expect: i32,
    #[prost(uint64, tag = "4")]
    expect_revision: u64,
}

#[derive(Clone, PartialEq, Message)]
struct PartBody {
    #[prost(bytes = "vec", tag = "1")]
    key: Vec<u8>,
    #[prost(bytes = "vec", tag = "2")]
    part: Vec<u8>,
}

#[derive(Clone, PartialEq, Message)]
struct OperatedBody {
    #[prost(uint64, tag = "1")]
    revision: u64,
    #[prost(uint64, tag = "2")]
    create_revision: u64,
    #[prost(uint64, tag = "3")]
    version: u64,
    #[prost(bytes = "vec", tag = "4")]
    answers: Vec<u8>,
}

#[derive(Clone, PartialEq, Message)]
struct RefusedBody {
    #[prost(uint64, tag = "1")]
    revision: u64,
    #[prost(bytes = "vec", tag = "2")]
    refusal: Vec<u8>,
}

#[derive(Clone, PartialEq, Message)]
struct ValueAnswerBody {
    #[prost(uint64, tag = "1")]
    revision: u64,
    #[prost(message, optional, tag = "2")]
    row: Option<ValueRowBody>,
}

#[derive(Clone, PartialEq, Message)]
struct ValueRowBody {
    #[prost(uint64, tag = "1")]
    create_revision: u64,
    #[prost(uint64, tag = "2")]
    mod_revision: u64,
    #[prost(uint64, tag = "3")]
    version: u64,
    #[prost(bytes = "vec", tag = "4")]
    shown: Vec<u8>,
}

pub(crate) fn encode_command(key: &[u8], operations: &[Operation], expect: Expect) -> Vec<u8> {
    let (expect, expect_revision) = expect_to_wire(expect);
    let operations = codec::encode_operations(operations);
    encode(kind::OPERATE, &OperateBody { key: key.to_vec(), operations, expect, expect_revision })
}

pub(crate) fn decode_command(what: &'static str, body: &[u8]) -> Result<Command, DecodeError> {
    let body: OperateBody = strict(what, body)?;
    let operations =
        codec::decode_operations(&body.operations).map_err(|error| malformed(what, error.to_string()))?;
    let expect = expect_from_wire(body.expect, body.expect_revision)
        .ok_or_else(|| malformed(what, "a condition that no write has".to_owned()))?;
    Ok(Command::Operate { key: body.key, operations, expect })
}

pub(crate) fn encode_query(key: &[u8], part: &Part) -> Vec<u8> {
    encode(kind::VALUE, &PartBody { key: key.to_vec(), part: codec::encode_part(part) })
}

pub(crate) fn decode_query(what: &'static str, body: &[u8]) -> Result<Query, DecodeError> {
    let body: PartBody = strict(what, body)?;
    let part = codec::decode_part(&body.part).map_err(|error| malformed(what, error.to_string()))?;
    Ok(Query::Value { key: body.key, part })
}

pub(crate) fn encode_operated(numbers: [u64; 3], answers: &[Answer]) -> Vec<u8> {
    let [revision, create_revision, version] = numbers;
    let answers = codec::encode_answers(answers);
    encode(kind::OUTCOME_OPERATED, &OperatedBody { revision, create_revision, version, answers })
}

pub(crate) fn decode_operated(what: &'static str, body: &[u8]) -> Result<Outcome, DecodeError> {
    let OperatedBody { revision, create_revision, version, answers } = lenient(what, body)?;
    let answers = codec::decode_answers(&answers).map_err(|error| malformed(what, error.to_string()))?;
    Ok(Outcome::Operated { revision, create_revision, version, answers })
}

pub(crate) fn encode_refused(revision: u64, refusal: &Refusal) -> Vec<u8> {
    let refusal = codec::encode_refusal(refusal);
    encode(kind::OUTCOME_OPERATE_REFUSED, &RefusedBody { revision, refusal })
}

pub(crate) fn decode_refused(what: &'static str, body: &[u8]) -> Result<Outcome, DecodeError> {
    let RefusedBody { revision, refusal } = lenient(what, body)?;
    let refusal = codec::decode_refusal(&refusal).map_err(|error| malformed(what, error.to_string()))?;
    Ok(Outcome::OperateRefused { revision, refusal })
}

pub(crate) fn encode_answer(revision: u64, row: Option<&ValueRow>) -> Vec<u8> {
    let row = row.map(|row| ValueRowBody {
        create_revision: row.create_revision,
        mod_revision: row.mod_revision,
        version: row.version,
        shown: codec::encode_shown(&row.shown),
    });
    encode(kind::ANSWER_VALUE, &ValueAnswerBody { revision, row })
}

pub(crate) fn decode_answer(what: &'static str, body: &[u8]) -> Result<QueryAnswer, DecodeError> {
    let ValueAnswerBody { revision, row } = lenient(what, body)?;
    let row = row.map(|row| {
        let shown = codec::decode_shown(&row.shown).map_err(|error| malformed(what, error.to_string()))?;
        let ValueRowBody { create_revision, mod_revision, version, .. } = row;
        Ok(ValueRow { create_revision, mod_revision, version, shown })
    });
    Ok(QueryAnswer::Value { revision, row: row.transpose()? })
}

fn malformed(what: &'static str, reason: String) -> DecodeError {
    DecodeError::Malformed { what, reason }
}
