//! The tools that read and list keys.

use cli_support::{
    client::{Call, CallError, SESSION},
    provisional::notices,
};
use http::HeaderValue;
use quorate::{
    Code, Keyspace, ReadCall,
    api::{
        binary::Text,
        pipeline::{FollowRule, Pipeline, PipelineAnswer, PipelineRead},
    },
};
use serde_json::{Value, json};

use crate::{
    arguments::{Follow, List, Read, ReadMany},
    cluster::describe_error,
    pages::{PAGE_MAX, Page, text_or_base64, without_nulls},
};

pub async fn one(keyspace: Keyspace, session: Option<HeaderValue>, arguments: Read) -> Result<Page, String> {
    let pipeline = Pipeline { get: vec![Text(arguments.key.into())], follow: Vec::new() };
    let answer =
        send(&keyspace, session, arguments.read.as_deref(), &pipeline).await.map_err(describe_error)?;
    let read = answer.steps.iter().flatten().next().ok_or("the response has no result for the key")?;
    let mut response = shown(read);
    response["hint"] = json!(read.receipt.hint);
    if arguments.receipt {
        response["receipt"] = json!(read.receipt);
    }
    Ok(Page::whole(without_nulls(response)))
}

pub async fn many(
    keyspace: Keyspace,
    session: Option<HeaderValue>,
    arguments: ReadMany,
) -> Result<Page, String> {
    let rule = |Follow { pointer, prefix, suffix, times }| FollowRule { pointer, prefix, suffix, times };
    let mut unsent =
        Pipeline { get: arguments.keys, follow: arguments.follow.into_iter().map(rule).collect() };
    let mut keys = unsent.get.len();
    let PipelineAnswer { steps, next, .. } = loop {
        let pipeline = Pipeline { get: unsent.get[..keys].to_vec(), follow: unsent.follow.clone() };
        match send(&keyspace, session.clone(), arguments.read.as_deref(), &pipeline).await {
            // A node refuses a step with too many keys or bytes. Any other cause remains for a single key.
            Err(error) if keys > 1 && error.code() == Some(Code::InvalidArgument.name()) => keys /= 2,
            answer => break answer.map_err(describe_error)?,
        }
    };
    unsent.get.drain(..keys);
    let reads = steps.iter().enumerate().flat_map(|(step, reads)| reads.iter().map(move |read| (step, read)));
    let reads = Vec::from_iter(reads.map(|(step, read)| (step, Text(read.item.key.to_vec()), shown(read))));
    Ok(Page::new(reads.len(), move |count| {
        let steps = reads[..count].chunk_by(|one, other| one.0 == other.0);
        let steps = steps.map(|step| Value::from_iter(step.iter().map(|(_, _, read)| read.clone())));
        // The node has followed the values that do not fit, so their keys need no rules.
        let cut = Pipeline {
            get: reads[count..].iter().map(|(_, key, _)| key.clone()).collect(),
            follow: Vec::new(),
        };
        let mut left = requests([Some(cut), next.clone(), Some(unsent.clone())].into_iter().flatten());
        let (first, further) = (left.next(), Vec::from_iter(left));
        without_nulls(json!({
            "steps": Value::from_iter(steps),
            "calls_saved": count.saturating_sub(1),
            "left_to_read": first,
            "also_left_to_read": (!further.is_empty()).then_some(further),
        }))
    }))
}

/// The arguments of `read_many` for these pipelines. Pipelines with the same rules share a call.
fn requests(pipelines: impl Iterator<Item = Pipeline>) -> impl Iterator<Item = Value> {
    let mut joined: Vec<Pipeline> = Vec::new();
    for pipeline in pipelines.filter(|pipeline| !pipeline.get.is_empty()) {
        match joined.iter_mut().find(|earlier| earlier.follow == pipeline.follow) {
            Some(earlier) => earlier.get.extend(pipeline.get),
            None => joined.push(pipeline),
        }
    }
    joined.into_iter().map(|Pipeline { get, follow }| json!({"keys": get, "follow": follow}))
}

pub async fn list(keyspace: Keyspace, arguments: List) -> Result<Page, String> {
    let call = keyspace.list(&arguments.prefix).without_values();
    let call = if arguments.descending { call.parameter("descending", "true") } else { call };
    let (bound, carried) = arguments.cursor.as_deref().map(split_cursor).unzip();
    let call = bound.into_iter().fold(call, ReadCall::after);
    let call = match arguments.at.clone().or(carried.flatten()) {
        Some(position) => call.at(&position),
        None if arguments.cursor.is_none() => call.snapshot(),
        None => call,
    };
    let page =
        call.limit(arguments.limit.clamp(1, PAGE_MAX)).send().await.map_err(describe_error)?.into_result();
    Ok(Page::new(page.items.len(), move |count| {
        let keys = page.items[..count].iter().map(|item| {
            let key = text_or_base64(&item.key);
            json!({"key": key, "revision": item.mod_revision, "value_bytes": item.value_bytes})
        });
        // A cursor is the bound of the remaining keys in hexadecimal, and an upper bound is exclusive.
        let mark = if arguments.descending { "r" } else { "" };
        let bound =
            page.items.get(count).map(|item| item.key.iter().chain(arguments.descending.then_some(&0)));
        let next = bound.map(|bytes| String::from_iter(bytes.map(|byte| format!("{byte:02x}"))));
        let next = next.map(|hex| format!("{mark}{hex}"));
        let next = next.or_else(|| Some(split_cursor(page.next.as_deref()?).0.to_owned()));
        let next = next.map(|bound| join_cursor(bound, page.position.as_deref()));
        let mut response = json!({"keys": keys.collect::<Value>(), "next": next, "position": page.position});
        if let Some(warning) = notices::of_read(&page.receipt) {
            response["warning"] = warning.into();
        }
        response
    }))
}

/// The bound of a list's cursor, and the position that it carries.
fn split_cursor(cursor: &str) -> (&str, Option<String>) {
    cursor
        .split_once('.')
        .map_or((cursor, None), |(bound, revisions)| (bound, Some(revisions.replace('.', ","))))
}

/// A cursor in the nodes' format, so that the next page shows the same moment.
fn join_cursor(bound: String, position: Option<&str>) -> String {
    match position {
        Some(position) => format!("{bound}.{}", position.replace(',', ".")),
        None => bound,
    }
}

/// Sends a pipeline of reads. An eventual read has no session, so it works even if the session cannot be served.
async fn send(
    keyspace: &Keyspace,
    session: Option<HeaderValue>,
    read: Option<&str>,
    pipeline: &Pipeline,
) -> Result<PipelineAnswer, CallError> {
    let call = keyspace.pipeline_json(json!(pipeline).to_string());
    let call = read.into_iter().fold(call, |call, level| call.parameter("read", level));
    let session = session.filter(|_| read != Some("eventual"));
    let call = session.into_iter().fold(call, |call, token| call.header(SESSION, token));
    Ok(call.send().await?.into_result())
}

/// Converts a read key to the fields that an agent needs.
fn shown(PipelineRead { item, receipt }: &PipelineRead) -> Value {
    without_nulls(json!({
        "key": text_or_base64(&item.key),
        "exists": item.value.is_some(),
        "value": item.value.as_deref().map(text_or_base64),
        "revision": item.value.is_some().then_some(item.mod_revision),
        "guarantee": receipt.delivered,
        "at_most_ms_old": receipt.staleness_ms,
        "warning": notices::of_read(receipt),
    }))
}
