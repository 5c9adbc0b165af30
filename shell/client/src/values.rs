//! Typed values. Operations are applied where the value is stored, so two clients that increment concurrently both
//! count.

use std::collections::{BTreeMap, BTreeSet};

use base64::{Engine, prelude::BASE64_STANDARD};
use bytes::Bytes;
use http::Method;
use serde_json::{Value, json};

use crate::{
    Error, Keyspace, ReadCall, Receipt, WriteCall, answers,
    calls::Parser,
    client::Answer,
    outgoing::{Class, encode},
    provisional::Reservation,
};

/// Result of a read of a typed value, or of an operation on it.
#[derive(Clone, Debug, PartialEq)]
#[non_exhaustive]
pub struct Valued<T> {
    /// The value, or the result of the operation.
    pub value: T,
    /// The value's revision; 0 if the key does not exist, or the value is provisional.
    pub revision: u64,
    /// Guarantees of the response.
    pub receipt: Receipt,
}

/// Content of a field of a map.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Field {
    /// Bytes.
    Text(Bytes),
    /// A number.
    Counter(i128),
    /// Members.
    Set(BTreeSet<Bytes>),
}

/// Key of a typed value, with the methods that all kinds share.
#[derive(Clone, Debug)]
struct ValueKey {
    keyspace: Keyspace,
    key: String,
}

impl ValueKey {
    fn new(keyspace: Keyspace, key: &[u8]) -> ValueKey {
        ValueKey { keyspace, key: encode(key) }
    }

    fn operate<T>(&self, operation: Value, parse: Parser<Valued<T>>) -> WriteCall<Valued<T>> {
        self.keyspace.operate(&self.key, operation, parse)
    }

    fn read<T>(&self, part: &str, parse: Parser<Valued<T>>) -> ReadCall<Valued<T>> {
        let mut outgoing = self.keyspace.outgoing(Class::Read, Method::GET, &format!("values/{}", self.key));
        outgoing.ask("part", part);
        outgoing.absent_is_answer = true;
        ReadCall::new(self.keyspace.client.clone(), outgoing, parse)
    }
}

pub(crate) fn member(bytes: impl AsRef<[u8]>) -> Value {
    json!({ "base64": BASE64_STANDARD.encode(bytes) })
}

fn members<M: AsRef<[u8]>>(all: impl IntoIterator<Item = M>) -> Value {
    all.into_iter().map(member).collect()
}

/// Parses a string, or base64 if the bytes are not UTF-8.
pub(crate) fn parse_member(said: &Value) -> Option<Bytes> {
    match said {
        Value::String(text) => Some(Bytes::from(text.clone())),
        _ => BASE64_STANDARD.decode(said["base64"].as_str()?).ok().map(Bytes::from),
    }
}

/// Parses a number, which is a string beyond 64 bits.
fn parse_number(said: &Value) -> Option<i128> {
    said.as_i64().map(i128::from).or_else(|| said.as_str()?.parse().ok())
}

fn parse_members(said: &Value) -> Option<BTreeSet<Bytes>> {
    said.as_array()?.iter().map(parse_member).collect()
}

/// The result of the single operation, in the field `name`.
fn done<T>(answer: &Answer, name: &str, parse: fn(&Value) -> Option<T>) -> Result<Valued<T>, String> {
    let said: Value = answers::json(answer)?;
    valued(&said, "revision", parse(&said["answers"][0][name]))
}

/// The result of a read; `absent` if the key does not exist.
fn found<T>(answer: &Answer, absent: T, parse: fn(&Value) -> Option<T>) -> Result<Valued<T>, String> {
    if let Answer::Absent(receipt) = answer {
        let receipt = receipt.clone().ok_or("a missing key without a receipt")?;
        return Ok(Valued { value: absent, revision: 0, receipt });
    }
    let said: Value = answers::json(answer)?;
    valued(&said, "mod_revision", parse(&said))
}

fn valued<T>(said: &Value, revision: &str, value: Option<T>) -> Result<Valued<T>, String> {
    let receipt = serde_json::from_value(said["receipt"].clone()).map_err(|error| error.to_string())?;
    let revision = said[revision].as_u64().or(said.get("provisional").map(|_| 0)).ok_or("no revision")?;
    Ok(Valued { value: value.ok_or_else(|| format!("no such answer in {said}"))?, revision, receipt })
}

/// A counter.
#[derive(Clone, Debug)]
pub struct Counter(ValueKey);

impl Counter {
    pub(crate) fn new(keyspace: Keyspace, key: &[u8]) -> Counter {
        Counter(ValueKey::new(keyspace, key))
    }

    /// Adds to the counter, and returns the new number.
    pub fn increment(&self, by: i64) -> WriteCall<Valued<i128>> {
        self.0.operate(json!({"increment": {"by": by}}), |answer| done(answer, "value", parse_number))
    }

    /// The counter's reservation at the node with this address, in a keyspace with `on_partition = degrade`. Nothing
    /// is sent.
    ///
    /// # Errors
    /// If the address is invalid.
    pub fn reservation(&self, endpoint: &str) -> Result<Reservation, Error> {
        Reservation::new(&self.0.keyspace, &self.0.key, endpoint)
    }

    /// Reads the number; 0 if the key does not exist.
    pub fn get(&self) -> ReadCall<Valued<i128>> {
        self.0.read("whole", |answer| found(answer, 0, |said| parse_number(&said["value"])))
    }
}

/// A set.
#[derive(Clone, Debug)]
pub struct Set(ValueKey);

impl Set {
    pub(crate) fn new(keyspace: Keyspace, key: &[u8]) -> Set {
        Set(ValueKey::new(keyspace, key))
    }

    /// Adds members, and returns the number of new ones.
    pub fn add<M: AsRef<[u8]>>(&self, all: impl IntoIterator<Item = M>) -> WriteCall<Valued<u64>> {
        self.0
            .operate(json!({"add": {"members": members(all)}}), |answer| done(answer, "added", Value::as_u64))
    }

    /// Removes members, and returns the number of those that existed.
    pub fn remove<M: AsRef<[u8]>>(&self, all: impl IntoIterator<Item = M>) -> WriteCall<Valued<u64>> {
        let operation = json!({"remove": {"members": members(all)}});
        self.0.operate(operation, |answer| done(answer, "removed", Value::as_u64))
    }

    /// Reads all members.
    pub fn get(&self) -> ReadCall<Valued<BTreeSet<Bytes>>> {
        self.0.read("whole", |answer| found(answer, BTreeSet::new(), |said| parse_members(&said["value"])))
    }
}

/// A map of fields, each with bytes, a counter or a set.
#[derive(Clone, Debug)]
pub struct Map(ValueKey);

impl Map {
    pub(crate) fn new(keyspace: Keyspace, key: &[u8]) -> Map {
        Map(ValueKey::new(keyspace, key))
    }

    /// Sets a field, and returns whether it existed.
    pub fn put(&self, field: impl AsRef<[u8]>, value: impl AsRef<[u8]>) -> WriteCall<Valued<bool>> {
        let operation = json!({"put": {"field": member(field), "value": member(value)}});
        self.0.operate(operation, |answer| done(answer, "existed", Value::as_bool))
    }

    /// Adds to a field that is a counter or does not exist, and returns the new number.
    pub fn increment(&self, field: impl AsRef<[u8]>, by: i64) -> WriteCall<Valued<i128>> {
        let operation = json!({"within": {"field": member(field), "operation": {"increment": {"by": by}}}});
        self.0.operate(operation, |answer| done(answer, "value", parse_number))
    }

    /// Removes a field, and returns the number of removed fields: 0 or 1.
    pub fn remove(&self, field: impl AsRef<[u8]>) -> WriteCall<Valued<u64>> {
        let operation = json!({"remove_field": {"field": member(field)}});
        self.0.operate(operation, |answer| done(answer, "removed", Value::as_u64))
    }

    /// Reads all fields.
    pub fn get(&self) -> ReadCall<Valued<BTreeMap<Bytes, Field>>> {
        self.0.read("whole", |answer| found(answer, BTreeMap::new(), parse_fields))
    }
}

fn parse_fields(said: &Value) -> Option<BTreeMap<Bytes, Field>> {
    let parse = |said: &Value| {
        let value = &said["value"];
        let field = match said["kind"].as_str()? {
            "counter" => Field::Counter(parse_number(value)?),
            "set" => Field::Set(parse_members(value)?),
            _ => Field::Text(parse_member(value)?),
        };
        Some((parse_member(&said["field"])?, field))
    };
    said["value"].as_array()?.iter().map(parse).collect()
}

/// A sorted set: members ordered by their scores.
#[derive(Clone, Debug)]
pub struct SortedSet(ValueKey);

impl SortedSet {
    pub(crate) fn new(keyspace: Keyspace, key: &[u8]) -> SortedSet {
        SortedSet(ValueKey::new(keyspace, key))
    }

    /// Sets a member's score, and returns it.
    pub fn score(&self, name: impl AsRef<[u8]>, score: f64) -> WriteCall<Valued<f64>> {
        let operation = json!({"score": {"member": member(name), "score": score}});
        self.0.operate(operation, |answer| done(answer, "score", Value::as_f64))
    }

    /// Adds to a member's score, and returns the new one.
    pub fn increment(&self, name: impl AsRef<[u8]>, by: f64) -> WriteCall<Valued<f64>> {
        let operation = json!({"increment_score": {"member": member(name), "by": by}});
        self.0.operate(operation, |answer| done(answer, "score", Value::as_f64))
    }

    /// Removes members, and returns the number of those that existed.
    pub fn remove<M: AsRef<[u8]>>(&self, all: impl IntoIterator<Item = M>) -> WriteCall<Valued<u64>> {
        let operation = json!({"remove": {"members": members(all)}});
        self.0.operate(operation, |answer| done(answer, "removed", Value::as_u64))
    }

    /// Reads all members with their scores, in ascending order.
    pub fn get(&self) -> ReadCall<Valued<Vec<(Bytes, f64)>>> {
        self.0.read("whole", |answer| found(answer, Vec::new(), parse_scores))
    }
}

fn parse_scores(said: &Value) -> Option<Vec<(Bytes, f64)>> {
    let parse = |said: &Value| Some((parse_member(&said["member"])?, said["score"].as_f64()?));
    said["value"].as_array()?.iter().map(parse).collect()
}
