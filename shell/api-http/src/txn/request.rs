//! The JSON document of a transaction. An error names the path of the unknown or invalid field.

mod streams;

use std::{fmt, marker::PhantomData};

use base64::{Engine, engine::general_purpose::STANDARD};
use keyspace::{Compare, KeyRange, Keys, PutLease, PutValue, Relation, Target, Txn, TxnOp, prefix_range};
use serde::{
    Deserialize, Deserializer,
    de::{DeserializeOwned, Error, MapAccess, Visitor, value::MapAccessDeserializer},
};
use serde_json::Number;
use stream::TxnStep;
use types::{LeaseId, limits::RANGE_ITEMS_MAX};

pub(super) use streams::Steps;

use crate::{HttpProblem, streams::NewRecordJson};
use streams::{CommitOffset, CommittedOffset, StreamPart};

/// Defines an object of the document with these optional texts, and further fields.
macro_rules! object {
    ($name:ident: $($text:ident)+; $($(#[$attribute:meta])* $field:ident: $type:ty,)*) => {
        #[derive(Deserialize)]
        #[serde(deny_unknown_fields)]
        struct $name {
            $(
                #[serde(default, deserialize_with = "given")]
                $text: Option<String>,
            )+
            $($(#[$attribute])* $field: $type,)*
        }
    };
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Document {
    #[serde(default)]
    compares: Vec<Object<Condition>>,
    #[serde(default)]
    then: Vec<Step>,
    #[serde(default, rename = "else")]
    otherwise: Vec<Step>,
}

object! { Condition: key key_base64 range_end range_end_base64 prefix prefix_base64;
    #[serde(default, deserialize_with = "given")]
    target: Option<Compared>,
    #[serde(default, deserialize_with = "given")]
    committed_offset: Option<Object<CommittedOffset>>,
    result: Comparison,
    #[serde(default, deserialize_with = "given")]
    value: Option<NumberOrText>,
    #[serde(default, deserialize_with = "given")]
    value_base64: Option<String>,
}

#[derive(Clone, Copy, Deserialize)]
#[serde(rename_all = "snake_case")]
enum Compared {
    Version,
    CreateRevision,
    ModRevision,
    Value,
}

#[derive(Deserialize)]
#[serde(rename_all = "snake_case")]
enum Comparison {
    Equal,
    NotEqual,
    Greater,
    Less,
}

#[derive(Deserialize)]
#[serde(untagged, expecting = "expected a whole number from 0, or text")]
enum NumberOrText {
    Number(Number),
    Text(String),
}

#[derive(Deserialize)]
#[serde(rename_all = "snake_case")]
enum Step {
    Put(Object<Put>),
    Increment(Object<Increment>),
    Get(Object<One>),
    Range(Object<Range>),
    Delete(Object<Many>),
    Txn(Object<Document>),
    Append(Object<NewRecordJson>),
    CommitOffset(Object<CommitOffset>),
}

enum Operation {
    OnKeys(TxnOp),
    OnStream(TxnStep),
}

object! { Put: key key_base64 value value_base64;
    #[serde(default, deserialize_with = "given")]
    lease: Option<LeaseId>,
}

object! { Increment: key key_base64;
    #[serde(deserialize_with = "whole")]
    by: i64,
}

object! { One: key key_base64; }

object! { Many: key key_base64 range_end range_end_base64 prefix prefix_base64; }

object! { Range: key key_base64 range_end range_end_base64 prefix prefix_base64;
    #[serde(default = "limit_default", deserialize_with = "whole")]
    limit: u32,
    #[serde(default)]
    keys_only: bool,
}

fn limit_default() -> u32 {
    RANGE_ITEMS_MAX
}

/// A field that is present. `null` does not count as absent.
pub(crate) fn given<'de, D: Deserializer<'de>, T: Deserialize<'de>>(
    deserializer: D,
) -> Result<Option<T>, D::Error> {
    T::deserialize(deserializer).map(Some)
}

/// A whole number. `7.0` counts too, as in JSON Schema.
pub(crate) fn whole<'de, D: Deserializer<'de>, T: TryFrom<i128>>(deserializer: D) -> Result<T, D::Error> {
    let number = Number::deserialize(deserializer)?;
    integer(&number)
        .ok_or_else(|| D::Error::custom(format!("{number} is not a whole number within the limits")))
}

fn integer<T: TryFrom<i128>>(number: &Number) -> Option<T> {
    // From 2^63 on, a float may be a rounded integer that did not fit 64 bits, so the original number is unknown.
    let is_whole = |float: &f64| float.fract() == 0.0 && float.abs() < 2_f64.powi(63);
    let float = || number.as_f64().filter(is_whole).map(|float| float as i128);
    T::try_from(number.as_i128().or_else(float)?).ok()
}

/// A JSON object. serde would also accept an array of the fields.
#[derive(Debug)]
pub(crate) struct Object<T>(pub(crate) T);

impl<'de, T: Deserialize<'de>> Deserialize<'de> for Object<T> {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        struct Fields<T>(PhantomData<T>);
        impl<'de, T: Deserialize<'de>> Visitor<'de> for Fields<T> {
            type Value = Object<T>;

            fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                f.write_str("an object")
            }

            fn visit_map<A: MapAccess<'de>>(self, fields: A) -> Result<Self::Value, A::Error> {
                T::deserialize(MapAccessDeserializer::new(fields)).map(Object)
            }
        }
        deserializer.deserialize_map(Fields(PhantomData))
    }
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

fn txn(document: Document, path: &str) -> Result<(Txn, StreamPart), HttpProblem> {
    let (mut compares, mut streams) = (Vec::new(), StreamPart::default());
    for (number, Object(mut condition)) in document.compares.into_iter().enumerate() {
        let path = format!("{path}compares[{number}]");
        match condition.committed_offset.take() {
            Some(Object(offset)) => streams.compares.push(offset.compare(condition, &path)?),
            None => compares.push(compare(condition, &path)?),
        }
    }
    let branch = |name: &str, steps: Vec<Step>, on_streams: &mut Steps| {
        let mut on_keys = Vec::new();
        for (number, step) in steps.into_iter().enumerate() {
            match op(step, &format!("{path}{name}[{number}]"))? {
                Operation::OnKeys(op) => on_keys.push(op),
                Operation::OnStream(step) => on_streams.push((number, step)),
            }
        }
        Ok::<_, HttpProblem>(on_keys)
    };
    let then = branch("then", document.then, &mut streams.then)?;
    let otherwise = branch("else", document.otherwise, &mut streams.otherwise)?;
    Ok((Txn { compares, then, otherwise }, streams))
}

fn compare(condition: Condition, path: &str) -> Result<Compare, HttpProblem> {
    let Condition { key, key_base64, range_end, range_end_base64, prefix, prefix_base64, .. } = condition;
    let keys = keys((key, key_base64), (range_end, range_end_base64), (prefix, prefix_base64), path)?;
    let wrong = |wanted: &str| invalid_field(&format!("{path}.value"), wanted);
    let number = match (&condition.value, &condition.value_base64) {
        (Some(NumberOrText::Number(number)), None) => {
            integer(number).ok_or_else(|| wrong("with this target it must be a whole number from 0"))
        }
        _ => Err(wrong("with this target it must be a whole number from 0")),
    };
    let target = match condition.target.ok_or_else(|| invalid_field(path, "missing field `target`"))? {
        Compared::Version => Target::Version(number?),
        Compared::CreateRevision => Target::CreateRevision(number?),
        Compared::ModRevision => Target::ModRevision(number?),
        Compared::Value => match condition.value {
            Some(NumberOrText::Number(_)) => return Err(wrong("with this target it must be text")),
            Some(NumberOrText::Text(text)) => {
                Target::Value(bytes((Some(text), condition.value_base64), path, "value")?)
            }
            None => Target::Value(bytes((None, condition.value_base64), path, "value")?),
        },
    };
    let relation = match condition.result {
        Comparison::Equal => Relation::Equal,
        Comparison::NotEqual => Relation::NotEqual,
        Comparison::Greater => Relation::Greater,
        Comparison::Less => Relation::Less,
    };
    Ok(Compare { keys, target, relation })
}

fn op(step: Step, path: &str) -> Result<Operation, HttpProblem> {
    Ok(Operation::OnKeys(match step {
        Step::Append(Object(record)) => {
            let (stream, record) = record.with_stream(&format!("{path}.append"))?;
            return Ok(Operation::OnStream(TxnStep::Append { stream, record }));
        }
        Step::CommitOffset(Object(commit)) => return Ok(Operation::OnStream(commit.into())),
        Step::Put(Object(Put { key, key_base64, value, value_base64, lease })) => {
            let path = format!("{path}.put");
            let key = bytes((key, key_base64), &path, "key")?;
            let value = PutValue::Given(bytes((value, value_base64), &path, "value")?);
            TxnOp::Put { key, value, lease: PutLease::Given(lease), prev: false }
        }
        Step::Increment(Object(Increment { key, key_base64, by })) => {
            TxnOp::Increment { key: bytes((key, key_base64), &format!("{path}.increment"), "key")?, by }
        }
        Step::Get(Object(One { key, key_base64 })) => {
            TxnOp::Get { key: bytes((key, key_base64), &format!("{path}.get"), "key")? }
        }
        Step::Range(Object(range)) => {
            let path = format!("{path}.range");
            let Range { key, key_base64, range_end, range_end_base64, prefix, prefix_base64, .. } = range;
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
        Step::Delete(Object(Many {
            key,
            key_base64,
            range_end,
            range_end_base64,
            prefix,
            prefix_base64,
        })) => {
            let (end, prefix) = ((range_end, range_end_base64), (prefix, prefix_base64));
            TxnOp::delete(keys((key, key_base64), end, prefix, &format!("{path}.delete"))?)
        }
        Step::Txn(Object(document)) => {
            let (nested, streams) = txn(document, &format!("{path}.txn."))?;
            if streams.command().is_some() {
                return Err(invalid_field(
                    &format!("{path}.txn"),
                    "only the outermost transaction can use streams",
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
