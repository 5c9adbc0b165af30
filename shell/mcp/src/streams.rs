//! The work of the tools about streams. No tool moves a consumer group's offsets.

use std::{cmp::Reverse, time::Duration};

use cli_support::output::full_receipt;
use quorate::{
    Error, Keyspace,
    streams::{Listing, NewRecord, Record, Start},
};
use serde_json::{Value, json};

use super::{
    arguments::{Append, Lag, ListStreams, Position, ReadStream},
    tools::{PAGE_MAX, WAIT_MS_MAX, text_or_base64, without_nulls},
};

pub async fn list(keyspace: Keyspace, arguments: &ListStreams) -> Result<Value, Error> {
    let (streams, next) =
        shortened(keyspace.streams(arguments.cursor.as_deref()).await?, |stream| &stream.name);
    let streams = streams.iter().map(|stream| {
        let field = |name| stream.contract.get(name);
        json!({"name": stream.name, "partitions": field("partitions"), "delivery": field("delivery")})
    });
    Ok(json!({"streams": streams.collect::<Value>(), "next": next}))
}

pub async fn read(keyspace: Keyspace, arguments: &ReadStream) -> Result<Value, Error> {
    let from = match &arguments.from {
        None => Start::Earliest,
        Some(Position::Offset(offset)) => Start::Offset(*offset),
        Some(Position::Named(text)) => text.parse()?,
    };
    let fetch = keyspace
        .stream(&arguments.stream)
        .fetch(arguments.partition, from)
        .max(arguments.limit.clamp(1, PAGE_MAX));
    let page = fetch.wait(Duration::from_millis(arguments.wait_ms.min(WAIT_MS_MAX))).await?;
    Ok(json!({
        "partition": arguments.partition,
        "records": page.records.iter().map(shown).collect::<Value>(),
        "next": page.next,
        "high_watermark": page.high_watermark,
        "guarantee": page.receipt.delivered,
    }))
}

pub async fn append(keyspace: Keyspace, arguments: &Append, idempotency_key: &str) -> Result<Value, Error> {
    let records = arguments.records.iter().map(|record| match &record.key {
        Some(key) => NewRecord::new(&record.value).key(key),
        None => NewRecord::new(&record.value),
    });
    let appended =
        keyspace.stream(&arguments.stream).append_all(records).idempotency_key(idempotency_key).await?;
    Ok(json!({
        "records": appended.records,
        "idempotency_key": idempotency_key,
        "done_before": appended.receipt.deduplicated,
        "receipt": full_receipt(&appended.receipt),
    }))
}

pub async fn lag(keyspace: Keyspace, arguments: &Lag) -> Result<Value, Error> {
    let Some(group) = &arguments.group else {
        let (groups, next) =
            shortened(keyspace.groups(arguments.cursor.as_deref()).await?, |group| &group.name);
        return Ok(json!({"groups": groups, "next": next}));
    };
    let mut state = keyspace.group(group).describe().partial().await?;
    state.partitions.sort_by_key(|progress| Reverse(progress.lag));
    let partitions = state.partitions.iter().take(PAGE_MAX as usize);
    let mut shown = json!({
        "lag": state.lag(),
        "lag_ms": state.lag_ms(),
        "partitions": partitions.map(|progress| without_nulls(json!(progress))).collect::<Value>(),
        "partitions_total": state.partitions.len(),
    });
    if !state.unavailable.is_empty() {
        shown["unavailable_total"] = json!(state.unavailable.len());
        state.unavailable.truncate(PAGE_MAX as usize);
        shown["unavailable"] = json!(state.unavailable);
    }
    Ok(shown)
}

/// The items that fit into a tool's page, and the cursor for the other items.
fn shortened<T>(mut listing: Listing<T>, name: fn(&T) -> &String) -> (Vec<T>, Option<String>) {
    if listing.items.len() > PAGE_MAX as usize {
        listing.items.truncate(PAGE_MAX as usize);
        listing.next = listing.items.last().map(name).cloned();
    }
    (listing.items, listing.next)
}

fn shown(record: &Record) -> Value {
    let headers = record.headers.iter().map(|header| {
        json!({"name": text_or_base64(&header.name), "value": header.value.as_deref().map(text_or_base64)})
    });
    without_nulls(json!({
        "offset": record.offset,
        "timestamp_ms": record.timestamp_ms,
        "key": record.key.as_deref().map(text_or_base64),
        "value": record.value.as_deref().map(text_or_base64),
        "tombstone": record.value.is_none().then_some(true),
        "headers": (!record.headers.is_empty()).then(|| headers.collect::<Value>()),
    }))
}
