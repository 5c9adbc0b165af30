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
    pages::{PAGE_MAX, Page, text_or_base64, without_nulls},
    tools::WAIT_MS_MAX,
};

pub async fn list(keyspace: Keyspace, arguments: &ListStreams) -> Result<Page, Error> {
    Ok(page_of("streams", keyspace.streams(arguments.cursor.as_deref()).await?, |stream| {
        let field = |name| stream.contract.get(name);
        json!({"name": stream.name, "partitions": field("partitions"), "delivery": field("delivery")})
    }))
}

pub async fn read(keyspace: Keyspace, arguments: &ReadStream) -> Result<Page, Error> {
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
    let (partition, records) = (arguments.partition, Vec::from_iter(page.records.iter().map(shown)));
    Ok(Page::new(records.len(), move |count| {
        json!({
            "partition": partition,
            "records": records[..count],
            "next": page.records.get(count).map_or(page.next, |record| record.offset),
            "high_watermark": page.high_watermark,
            "guarantee": page.receipt.delivered,
        })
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
        "done_before": appended.receipt.deduplicated && arguments.idempotency_key.is_some(),
        "receipt": full_receipt(&appended.receipt),
    }))
}

pub async fn lag(keyspace: Keyspace, arguments: &Lag) -> Result<Page, Error> {
    let Some(group) = &arguments.group else {
        return Ok(page_of("groups", keyspace.groups(arguments.cursor.as_deref()).await?, |group| {
            json!(group)
        }));
    };
    let mut state = keyspace.group(group).describe().partial().await?;
    state.partitions.sort_by_key(|progress| Reverse(progress.lag));
    let items = state.partitions.len().max(state.unavailable.len()).min(PAGE_MAX as usize);
    Ok(Page::new(items, move |count| {
        let partitions = state.partitions.iter().take(count);
        let mut shown = json!({
            "lag": state.lag(),
            "lag_ms": state.lag_ms(),
            "partitions": partitions.map(|progress| without_nulls(json!(progress))).collect::<Value>(),
            "partitions_total": state.partitions.len(),
        });
        if !state.unavailable.is_empty() {
            shown["unavailable_total"] = json!(state.unavailable.len());
            shown["unavailable"] = json!(Vec::from_iter(state.unavailable.iter().take(count)));
        }
        shown
    }))
}

/// A listing under the name `field`. The cursor of a shortened page is the `name` of its last item.
fn page_of<T>(field: &'static str, listing: Listing<T>, show: fn(&T) -> Value) -> Page {
    let (items, next) = (Vec::from_iter(listing.items.iter().map(show)), json!(listing.next));
    Page::new(items.len().min(PAGE_MAX as usize), move |count| {
        let last = items[..count].last().filter(|_| count < items.len());
        json!({field: items[..count], "next": last.map_or(&next, |last| &last["name"])})
    })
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
