//! The tool `watch`: one page of the client's watch, which continues at another node if its node fails.
//!
//! A node that is cut off or hangs is as silent as keys that do not change. An empty page therefore has a warning, unless
//! the watch has reached the position of a strong read.

use std::time::Duration;

use cli_support::provisional::notices;
use quorate::{Change, Error, Keyspace, Read, Watch, WatchRequest, txn};
use serde_json::{Value, json};
use tokio::time::{Instant, timeout, timeout_at};

use crate::{
    arguments,
    cluster::describe_read_error,
    pages::{PAGE_MAX, Page, RESPONSE_BYTES_MAX, text_or_base64},
    tools::WAIT_MS_MAX,
};

/// Silence after a change that ends a page.
const QUIET: Duration = Duration::from_millis(100);
/// Longest time for which a page collects changes after its first.
const COLLECT_MAX: Duration = Duration::from_secs(1);
/// Time in which a working node reports its progress.
const PROGRESS_MAX: Duration = Duration::from_secs(2);

/// Waits for changes. `patience` limits each search for a node, and the confirmation of an empty page.
pub async fn run(
    keyspace: Keyspace,
    arguments: &arguments::Watch,
    patience: Duration,
) -> Result<Page, String> {
    let request = match (&arguments.key, &arguments.prefix) {
        (Some(key), None) => keyspace.watch(key),
        (None, Some(prefix)) => keyspace.watch_prefix(prefix),
        _ => return Err("name either a key or a prefix".to_owned()),
    };
    let request = arguments.shard.into_iter().fold(request.patience(patience), WatchRequest::shard);
    let request = match (arguments.from_revision, &arguments.after) {
        (Some(_), Some(_)) => return Err("name either after or from_revision".to_owned()),
        (Some(from), None) => request.from_revision(from),
        (None, after) => request.after(after.as_deref().unwrap_or("now")),
    };
    let deadline = Instant::now() + Duration::from_millis(arguments.wait_ms.clamp(1, WAIT_MS_MAX));
    let mut watch = request.clone().await.map_err(describe)?;
    let start = revisions(watch.position());
    let (mut next, mut doubt) = (timeout_at(deadline, watch.next()).await.ok().flatten(), None);
    let mut present = Vec::new();
    if next.is_none() && watch.degraded().is_none() {
        match timeout(patience + PROGRESS_MAX, confirm(&keyspace, arguments, &request, &mut watch)).await {
            Ok(Ok((change, newest))) => (next, present) = (change.map(Ok), newest),
            Ok(Err(error)) => doubt = Some(describe(error)),
            Err(_) => doubt = Some("no node has shown in time that it is current".to_owned()),
        }
    }
    let failed = |error| format!("{} [position: {}]", describe(error), watch.position());
    let mut next = next.transpose().map_err(failed)?;
    let (mut changes, mut positions, mut bytes) = (Vec::new(), vec![watch.position().to_owned()], 0);
    let until = Instant::now() + COLLECT_MAX;
    while let Some(change) = next.take().as_ref().map(shown) {
        bytes += change.to_string().len();
        changes.push(change);
        positions.push(watch.position().to_owned());
        if changes.len() < PAGE_MAX as usize && bytes < RESPONSE_BYTES_MAX && Instant::now() < until {
            // The next call meets an error again, if it lasts.
            next = timeout(QUIET, watch.next()).await.ok().flatten().and_then(Result::ok);
        }
    }
    let is_ahead =
        start.len() == present.len() && start.iter().zip(&present).any(|(start, present)| start > present);
    let warning = match watch.degraded().as_ref().map(notices::of_degraded) {
        Some(state) => Some(format!("changes may be missing until a majority is back: the node is {state}")),
        None if is_ahead => Some(
            "the position is in the future, so the changes up to it are skipped; use the position of a list"
                .to_owned(),
        ),
        None => {
            doubt.map(|cause| format!("changes may be missing, so watch again after this position: {cause}"))
        }
    };
    Ok(Page::new(changes.len(), move |count| {
        let position = &positions[count];
        let next = position.parse::<u64>().ok().map(|revision| revision.saturating_add(1));
        let mut response = json!({"changes": changes[..count], "position": position, "next_revision": next});
        if let Some(warning) = &warning {
            response["warning"] = json!(warning);
        }
        response
    }))
}

/// Describes a failure. A node's advice during an outage names parameters that this tool lacks.
fn describe(error: Error) -> String {
    if !error.is_temporary() {
        return describe_read_error(error);
    }
    let next_step =
        "watch again later, after the same position; a watch of one key or shard needs only that shard";
    format!("{}: {}; next: {next_step}", error.code().name(), error.detail())
}

/// Follows a silent watch up to the present. Returns the change that it was missing, or else the present revisions.
async fn confirm(
    keyspace: &Keyspace,
    arguments: &arguments::Watch,
    request: &WatchRequest,
    watch: &mut Watch,
) -> Result<(Option<Change>, Vec<u64>), Error> {
    let present = tokio::select! {
        present = present(keyspace, arguments) => present?,
        change = watch.next() => return Ok((change.transpose()?, Vec::new())),
    };
    let mut began = Instant::now();
    while revisions(watch.position()).iter().zip(&present).any(|(reached, present)| reached < present) {
        if let Ok(change) = timeout(QUIET, watch.next()).await {
            return Ok((change.transpose()?, Vec::new()));
        }
        if began.elapsed() > PROGRESS_MAX {
            // The strong read has led the client to a node that works.
            *watch = request.clone().after(watch.position()).await?;
            began = Instant::now();
        }
    }
    Ok((None, present))
}

/// The newest revisions of the watched shards, by a read that needs no further permission.
async fn present(keyspace: &Keyspace, arguments: &arguments::Watch) -> Result<Vec<u64>, Error> {
    if let Some(key) = &arguments.key {
        let compare = keyspace.transact([txn::unchanged(key, 0)], [], []).parameter("read", "strong");
        return Ok(Vec::from_iter(compare.repeatable().await?.receipt.revision));
    }
    let list = keyspace.list(arguments.prefix.as_deref().unwrap_or_default());
    let page = list.without_values().limit(1).parameter("snapshot", "false").read(Read::Strong).await?;
    let all = page.position.as_deref().map_or_else(|| Vec::from_iter(page.receipt.revision), revisions);
    Ok(arguments.shard.and_then(|shard| all.get(shard as usize).copied()).map_or(all, |own| vec![own]))
}

fn revisions(position: &str) -> Vec<u64> {
    position.split(',').filter_map(|revision| revision.parse().ok()).collect()
}

/// Converts the changes of a revision to the fields that an agent needs.
fn shown(change: &Change) -> Value {
    let events = change.events.iter().map(|event| {
        let value = event.now.as_ref().map(|now| text_or_base64(&now.value));
        json!({"type": event.kind, "key": text_or_base64(&event.key), "value": value})
    });
    json!({"revision": change.revision, "events": events.collect::<Value>()})
}
