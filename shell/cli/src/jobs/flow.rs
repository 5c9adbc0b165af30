//! The commands about a queue's flow control: its limits and pauses, and the keys of its jobs.

use cli_support::streams::CommandKeyspace;
use quorate::{
    api::streams::JOB_KEYS_MAX,
    jobs::{FlowOverride, FlowPage, FlowSettings, JobKey, JobKeyLimits, JobKeyState, JobQueue, Limits},
};
use serde_json::json;

use super::next_command;
use crate::{
    args::{
        flow::{LimitJobs, ListKeys, NamedQueue},
        stream::NamedGroup,
    },
    failure::{Failure, note},
    output::{self, cell, print_result, readable, readable_seconds, say},
    provisional::words::counted,
};

/// Changes the limits that the flags name, if any, and shows the limits.
pub(super) async fn limit(args: &LimitJobs, json: bool) -> Result<(), Failure> {
    let (NamedQueue { group, named, .. }, key) = (&args.queue, args.queue.key.bytes());
    let remote = CommandKeyspace::of(&named.connection)?;
    let (limits, group) = (limits_of(args, key.as_deref()), remote.keyspace.group(group));
    let has_changed = limits.is_some();
    if let Some(limits) = limits {
        remote.change(group.limit(&named.stream, limits)).await?;
    }
    let reading = async {
        if let Some(key) = &key {
            return group.flow(&named.stream, None).key(key).await;
        }
        let mut flow = group.flow(&named.stream, None).await?;
        while let Some(after) = flow.next.take() {
            let page = group.flow(&named.stream, Some(&after)).await?;
            flow.overrides.extend(page.overrides);
            flow.next = page.next;
        }
        Ok::<FlowPage, quorate::Error>(flow)
    };
    let flow = remote.read(reading).await.map_err(|mut failure| {
        if has_changed {
            failure.message += "\n  The command had changed the limits.";
        }
        failure
    })?;
    print_result(json, &flow, limits_text(&flow));
    Ok(())
}

/// The change that the flags name; `None` if they name none.
fn limits_of(args: &LimitJobs, key: Option<&[u8]>) -> Option<Limits> {
    let choice = |is_on: bool, is_off: bool| (is_on || is_off).then_some(is_on);
    let unchanged = key.map_or_else(Limits::new, Limits::of_key);
    let mut limits = args.unset.iter().copied().fold(unchanged.clone(), Limits::unset);
    limits = choice(args.fair, args.no_fair).into_iter().fold(limits, Limits::fair);
    limits = args.concurrency.into_iter().fold(limits, Limits::concurrency);
    limits = args.rate.into_iter().fold(limits, Limits::rate);
    limits = args.key_concurrency.into_iter().fold(limits, Limits::key_concurrency);
    limits = args.key_rate.into_iter().fold(limits, Limits::key_rate);
    limits = choice(args.key_order, args.no_key_order).into_iter().fold(limits, Limits::key_order);
    limits = args.key_breaker.into_iter().fold(limits, Limits::key_breaker);
    (limits != unchanged).then_some(limits)
}

fn limits_text(flow: &FlowPage) -> String {
    let mut lines = vec![settings_text(&flow.settings)];
    let of_key = |own: &FlowOverride| format!("key {}: {}", key_text(&own.key), override_text(&own.limits));
    lines.extend(flow.overrides.iter().map(of_key));
    lines.join("\n")
}

/// A limit with its value, if it has one.
fn named(name: &str, value: Option<impl ToString>) -> Option<String> {
    value.map(|value| format!("{name} {}", value.to_string()))
}

fn joined<const N: usize>(words: [Option<String>; N]) -> String {
    Vec::from_iter(words.into_iter().flatten()).join(", ")
}

fn settings_text(settings: &FlowSettings) -> String {
    joined([
        Some(if settings.fair { "fair" } else { "not fair" }.to_owned()),
        settings.paused.then(|| "paused".to_owned()),
        named("concurrency", settings.concurrency),
        named("rate", settings.rate),
        named("key_concurrency", settings.key_concurrency),
        named("key_rate", settings.key_rate),
        settings.key_order.then(|| "key_order".to_owned()),
        named("key_breaker", settings.key_breaker),
    ])
}

fn override_text(limits: &JobKeyLimits) -> String {
    joined([
        limits.paused.then(|| "paused".to_owned()),
        named("key_concurrency", limits.key_concurrency),
        named("key_rate", limits.key_rate),
        limits.key_order.map(|is_ordered| if is_ordered { "key_order" } else { "no key_order" }.to_owned()),
        named("key_breaker", limits.key_breaker),
    ])
}

fn key_text(key: &JobKey) -> String {
    match key.bytes.as_deref() {
        None => "(no key)".to_owned(),
        Some([]) => "(empty)".to_owned(),
        Some(bytes) => readable(bytes),
    }
}

pub(super) async fn set_paused(args: &NamedQueue, is_paused: bool, json: bool) -> Result<(), Failure> {
    let remote = CommandKeyspace::of(&args.named.connection)?;
    let (group, stream, key) = (remote.keyspace.group(&args.group), &args.named.stream, args.key.bytes());
    let (call, verb) = match is_paused {
        true => (group.pause(stream, key.as_deref()), "paused"),
        false => (group.resume(stream, key.as_deref()), "resumed"),
    };
    let result = remote.change(call).await?;
    let subject = key.as_deref().map_or_else(String::new, |key| format!("key {} of ", readable(key)));
    print_result(json, &result, format!("{verb} {subject}{stream} for {}", readable(args.group.as_bytes())));
    if json {
        return Ok(());
    }
    // The change has succeeded, so a read that fails only costs its note.
    let keys = group.keys(stream, None).limit(1);
    let command = |verb: &str| next_command(&args.named.connection, verb, &args.group, stream);
    if let Some(key) = &key {
        if let Ok(page) = remote.read(keys.key(key)).await
            && page.keys.is_empty()
            && page.next.is_none()
            && page.unlabelled == 0
        {
            note(
                &format!("{stream} has no job with this key"),
                Some(&format!("if the key is misspelled, {} shows the paused keys", command("limit"))),
            );
        }
    } else if !is_paused && remote.read(keys.reason("pause")).await.is_ok_and(|page| !page.keys.is_empty()) {
        note_paused_keys(stream, &command("limit"));
    }
    Ok(())
}

fn note_paused_keys(stream: &str, listing: &str) {
    note(
        &format!("jobs of {stream} wait because their keys are paused"),
        Some(&format!("{listing} shows these keys; resume each with --key")),
    );
}

pub(super) async fn keys(args: &ListKeys, json: bool) -> Result<(), Failure> {
    let (NamedQueue { group, named, .. }, key) = (&args.queue, args.queue.key.bytes());
    let remote = CommandKeyspace::of(&named.connection)?;
    let group = remote.keyspace.group(group);
    let (mut keys, mut after) = (Vec::new(), args.after.clone());
    let (unlabelled, receipt) = loop {
        let limit = JOB_KEYS_MAX.min(args.limit - keys.len() as u32);
        let mut call = group.keys(&named.stream, after.as_deref()).limit(limit);
        if let Some(reason) = &args.reason {
            call = call.reason(reason);
        }
        if let Some(key) = &key {
            call = call.key(key);
        }
        let page = remote.read(call).await?;
        keys.extend(page.keys);
        after = page.next;
        if after.is_none() || keys.len() >= args.limit as usize {
            break (page.unlabelled, page.receipt);
        }
    };
    let header = [
        "KEY",
        "PARTITION",
        "WAITING",
        "RUNNING",
        "RETRYING",
        "DEAD",
        "OLDEST",
        "REASON",
        "DUE IN",
        "FAILURES",
    ];
    let text = match keys.is_empty() {
        true => format!("no key of stream {} matches", named.stream),
        false => output::table(header, keys.iter().map(row)),
    };
    print_result(
        json,
        &json!({"keys": keys, "unlabelled": unlabelled, "next": after, "receipt": receipt}),
        text,
    );
    if unlabelled > 0 && !json {
        note(
            &format!("the list lacks {} whose keys the queue has not read", counted(unlabelled, "job")),
            None,
        );
    }
    if let Some(after) = after.filter(|_| !json) {
        note("more keys may follow", Some(&format!("raise --limit, or continue with --after {after}")));
    }
    Ok(())
}

fn row(state: &JobKeyState) -> [String; 10] {
    [
        key_text(&state.key),
        state.partition.to_string(),
        state.waiting.to_string(),
        state.running.to_string(),
        state.retrying.to_string(),
        (state.dying + state.dead).to_string(),
        cell(state.oldest_offset.map(|_| readable_seconds(state.oldest_age_ms / 1_000))),
        state.reason.clone(),
        cell(state.due_in_ms.map(|ms| readable_seconds(ms.div_ceil(1_000)))),
        state.failures.to_string(),
    ]
}

/// Prints the lines of `jobs show` about a queue that has limits or keys.
pub(super) fn show(args: &NamedGroup, JobQueue { stream, flow, .. }: &JobQueue) {
    let Some(flow) = flow else { return };
    let settings = settings_text(&flow.settings);
    if settings == "fair" && flow.overrides == 0 && flow.keys.is_empty() {
        return;
    }
    let overrides = (flow.overrides > 0).then(|| counted(flow.overrides, "override"));
    say!("flow of {stream}: {}", joined([Some(settings), overrides]));
    if !flow.keys.is_empty() {
        let counts = Vec::from_iter(flow.keys.iter().map(|(reason, count)| format!("{reason} {count}")));
        say!("keys of {stream} by reason: {}", counts.join(", "));
    }
    let command = |verb: &str| next_command(&args.connection, verb, &args.group, stream);
    match flow.blocked.as_deref() {
        Some("pause") => note(&format!("{stream} is paused"), Some(&format!("run {}", command("resume")))),
        Some(limit) => {
            note(&format!("{stream} is at its limit `{limit}`, so further workers get no jobs"), None)
        }
        None => {}
    }
    if flow.keys.contains_key("pause") {
        note_paused_keys(stream, &command("limit"));
    }
    if flow.labels_full {
        note(
            &format!("{stream} has too many jobs with known keys, so newer jobs wait whatever their keys"),
            Some(&format!("resume or cancel the keys with large backlogs; see {}", command("keys"))),
        );
    }
}
