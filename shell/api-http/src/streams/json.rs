//! Records and receipts as JSON.

use axum::{http::StatusCode, response::Response};
use base64::{Engine, engine::general_purpose::STANDARD};
use bytes::Bytes;
use gateway::streams::age_ms;
use serde::{Deserialize, Serialize};
use stream::{
    NewRecord,
    batch::{HEADERS_MAX, Record},
    consume::Page,
};
use types::Receipt;

use crate::{
    HttpProblem, receipt,
    txn::{self, Object, given, invalid_field, whole},
};

/// A whole number, as [`whole`] reads it.
#[derive(Clone, Copy, Deserialize)]
#[serde(transparent, bound = "T: TryFrom<i128>")]
pub(crate) struct Whole<T>(#[serde(deserialize_with = "whole")] T);

impl<T> Whole<T> {
    pub(crate) fn get(self) -> T {
        self.0
    }
}

/// A record to append.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct NewRecordJson {
    /// Only in a transaction.
    #[serde(default, deserialize_with = "given")]
    stream: Option<String>,
    key: Option<String>,
    key_base64: Option<String>,
    #[serde(default, deserialize_with = "given")]
    value: Option<Option<String>>,
    #[serde(default, deserialize_with = "given")]
    value_base64: Option<Option<String>>,
    #[serde(default)]
    headers: Vec<Object<NewHeader>>,
    partition: Option<Whole<u32>>,
    timestamp_ms: Option<Whole<u64>>,
    deliver_at_ms: Option<Whole<u64>>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct NewHeader {
    name: Option<String>,
    name_base64: Option<String>,
    value: Option<String>,
    value_base64: Option<String>,
}

impl NewRecordJson {
    pub(super) fn record(self, path: &str) -> Result<NewRecord, HttpProblem> {
        let invalid = |field: &str, reason: &str| Err(invalid_field(&format!("{path}.{field}"), reason));
        if self.stream.is_some() {
            return invalid("stream", "the path names the stream; a transaction can append to several");
        }
        // A forgotten value must not delete its key.
        if self.value.is_none() && self.value_base64.is_none() {
            return invalid("value", "it is missing; null is a tombstone");
        }
        if self.headers.len() > HEADERS_MAX {
            return invalid("headers", &format!("there are more than {HEADERS_MAX}"));
        }
        let headers = self.headers.into_iter().enumerate().map(|(number, Object(header))| {
            let path = format!("{path}.headers[{number}]");
            let name = String::from_utf8(txn::bytes((header.name, header.name_base64), &path, "name")?)
                .map_err(|_| invalid_field(&path, "its name is not UTF-8, which Kafka's clients need"))?;
            Ok((name.into(), nullable((header.value, header.value_base64), &path, "value")?))
        });
        Ok(NewRecord {
            partition: self.partition.map(Whole::get),
            key: nullable((self.key, self.key_base64), path, "key")?,
            value: nullable((self.value.flatten(), self.value_base64.flatten()), path, "value")?,
            headers: headers.collect::<Result<_, HttpProblem>>()?,
            timestamp_ms: self.timestamp_ms.map(Whole::get),
            deliver_at_ms: self.deliver_at_ms.map(Whole::get),
        })
    }
}

/// The record at `path` of a transaction.
pub(crate) fn new_record(
    record: quorate_api::streams::NewRecord,
    path: &str,
) -> Result<NewRecord, HttpProblem> {
    let record = serde_json::from_value::<NewRecordJson>(serde_json::json!(record));
    record.map_err(|error| invalid_field(path, error))?.record(path)
}

fn nullable(
    given: (Option<String>, Option<String>),
    path: &str,
    name: &str,
) -> Result<Option<Bytes>, HttpProblem> {
    match given {
        (None, None) => Ok(None),
        given => Ok(Some(txn::bytes(given, path, name)?.into())),
    }
}

/// A record that was read.
#[derive(Serialize)]
pub(super) struct RecordJson {
    partition: u32,
    offset: u64,
    timestamp_ms: i64,
    key_base64: Option<String>,
    value_base64: Option<String>,
    headers: Vec<HeaderJson>,
}

#[derive(Serialize)]
struct HeaderJson {
    name_base64: String,
    value_base64: Option<String>,
}

impl RecordJson {
    pub(super) fn new(partition: u32, record: Record) -> RecordJson {
        let base64 = |bytes: Bytes| STANDARD.encode(bytes);
        let headers = record.headers.into_iter();
        RecordJson {
            partition,
            offset: record.offset,
            timestamp_ms: record.timestamp_ms,
            key_base64: record.key.map(base64),
            value_base64: record.value.map(base64),
            headers: headers
                .map(|(name, value)| HeaderJson {
                    name_base64: base64(name),
                    value_base64: value.map(base64),
                })
                .collect(),
        }
    }

    pub(super) fn all(partition: u32, page: Page) -> Vec<RecordJson> {
        page.records.into_iter().map(|record| RecordJson::new(partition, record)).collect()
    }
}

/// The field `stream` of a receipt.
#[derive(Default, Serialize)]
pub(super) struct Position {
    name: String,
    partition: Option<u32>,
    offset: Option<u64>,
    next: Option<u64>,
    high_watermark: Option<u64>,
    lag_ms: Option<u64>,
}

impl Position {
    pub(super) fn unknown(name: String) -> Position {
        Position { name, ..Position::default() }
    }

    /// Returns the position of an append. It is known only if all records went to one partition.
    pub(super) fn of_append(name: String, appended: &[stream::Appended]) -> Position {
        let first = appended.first().map(|first| first.partition);
        if appended.iter().any(|record| Some(record.partition) != first) {
            return Position::unknown(name);
        }
        let offsets = || appended.iter().filter_map(|record| record.offset);
        let next = offsets().max().map(|last| last + 1);
        Position { name, partition: first, offset: offsets().min(), next, high_watermark: next, lag_ms: None }
    }

    pub(super) fn of_page(name: String, partition: u32, page: &Page) -> Position {
        Position {
            name,
            partition: Some(partition),
            offset: page.records.first().map(|first| first.offset),
            next: Some(page.next),
            high_watermark: Some(page.bounds.end),
            lag_ms: Some(age_ms(page.appended_ms)),
        }
    }
}

#[derive(Serialize)]
struct Body<'a, T> {
    #[serde(flatten)]
    fields: T,
    receipt: StreamReceipt<'a>,
}

#[derive(Serialize)]
struct StreamReceipt<'a> {
    #[serde(flatten)]
    receipt: &'a Receipt,
    #[serde(skip_serializing_if = "Option::is_none")]
    stream: Option<Position>,
}

/// A response with the fields of an object and the receipt.
pub(super) fn respond(fields: impl Serialize, receipt: &Receipt, stream: Option<Position>) -> Response {
    receipt::json(StatusCode::OK, Body { fields, receipt: StreamReceipt { receipt, stream } }, receipt)
}
