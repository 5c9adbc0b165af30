//! Appends one record, or several atomically.

use std::mem;

use axum::{
    body::Body,
    http::{HeaderMap, HeaderName},
    response::Response,
};
use bytes::Bytes;
use gateway::unexpected;
use serde::Deserialize;
use serde_json::json;
use stream::{
    Appended, Change, Changed, NewRecord,
    limits::{APPEND_RECORDS_MAX, BATCH_BYTES_MAX},
};
use types::Receipt;

use super::{
    call::{Call, WithQuery},
    json::{NewRecordJson, Position, respond},
};
use crate::{
    HttpProblem, path,
    txn::{self, Object},
};

const RECORD_KEY: HeaderName = HeaderName::from_static("quorate-record-key");
/// Largest document, in bytes: the largest batch in base64, with space for the JSON around it.
const DOCUMENT_BYTES_MAX: usize = BATCH_BYTES_MAX * 3 / 2;

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Document {
    records: Vec<Object<NewRecordJson>>,
}

/// `POST streams/{stream}/records`.
pub(super) async fn one(WithQuery(call, mut query): WithQuery, body: Body) -> Result<Response, HttpProblem> {
    let (partition, deliver_at_ms) = (query.partition()?, query.known("deliver_at_ms")?);
    query.end("partition, deliver_at_ms, ack")?;
    let key = key(call.headers())?;
    let mut body = call.body(body, BATCH_BYTES_MAX).await?;
    let (bytes, value) = (body.bytes.len(), Some(mem::take(&mut body.bytes).into()));
    let record = NewRecord { partition, key, value, deliver_at_ms, ..NewRecord::default() };
    let (appended, receipt) = append(&call, vec![record], bytes).await?;
    Ok(respond(
        appended.first().ok_or_else(unexpected)?,
        &receipt,
        Some(Position::of_append(call.name(), &appended)),
    ))
}

/// `POST streams/{stream}/records/batch`.
pub(super) async fn many(call: Call, body: Body) -> Result<Response, HttpProblem> {
    let body = call.body(body, DOCUMENT_BYTES_MAX).await?;
    let Document { records } = txn::parse_object(&body.bytes)?;
    if !(1..=APPEND_RECORDS_MAX).contains(&records.len()) {
        return Err(txn::invalid_field("records", format!("there must be 1 to {APPEND_RECORDS_MAX}")));
    }
    let records = records.into_iter().enumerate();
    let records = records.map(|(number, Object(record))| record.record(&format!("records[{number}]")));
    let (appended, receipt) = append(&call, records.collect::<Result<_, _>>()?, body.bytes.len()).await?;
    Ok(respond(json!({"records": appended}), &receipt, Some(Position::of_append(call.name(), &appended))))
}

async fn append(
    call: &Call,
    records: Vec<NewRecord>,
    bytes: usize,
) -> Result<(Vec<Appended>, Receipt), HttpProblem> {
    match call.change(Change::Append { stream: call.name(), records }, bytes).await? {
        (Changed::Appended(appended), receipt) => Ok((appended, receipt)),
        _ => Err(unexpected().into()),
    }
}

fn key(headers: &HeaderMap) -> Result<Option<Bytes>, HttpProblem> {
    let mut values = headers.get_all(RECORD_KEY).iter();
    match (values.next().map(|value| value.to_str()), values.next()) {
        (None, _) => Ok(None),
        (Some(Ok(text)), None) => Ok(Some(path::decode(text)?.into())),
        _ => Err(HttpProblem::invalid(
            format!("the header {RECORD_KEY} must be sent once, in ASCII"),
            "percent-encode the key's bytes",
        )),
    }
}
