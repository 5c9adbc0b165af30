//! The parts that `quorate delayed` and `quorate schedule` share: guarded changes, and the output of a record's content.

use bytes::Bytes;
use cli_support::{client::CallError, streams::CommandKeyspace};
use quorate::{
    Applied, WriteCall,
    streams::{RecordContent, Stream},
};
use serde::Serialize;
use serde_json::{Value, json};

use crate::{
    args::{NamedStream, delayed::ChangeGuards},
    failure::Failure,
    jobs::shell_word,
    output::{cell, readable, with_fields},
};

/// Runs a change. After an unknown outcome, the error names the key that repeats the change safely.
pub async fn change<T: Send + 'static>(
    named: &NamedStream,
    guards: &ChangeGuards,
    call: impl FnOnce(&Stream) -> WriteCall<T>,
) -> Result<T, Failure> {
    let remote = CommandKeyspace::of(&named.connection)?.fenced(guards.fence.as_deref())?;
    let call = call(&remote.keyspace.stream(&named.stream));
    guards.idempotency_key.iter().fold(call, WriteCall::idempotency_key).await.map_err(|error| {
        let failure = Failure::from(CallError::of_change(&error));
        if failure.applied != Some(Applied::Unknown) {
            return failure;
        }
        failure.next(match error.idempotency_key().map(shell_word) {
            Some(key) => {
                format!("run the command again with --idempotency-key {key}: it takes effect only once")
            }
            None => "run the command again once `quorate status` shows a leader".to_owned(),
        })
    })
}

/// A delayed record or a schedule of the HTTP API. Its key, its value and its headers are also text if they are UTF-8.
pub fn document(item: &impl Serialize, content: &RecordContent) -> Value {
    let text = |bytes: Option<&Bytes>| json!(bytes.and_then(|bytes| str::from_utf8(bytes).ok()));
    let headers = content.headers.iter().map(|header| {
        with_fields(
            json!(header),
            [("name", text(Some(&header.name))), ("value", text(header.value.as_ref()))],
        )
    });
    let (key, value) = (text(content.key.as_ref()), text(content.value.as_ref()));
    with_fields(json!(item), [("key", key), ("value", value), ("headers", headers.collect())])
}

/// A title, a line for each field, and the lines of the record's content.
pub fn details(title: &str, mut fields: Vec<(&str, String)>, content: &RecordContent) -> String {
    let text = |bytes: &Option<Bytes>| cell(bytes.as_deref().map(readable));
    fields.extend([("partition", content.partition.to_string()), ("key", text(&content.key))]);
    let headers = content.headers.iter();
    fields.extend(
        headers.map(|header| ("header", format!("{}={}", readable(&header.name), text(&header.value)))),
    );
    fields.push(("value", text(&content.value)));
    fields.iter().fold(format!("{title}\n"), |text, (name, value)| format!("{text}\n  {name:<10} {value}"))
}
