//! Records and their positions in bodies.

use axum::{http::StatusCode, response::Response};
use bytes::Bytes;
use gateway::streams::age_ms;
use quorate_api::{
    receipt::{self as receipts, StreamReceipt},
    streams::{self as api, Confirmed},
};
use serde::Serialize;
use stream::{
    DelayResult, Due, NewRecord, RecordPosition,
    batch::{HEADERS_MAX, Record},
    consume::Page,
};
use types::Receipt;

use crate::{
    HttpProblem, receipt,
    txn::{self, invalid_field},
};

/// The record at `path` of a request's body.
pub(crate) fn new_record(record: api::NewRecord, path: &str) -> Result<NewRecord, HttpProblem> {
    let api::NewRecord {
        stream,
        key,
        key_base64,
        value,
        value_base64,
        headers,
        partition,
        timestamp_ms,
        deliver_at_ms,
        delay_ms,
        delay_max_ms,
    } = record;
    let invalid = |field: &str, reason: &str| Err(invalid_field(&format!("{path}.{field}"), reason));
    if stream.is_some() {
        return invalid("stream", "the path names the stream; a transaction can append to several");
    }
    if delay_max_ms.is_some() {
        return invalid("delay_max_ms", "only a put under a name has it, with if_waiting = replace");
    }
    // A forgotten value must not delete its key.
    if value.is_none() && value_base64.is_none() {
        return invalid("value", "it is missing; null is a tombstone");
    }
    if headers.len() > HEADERS_MAX {
        return invalid("headers", &format!("there are more than {HEADERS_MAX}"));
    }
    let headers = headers.into_iter().enumerate().map(|(number, header)| {
        let path = format!("{path}.headers[{number}]");
        let name = String::from_utf8(txn::bytes((header.name, header.name_base64), &path, "name")?)
            .map_err(|_| invalid_field(&path, "its name is not UTF-8, which Kafka's clients need"))?;
        Ok((name.into(), nullable((header.value, header.value_base64), &path, "value")?))
    });
    Ok(NewRecord {
        partition,
        key: nullable((key, key_base64), path, "key")?,
        value: nullable((value.flatten(), value_base64.flatten()), path, "value")?,
        headers: headers.collect::<Result<_, HttpProblem>>()?,
        timestamp_ms,
        due: Due::of(deliver_at_ms, delay_ms),
    })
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

/// The records of a partition's page. Their bytes are not copied.
pub(super) fn records(partition: u32, page: Page) -> impl Iterator<Item = api::Record> {
    page.records.into_iter().map(move |Record { offset, timestamp_ms, key, value, headers }| {
        let headers = headers.into_iter().map(|(name, value)| api::Header { name, value }).collect();
        api::Record { partition, offset, timestamp_ms, key, value, headers }
    })
}

/// The position of an appended or delayed record.
pub(crate) fn position_of(RecordPosition { partition, offset, delay }: RecordPosition) -> api::Position {
    let delayed_id = match delay {
        Some(DelayResult::Assigned(number)) => Some(api::DelayedId::new(partition, number)),
        _ => None,
    };
    api::Position { partition, offset, delayed_id }
}

pub(super) fn unknown_position(name: String) -> StreamReceipt {
    StreamReceipt { name, ..StreamReceipt::default() }
}

/// The position of an append. It is known only if all records went to one partition.
pub(super) fn append_position(name: String, appended: &[RecordPosition]) -> StreamReceipt {
    let first = appended.first().map(|first| first.partition);
    if appended.iter().any(|record| Some(record.partition) != first) {
        return unknown_position(name);
    }
    let offsets = || appended.iter().filter_map(|record| record.offset);
    let next = offsets().max().map(|last| last + 1);
    StreamReceipt {
        name,
        partition: first,
        offset: offsets().min(),
        next,
        high_watermark: next,
        lag_ms: None,
    }
}

pub(super) fn page_position(name: String, partition: u32, page: &Page) -> StreamReceipt {
    StreamReceipt {
        name,
        partition: Some(partition),
        offset: page.records.first().map(|first| first.offset),
        next: Some(page.next),
        high_watermark: Some(page.bounds.end),
        lag_ms: Some(age_ms(page.appended_ms)),
    }
}

/// A response whose body has the receipt with the position of its records.
pub(super) fn respond_at<T: Serialize>(
    position: StreamReceipt,
    receipt: &Receipt,
    body: impl FnOnce(receipts::Receipt) -> T,
) -> Response {
    let in_body = receipts::Receipt { stream: Some(Box::new(position)), ..receipt::in_body(receipt) };
    receipt::json(StatusCode::OK, body(in_body), receipt)
}

/// The response to a change without a result.
pub(super) fn confirmed(receipt: &Receipt) -> Response {
    receipt::ok(receipt, |receipt| Confirmed { receipt })
}
