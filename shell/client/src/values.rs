//! Typed values. Operations are applied where the value is stored, so two clients that increment concurrently both
//! count.

use std::collections::{BTreeMap, BTreeSet};

use base64::{Engine, prelude::BASE64_STANDARD};
use bytes::Bytes;
use http::StatusCode;
use serde::de::DeserializeOwned;
use serde_json::{Value, json};

use crate::{
    Error, Keyspace, ReadCall, Receipt, WriteCall, answers,
    api::{
        binary::Text,
        keys::AcceptedAnswer,
        values::{
            CounterSum, FieldAssignment, FieldChange, FieldOperation, FieldRemoval, Increment, MapField,
            MemberScore, Members, OperatedAnswer, Operation, OperationResult, Operations, ScoreIncrement,
            ScoredMember, ValueAnswer,
        },
    },
    calls::Parser,
    client::Answer,
    outgoing::encode,
    provisional::Reservation,
};

impl Keyspace {
    /// Applies several operations of any kind to a typed value, in one change.
    pub fn operate(&self, key: impl AsRef<[u8]>, operations: Vec<Operation>) -> WriteCall<Operated> {
        self.post(&path(key.as_ref()), &body(operations), Operated::parse)
    }

    /// Reads a typed value of any kind. The [parameter](ReadCall::parameter) `part` selects a part of it. The call
    /// fails with [`Code::KeyNotFound`](crate::Code::KeyNotFound) if the key does not exist.
    pub fn value(&self, key: impl AsRef<[u8]>) -> ReadCall<ValueAnswer> {
        self.query(&path(key.as_ref()), None)
    }
}

fn path(key: &[u8]) -> String {
    format!("values/{}", encode(key))
}

/// The body of a request, with all bytes in base64. The server's limit on a body allows for that, but not for the
/// escapes of a JSON string, which take up to six bytes for each byte.
fn body(operations: Vec<Operation>) -> Value {
    fn encode_texts(json: &mut Value, is_text: bool) {
        match json {
            Value::String(text) if is_text => *json = json!({"base64": BASE64_STANDARD.encode(text)}),
            Value::Array(items) => items.iter_mut().for_each(|item| encode_texts(item, is_text)),
            Value::Object(fields) => fields.iter_mut().for_each(|(name, field)| {
                encode_texts(field, matches!(name.as_str(), "value" | "field" | "member" | "members"));
            }),
            _ => {}
        }
    }
    let mut json = json!(Operations { operations });
    encode_texts(&mut json, false);
    json
}

/// Result of [`Keyspace::operate`].
#[derive(Clone, Debug, PartialEq)]
#[non_exhaustive]
pub struct Operated {
    /// Revision of the change; `None` if the change is not committed yet.
    pub revision: Option<u64>,
    /// A result for each operation, in order. A change that is not committed may have no results.
    pub results: Vec<OperationResult>,
    /// Guarantees of the response.
    pub receipt: Receipt,
}

impl Operated {
    fn parse(answer: &Answer) -> Result<Operated, String> {
        if matches!(answer, Answer::Reply(reply) if reply.status == StatusCode::ACCEPTED) {
            let AcceptedAnswer { answers, receipt, .. } = answers::json(answer)?;
            return Ok(Operated { revision: None, results: answers.unwrap_or_default(), receipt });
        }
        let OperatedAnswer { revision, answers, receipt, .. } = answers::json(answer)?;
        Ok(Operated { revision: Some(revision), results: answers, receipt })
    }
}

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
    key: Vec<u8>,
}

impl ValueKey {
    fn new(keyspace: Keyspace, key: &[u8]) -> ValueKey {
        ValueKey { keyspace, key: key.to_vec() }
    }

    fn operate<T>(&self, operation: Operation, parse: Parser<Valued<T>>) -> WriteCall<Valued<T>> {
        self.keyspace.post(&path(&self.key), &body(vec![operation]), parse)
    }

    fn read<T>(&self, parse: Parser<Valued<T>>) -> ReadCall<Valued<T>> {
        let mut outgoing = self.keyspace.value(&self.key).parameter("part", "whole").outgoing;
        outgoing.absent_is_answer = true;
        ReadCall::new(self.keyspace.client.clone(), outgoing, parse)
    }

    fn remove<M: AsRef<[u8]>>(&self, all: impl IntoIterator<Item = M>) -> WriteCall<Valued<u64>> {
        self.operate(Operation::Remove(members(all)), removed)
    }
}

fn text(bytes: impl AsRef<[u8]>) -> Text {
    Text::from(bytes.as_ref())
}

fn members<M: AsRef<[u8]>>(all: impl IntoIterator<Item = M>) -> Members {
    Members { members: all.into_iter().map(text).collect() }
}

/// Parses content whose form depends on the kind of its value.
fn content<T: DeserializeOwned>(value: &Value) -> Option<T> {
    T::deserialize(value).ok()
}

fn parse_sum(value: &Value) -> Option<i128> {
    match content(value)? {
        CounterSum::Number(number) => Some(number.into()),
        CounterSum::Digits(digits) => digits.parse().ok(),
    }
}

fn parse_members(value: &Value) -> Option<BTreeSet<Bytes>> {
    Some(content::<Vec<Text>>(value)?.into_iter().map(|Text(member)| member.into()).collect())
}

/// The selected field of the single operation's result.
fn done<T>(answer: &Answer, select: fn(&OperationResult) -> Option<T>) -> Result<Valued<T>, String> {
    let Operated { revision, results, receipt } = Operated::parse(answer)?;
    let value = results.first().and_then(select).ok_or_else(|| format!("no such result in {results:?}"))?;
    Ok(Valued { value, revision: revision.unwrap_or(0), receipt })
}

fn incremented(answer: &Answer) -> Result<Valued<i128>, String> {
    done(answer, |result| result.value.map(i128::from))
}

fn removed(answer: &Answer) -> Result<Valued<u64>, String> {
    done(answer, |result| result.removed.map(u64::from))
}

fn scored(answer: &Answer) -> Result<Valued<f64>, String> {
    done(answer, |result| result.score)
}

/// The result of a read; `absent` if the key does not exist.
fn found<T>(answer: &Answer, absent: T, parse: fn(&Value) -> Option<T>) -> Result<Valued<T>, String> {
    if let Answer::Absent(receipt) = answer {
        let receipt = *receipt.clone().ok_or("a missing key without a receipt")?;
        return Ok(Valued { value: absent, revision: 0, receipt });
    }
    let ValueAnswer { part, mod_revision, receipt, .. } = answers::json(answer)?;
    let value = part.value.as_ref().and_then(parse);
    let value = value.ok_or_else(|| format!("the value is a {}", part.kind.unwrap_or_default()))?;
    Ok(Valued { value, revision: mod_revision, receipt })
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
        self.0.operate(Operation::Increment(Increment { by }), incremented)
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
        self.0.read(|answer| found(answer, 0, parse_sum))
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
        self.0.operate(Operation::Add(members(all)), |answer| {
            done(answer, |result| result.added.map(u64::from))
        })
    }

    /// Removes members, and returns the number of those that existed.
    pub fn remove<M: AsRef<[u8]>>(&self, all: impl IntoIterator<Item = M>) -> WriteCall<Valued<u64>> {
        self.0.remove(all)
    }

    /// Reads all members.
    pub fn get(&self) -> ReadCall<Valued<BTreeSet<Bytes>>> {
        self.0.read(|answer| found(answer, BTreeSet::new(), parse_members))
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
        let operation = Operation::Put(FieldAssignment { field: text(field), value: text(value) });
        self.0.operate(operation, |answer| done(answer, |result| result.existed))
    }

    /// Adds to a field that is a counter or does not exist, and returns the new number.
    pub fn increment(&self, field: impl AsRef<[u8]>, by: i64) -> WriteCall<Valued<i128>> {
        let operation = FieldOperation::Increment(Increment { by });
        self.0.operate(Operation::Within(FieldChange { field: text(field), operation }), incremented)
    }

    /// Removes a field, and returns the number of removed fields: 0 or 1.
    pub fn remove(&self, field: impl AsRef<[u8]>) -> WriteCall<Valued<u64>> {
        self.0.operate(Operation::RemoveField(FieldRemoval { field: text(field) }), removed)
    }

    /// Reads all fields.
    pub fn get(&self) -> ReadCall<Valued<BTreeMap<Bytes, Field>>> {
        self.0.read(|answer| found(answer, BTreeMap::new(), parse_fields))
    }
}

fn parse_fields(value: &Value) -> Option<BTreeMap<Bytes, Field>> {
    let parse = |MapField { field: Text(name), kind, value }| {
        let field = match kind.as_str() {
            "counter" => Field::Counter(parse_sum(&value)?),
            "set" => Field::Set(parse_members(&value)?),
            _ => Field::Text(content::<Text>(&value)?.0.into()),
        };
        Some((name.into(), field))
    };
    content::<Vec<MapField>>(value)?.into_iter().map(parse).collect()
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
        self.0.operate(Operation::Score(MemberScore { member: text(name), score }), scored)
    }

    /// Adds to a member's score, and returns the new one.
    pub fn increment(&self, name: impl AsRef<[u8]>, by: f64) -> WriteCall<Valued<f64>> {
        self.0.operate(Operation::IncrementScore(ScoreIncrement { member: text(name), by }), scored)
    }

    /// Removes members, and returns the number of those that existed.
    pub fn remove<M: AsRef<[u8]>>(&self, all: impl IntoIterator<Item = M>) -> WriteCall<Valued<u64>> {
        self.0.remove(all)
    }

    /// Reads all members with their scores, in ascending order.
    pub fn get(&self) -> ReadCall<Valued<Vec<(Bytes, f64)>>> {
        self.0.read(|answer| found(answer, Vec::new(), parse_scores))
    }
}

fn parse_scores(value: &Value) -> Option<Vec<(Bytes, f64)>> {
    let scores = content::<Vec<ScoredMember>>(value)?.into_iter();
    Some(scores.map(|ScoredMember { member: Text(member), score }| (member.into(), score)).collect())
}
