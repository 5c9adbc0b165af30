//! The keys of a queue's jobs: their list, and the cancellation of one key's jobs.

use axum::{body::Body, http::Method, response::Response};
use base64::{Engine, engine::general_purpose::STANDARD};
use gateway::streams::{NodeStreams, age_ms, cancel_key};
use quorate_api::binary::BASE64_PATTERN;
use quorate_api::streams::{
    self as api, CancelKeyRequest, JOB_KEYS_MAX, JobKeyPage, JobKeyState, KeyCancelled, WAIT_REASONS,
};
use serde_json::json;
use stream::{
    JobKey, JobState, KeyCursor, KeyState, WaitReason,
    consume::jobs::{self, CancelCursor, CancelledJobs, ListedKey},
    limits::STREAM_PARTITIONS_MAX,
};
use types::Problem;

use super::{
    STREAM,
    flow::{AFTER, shown_limits},
    stream_in,
};
use crate::{
    HttpProblem, list,
    params::{self, Query},
    receipt,
    route::{
        Content, Parameter, Route, WRITE_ERRORS,
        parameters::{ACK, DEADLINE, FENCE, KEYSPACE, SESSION, text},
    },
    streams::{
        CHANGE_ERRORS, GROUP,
        call::{Call, WithQuery, of_problem},
        reading,
    },
    txn::invalid_field,
};

/// Keys of a page without a `limit`.
const PAGE_KEYS_DEFAULT: u32 = 20;

const REASON: Parameter = Parameter::query(
    "reason",
    || json!({"type": "string", "enum": WAIT_REASONS}),
    "List only the keys that wait for this reason.",
);
pub(super) const KEY: Parameter = Parameter::query("key", text, "List only this key.");
pub(super) const KEY_BASE64: Parameter = Parameter::query(
    "key_base64",
    || json!({"type": "string", "pattern": BASE64_PATTERN}),
    "Like `key`, with the key's bytes in base64.",
);
const LIMIT: Parameter = Parameter::query(
    "limit",
    || json!({"type": "integer", "minimum": 1, "maximum": JOB_KEYS_MAX, "default": PAGE_KEYS_DEFAULT}),
    "Maximum number of keys.",
);

pub(super) fn routes() -> Vec<Route> {
    let path = "/v1/keyspaces/{keyspace}/groups/{group}/keys";
    let summary = "List the keys of a shared group's jobs in a stream, with the reasons why they wait";
    let keys = Route::new(Method::GET, path, keys, "listJobKeys", summary);
    let path = "/v1/keyspaces/{keyspace}/groups/{group}/keys/cancel";
    let summary = "Finish the jobs of a key that do not run, for about a second";
    let cancel = Route::new(Method::POST, path, cancel, "cancelJobKey", summary);
    vec![
        reading(keys, &[KEYSPACE, GROUP, STREAM, REASON, KEY, KEY_BASE64, AFTER, LIMIT])
            .response(
                200,
                Content::json::<JobKeyPage>("A page of the list. It may be empty although more follow."),
            )
            .errors(&[409]),
        // The request has several log entries, so no idempotency key could cover it.
        cancel
            .parameters(&[KEYSPACE, GROUP, ACK, SESSION, FENCE, DEADLINE])
            .body(Content::json::<CancelKeyRequest>(""))
            .response(200, Content::json::<KeyCancelled>("The number of cancelled jobs."))
            .errors(WRITE_ERRORS)
            .errors(CHANGE_ERRORS),
    ]
}

/// `GET groups/{group}/keys`.
async fn keys(WithQuery(call, mut query): WithQuery) -> Result<Response, HttpProblem> {
    let (stream, from) = (stream_in(&mut query)?, cursor_in(&mut query)?);
    let (reason, key) = (reason_in(&mut query)?, key_in(&mut query)?);
    let limit = query.number_or("limit", PAGE_KEYS_DEFAULT, JOB_KEYS_MAX)?;
    query.end("stream, reason, key, key_base64, after, limit, read")?;
    let (access, group) = (call.streams()?, call.name());
    let queue = (group.as_str(), stream.as_str());
    let page = match key {
        Some(key) => find(&access, queue, (from.0, key), limit).await,
        None => jobs::list_keys(&access, queue, reason, from, limit).await,
    };
    let (mut keys, next) = page.map_err(of_problem)?;
    keys.retain(|key| reason.is_none_or(|reason| reason == key.state.reason));
    let (counts, _) = jobs::queue_counts(&access, &group, &stream).await.map_err(of_problem)?;
    // The list has no job of a queue that reads no keys.
    let unlabelled = if counts.flow.reads_keys { counts.flow.unlabelled } else { counts.counts.sum() };
    Ok(receipt::ok(&access.receipt()?, |receipt| JobKeyPage {
        keys: keys.into_iter().map(shown_state).collect(),
        unlabelled,
        next: next.map(|(partition, key)| cursor_text(partition, &key)),
        receipt,
    }))
}

/// Looks for one key in up to `limit` partitions. Each query passes the partitions without any key.
async fn find(
    access: &NodeStreams,
    queue: (&str, &str),
    (mut partition, key): KeyCursor,
    limit: u32,
) -> Result<(Vec<ListedKey>, Option<KeyCursor>), Problem> {
    let mut found = Vec::new();
    for _ in 0..limit {
        let (mut keys, next) = jobs::list_keys(access, queue, None, (partition, key.clone()), 1).await?;
        let Some(first) = keys.pop() else { return Ok((found, None)) };
        // The first key of a later partition may precede the wanted key.
        let is_searched = first.state.partition == partition || first.state.key == key;
        partition = first.state.partition + u32::from(is_searched);
        if first.state.key == key {
            found.push(first);
        }
        if next.is_none() {
            return Ok((found, None));
        }
    }
    Ok((found, Some((partition, key))))
}

/// `POST groups/{group}/keys/cancel`.
async fn cancel(call: Call, body: Body) -> Result<Response, HttpProblem> {
    let CancelKeyRequest { stream, key, key_base64, after } = call.document(body).await?;
    let key = key_of(key, key_base64)?.ok_or_else(|| invalid_field("key", "it is missing"))?;
    let malformed = || invalid_field("after", "it is not the `next` of the previous response");
    let from = after.map(|text| cancel_cursor_of(&text).ok_or_else(malformed)).transpose()?;
    let call = call.strong();
    let (access, group) = (call.fenced_streams()?, call.name());
    let CancelledJobs { count, next } =
        cancel_key(&access, (group.as_str(), stream.as_str()), &key, from).await.map_err(of_problem)?;
    let next = next.map(cancel_cursor_text);
    Ok(receipt::ok(&access.receipt()?, |receipt| KeyCancelled { cancelled: count, next, receipt }))
}

/// The stream's ID, the partition and the ends, with dots between them.
fn cancel_cursor_text(CancelCursor { stream_id, partition, ends }: CancelCursor) -> String {
    let numbers = [stream_id, partition.into()].into_iter().chain(ends);
    Vec::from_iter(numbers.map(|number| number.to_string())).join(".")
}

fn cancel_cursor_of(text: &str) -> Option<CancelCursor> {
    let mut numbers = text.split('.');
    let stream_id = params::number::<u64>(numbers.next()?)?;
    let partition = params::number::<u32>(numbers.next()?)?;
    let ends: Vec<u64> = numbers.map(params::number::<u64>).collect::<Option<_>>()?;
    let is_valid = (1..=STREAM_PARTITIONS_MAX.saturating_sub(partition) as usize).contains(&ends.len());
    is_valid.then_some(CancelCursor { stream_id, partition, ends })
}

/// The key in a request's body, if it has one.
pub(super) fn key_of(text: Option<String>, base64: Option<String>) -> Result<Option<JobKey>, HttpProblem> {
    one_key(text.map(String::into_bytes), base64.map(String::into_bytes))
}

pub(super) fn key_in(query: &mut Query) -> Result<Option<JobKey>, HttpProblem> {
    one_key(query.bytes("key"), query.bytes("key_base64"))
}

fn one_key(plain: Option<Vec<u8>>, base64: Option<Vec<u8>>) -> Result<Option<JobKey>, HttpProblem> {
    let bytes = match (plain, base64) {
        (None, None) => return Ok(None),
        (Some(bytes), None) => bytes,
        (None, Some(base64)) => STANDARD.decode(base64).map_err(|error| {
            HttpProblem::invalid(format!("key_base64 is not base64: {error}"), "correct it, or send `key`")
        })?,
        (Some(_), Some(_)) => {
            return Err(HttpProblem::invalid("both key and key_base64 are set", "send only one of them"));
        }
    };
    Ok(Some(JobKey::of(Some(bytes.as_slice()))))
}

fn reason_in(query: &mut Query) -> Result<Option<WaitReason>, HttpProblem> {
    let Some(name) = query.bytes("reason") else { return Ok(None) };
    let reason = WaitReason::ALL.into_iter().find(|reason| reason.name().as_bytes() == name);
    reason
        .map(Some)
        .ok_or_else(|| params::malformed("reason", &format!("one of {}", WAIT_REASONS.join(", "))))
}

/// A partition, and unless the cursor is at the jobs without a key, a dot and the key in hexadecimal.
pub(super) fn cursor_text(partition: u32, key: &JobKey) -> String {
    match &key.0 {
        Some(key) => format!("{partition}.{}", list::hex(key)),
        None => partition.to_string(),
    }
}

/// The parameter `after`, as [`cursor_text`] has written it.
pub(super) fn cursor_in(query: &mut Query) -> Result<KeyCursor, HttpProblem> {
    let Some(text) = query.bytes("after") else { return Ok(KeyCursor::default()) };
    let cursor = str::from_utf8(&text).ok().and_then(|text| {
        let (partition, key) = match text.split_once('.') {
            Some((partition, digits)) => (partition, Some(params::from_hex(digits.as_bytes())?)),
            None => (text, None),
        };
        Some((params::number::<u32>(partition)?.min(STREAM_PARTITIONS_MAX), JobKey::of(key.as_deref())))
    });
    cursor.ok_or_else(|| params::malformed("after", "the `next` of the previous page"))
}

pub(super) fn shown_key(JobKey(bytes): JobKey) -> api::JobKey {
    let text = bytes.as_deref().and_then(|bytes| str::from_utf8(bytes).ok()).map(str::to_owned);
    api::JobKey { text, bytes }
}

fn shown_state(ListedKey { state, oldest_ms }: ListedKey) -> JobKeyState {
    let KeyState { partition, key, counts, oldest, reason, due_in_ms, failures, limits } = state;
    JobKeyState {
        partition,
        key: shown_key(key),
        waiting: counts[JobState::Waiting],
        running: counts[JobState::Running],
        retrying: counts[JobState::Retrying],
        dying: counts[JobState::Dying],
        dead: counts[JobState::Dead],
        oldest_offset: oldest,
        oldest_age_ms: age_ms(oldest_ms),
        reason: reason.name().to_owned(),
        due_in_ms,
        failures,
        limits: shown_limits(limits),
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    #[test]
    fn the_cursor_of_a_cancellation_is_read_as_it_was_written() {
        let cursor = CancelCursor { stream_id: 7, partition: 2, ends: vec![0, 6_000] };
        assert_eq!(cancel_cursor_of(&cancel_cursor_text(cursor.clone())), Some(cursor));
        for text in ["", "7.2", "7.2.x", "7.1024.5"] {
            assert_eq!(cancel_cursor_of(text), None, "{text}");
        }
    }

    #[test]
    fn the_documented_reasons_are_those_of_the_core() {
        assert_eq!(BTreeSet::from(WAIT_REASONS), BTreeSet::from(WaitReason::ALL.map(WaitReason::name)));
    }
}
