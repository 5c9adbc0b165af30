//! The JSON document of a transaction. An error names the path of the unknown or invalid field.

mod streams;

use std::fmt;

use base64::{Engine, engine::general_purpose::STANDARD};
use keyspace::{Compare, KeyRange, Keys, PutLease, PutValue, Relation, Target, Txn, TxnOp, prefix_range};
use quorate_api::{
    runs::TxnStart,
    streams::PutScheduleRequest,
    strict::{Object, integer},
    txn::{
        self as api, CompareTarget, NumberOrText, TxnCompare, TxnDelete, TxnGet, TxnIncrement, TxnPut,
        TxnRange,
    },
};
use serde::de::DeserializeOwned;
use stream::{DelayedChange, Due, TxnStep};
use types::limits::RANGE_ITEMS_MAX;

pub(super) use streams::{Steps, StreamPart};

use super::starts::Start;
use crate::{
    HttpProblem, leases, list,
    streams::{move_change, new_run, put_change, schedule_change},
};

enum Operation {
    OnKeys(TxnOp),
    OnStream(TxnStep),
    /// The function, and both parts of a start.
    Start(String, TxnOp, TxnStep),
}

/// Bytes as text or in base64.
type Bytes = (Option<String>, Option<String>);

/// Parses a document that is one JSON object.
pub(crate) fn parse_object<T: DeserializeOwned>(document: &[u8]) -> Result<T, HttpProblem> {
    let mut json = serde_json::Deserializer::from_slice(document);
    let Object(parsed) = serde_path_to_error::deserialize(&mut json)
        .map_err(|error| invalid_field(&error.path().to_string(), error.inner()))?;
    json.end().map_err(|error| invalid_field(".", error))?;
    Ok(parsed)
}

/// Parses the document into its parts on keys and on streams.
pub(super) fn parse(document: &[u8]) -> Result<(Txn, StreamPart), HttpProblem> {
    txn(parse_object(document)?, "")
}

/// Like [`parse`], for a document at a path that is empty or ends with a dot.
pub(super) fn txn(document: api::Txn, path: &str) -> Result<(Txn, StreamPart), HttpProblem> {
    let (mut compares, mut streams) = (Vec::new(), StreamPart::default());
    for (number, mut condition) in document.compares.into_iter().enumerate() {
        let path = format!("{path}compares[{number}]");
        match condition.committed_offset.take() {
            Some(offset) => streams.compares.push(streams::compare(offset, condition, &path)?),
            None => compares.push(compare(condition, &path)?),
        }
    }
    let mut starts = Vec::new();
    let mut branch = |name: &str, steps: Vec<api::TxnOp>, on_streams: &mut Steps| {
        let mut on_keys = Vec::new();
        for (number, step) in steps.into_iter().enumerate() {
            match op(step, &format!("{path}{name}[{number}]"))? {
                Operation::OnKeys(op) => on_keys.push(op),
                Operation::OnStream(step) => on_streams.push((number, step)),
                Operation::Start(function, op, step) => {
                    on_streams.push((number, step));
                    starts.push(Start { is_in_then: name == "then", position: number, function, op });
                }
            }
        }
        Ok::<_, HttpProblem>(on_keys)
    };
    let then = branch("then", document.then, &mut streams.then)?;
    let otherwise = branch("else", document.otherwise, &mut streams.otherwise)?;
    Ok((Txn { compares, then, otherwise }, StreamPart { starts, ..streams }))
}

fn compare(condition: TxnCompare, path: &str) -> Result<Compare, HttpProblem> {
    let TxnCompare { key, key_base64, range_end, range_end_base64, prefix, prefix_base64, .. } = condition;
    let keys = keys((key, key_base64), (range_end, range_end_base64), (prefix, prefix_base64), path)?;
    let wrong = |wanted: &str| invalid_field(&format!("{path}.value"), wanted);
    let given = match (&condition.value, &condition.value_base64) {
        (Some(NumberOrText::Number(number)), None) => Some(number),
        _ => None,
    };
    let number =
        given.and_then(integer).ok_or_else(|| wrong("with this target it must be a whole number from 0"));
    let target = match condition.target.ok_or_else(|| invalid_field(path, "missing field `target`"))? {
        CompareTarget::Version => Target::Version(number?),
        CompareTarget::CreateRevision => Target::CreateRevision(number?),
        CompareTarget::ModRevision => Target::ModRevision(number?),
        CompareTarget::Number => Target::Number(
            given
                .and_then(integer)
                .ok_or_else(|| wrong("with this target it must be a whole number of 64 bits"))?,
        ),
        CompareTarget::Digest => match (&condition.value, &condition.value_base64) {
            (Some(NumberOrText::Text(text)), None) if let Some(digest) = list::digest(text) => {
                Target::Digest(digest)
            }
            _ => return Err(wrong("with this target it must be the `digest` of a list")),
        },
        CompareTarget::Value => match condition.value {
            Some(NumberOrText::Number(_)) => {
                return Err(wrong(
                    "with this target it must be text, compared bytewise; use the target `number`",
                ));
            }
            Some(NumberOrText::Text(text)) => {
                Target::Value(bytes((Some(text), condition.value_base64), path, "value")?)
            }
            None => Target::Value(bytes((None, condition.value_base64), path, "value")?),
        },
    };
    let relation = match condition.result {
        api::Relation::Equal => Relation::Equal,
        api::Relation::NotEqual => Relation::NotEqual,
        api::Relation::Greater => Relation::Greater,
        api::Relation::Less => Relation::Less,
    };
    Ok(Compare { keys, target, relation })
}

fn op(step: api::TxnOp, path: &str) -> Result<Operation, HttpProblem> {
    Ok(Operation::OnKeys(match step {
        api::TxnOp::Append(record) => {
            let (stream, record) = streams::append(record, &format!("{path}.append"))?;
            return Ok(Operation::OnStream(TxnStep::Append { stream, record }));
        }
        api::TxnOp::CommitOffset(commit) => return Ok(Operation::OnStream(streams::commit(commit))),
        api::TxnOp::Ack(ack) => return Ok(Operation::OnStream(streams::ack(ack))),
        api::TxnOp::Start(TxnStart { function, run }) => {
            let (op, step) = runs::start_in_txn(&function, new_run(run))?;
            return Ok(Operation::Start(function, op, step));
        }
        api::TxnOp::PutDelayed(api::TxnPutDelayed { stream, name, record, if_waiting }) => {
            let change = put_change(name, record, if_waiting, &format!("{path}.put_delayed.record"))?;
            return Ok(Operation::OnStream(TxnStep::Delayed { stream, change }));
        }
        api::TxnOp::MoveDelayed(api::TxnMoveDelayed { stream, id, deliver_at_ms, delay_ms }) => {
            let change = move_change(id, Due::of(deliver_at_ms, delay_ms), &format!("{path}.move_delayed"))?;
            return Ok(Operation::OnStream(TxnStep::Delayed { stream, change }));
        }
        api::TxnOp::PutSchedule(api::TxnPutSchedule { stream, name, record, every_ms, cron, zone }) => {
            let schedule = PutScheduleRequest { record, every_ms, cron, zone };
            let change = schedule_change(name, schedule, &format!("{path}.put_schedule."))?;
            return Ok(Operation::OnStream(TxnStep::Delayed { stream, change }));
        }
        api::TxnOp::DeleteSchedule(api::TxnDeleteSchedule { stream, name }) => {
            let change = DelayedChange::DeleteSchedule { name };
            return Ok(Operation::OnStream(TxnStep::Delayed { stream, change }));
        }
        api::TxnOp::CancelDelayed(api::TxnCancelDelayed { stream, id }) => {
            return Ok(Operation::OnStream(TxnStep::Delayed {
                stream,
                change: DelayedChange::Cancel { id },
            }));
        }
        api::TxnOp::Put(TxnPut { key, key_base64, value, value_base64, lease, ttl_ms, keep_ttl }) => {
            let path = format!("{path}.put");
            if keep_ttl && (lease.is_some() || ttl_ms.is_some()) {
                return Err(invalid_field(
                    &format!("{path}.keep_ttl"),
                    "it cannot be combined with lease or ttl_ms",
                ));
            }
            let key = bytes((key, key_base64), &path, "key")?;
            let value = PutValue::Given(bytes((value, value_base64), &path, "value")?);
            if lease.is_some() && ttl_ms.is_some() {
                return Err(invalid_field(&format!("{path}.ttl_ms"), "it cannot be combined with lease"));
            }
            let lease = ttl_ms.map_or(PutLease::Given(lease.map(leases::of_body)), PutLease::Ttl);
            TxnOp::Put { key, value, lease: if keep_ttl { PutLease::KeepIfAny } else { lease }, prev: false }
        }
        api::TxnOp::Increment(TxnIncrement { key, key_base64, by }) => {
            TxnOp::Increment { key: bytes((key, key_base64), &format!("{path}.increment"), "key")?, by }
        }
        api::TxnOp::Get(TxnGet { key, key_base64 }) => {
            TxnOp::Get { key: bytes((key, key_base64), &format!("{path}.get"), "key")? }
        }
        api::TxnOp::Range(range) => {
            let path = format!("{path}.range");
            let TxnRange { key, key_base64, range_end, range_end_base64, prefix, prefix_base64, .. } = range;
            let found =
                keys((key, key_base64), (range_end, range_end_base64), (prefix, prefix_base64), &path)?;
            let Keys::Range(found) = found else {
                return Err(invalid_field(
                    &format!("{path}.range_end"),
                    "it is missing; a get reads one key",
                ));
            };
            if !(1..=RANGE_ITEMS_MAX).contains(&range.limit) {
                let reason = format!("a limit of {} items is not within 1 to {RANGE_ITEMS_MAX}", range.limit);
                return Err(invalid_field(&format!("{path}.limit"), reason));
            }
            TxnOp::range(found, range.limit, range.keys_only)
        }
        api::TxnOp::Delete(TxnDelete {
            key,
            key_base64,
            range_end,
            range_end_base64,
            prefix,
            prefix_base64,
        }) => {
            let (end, prefix) = ((range_end, range_end_base64), (prefix, prefix_base64));
            TxnOp::delete(keys((key, key_base64), end, prefix, &format!("{path}.delete"))?)
        }
        api::TxnOp::Txn(document) => {
            let (nested, streams) = txn(document, &format!("{path}.txn."))?;
            if streams.command().is_some() {
                return Err(invalid_field(
                    &format!("{path}.txn"),
                    "only the outermost transaction can use streams, or start runs",
                ));
            }
            TxnOp::Txn(nested)
        }
    }))
}

/// A single key, the keys from a key up to an end (without limit if it is empty), or the keys with a prefix.
fn keys(key: Bytes, end: Bytes, prefix: Bytes, path: &str) -> Result<Keys, HttpProblem> {
    let given = |bytes: &Bytes| bytes.0.is_some() || bytes.1.is_some();
    if given(&prefix) {
        if given(&key) || given(&end) {
            return Err(invalid_field(
                &format!("{path}.prefix"),
                "it cannot be combined with key or range_end",
            ));
        }
        return Ok(Keys::Range(prefix_range(&bytes(prefix, path, "prefix")?)));
    }
    let key = bytes(key, path, "key")?;
    if !given(&end) {
        return Ok(Keys::One(key));
    }
    let end = Some(bytes(end, path, "range_end")?).filter(|end| !end.is_empty());
    Ok(Keys::Range(KeyRange { start: key, end }))
}

/// The bytes of the field `name` or `name_base64` of the object at `path`.
pub(crate) fn bytes(given: Bytes, path: &str, name: &str) -> Result<Vec<u8>, HttpProblem> {
    match given {
        (Some(text), None) => Ok(text.into_bytes()),
        (None, Some(base64)) => STANDARD.decode(base64).map_err(|error| {
            invalid_field(&format!("{path}.{name}_base64"), format!("it is not base64: {error}"))
        }),
        (None, None) => Err(invalid_field(&format!("{path}.{name}"), "it is missing")),
        (Some(_), Some(_)) => Err(invalid_field(
            &format!("{path}.{name}"),
            format!("{name}_base64 is also set: send only one of them"),
        )),
    }
}

/// Error for the field at `path` of a document.
pub(crate) fn invalid_field(path: &str, reason: impl fmt::Display) -> HttpProblem {
    let path = if matches!(path, "." | "?") { "the document" } else { path };
    HttpProblem::invalid(
        format!("{path}: {reason}"),
        "correct the document; its form is described at GET /v1/openapi.json",
    )
}

#[cfg(test)]
mod tests;
