//! `quorate watch`: a watch that continues at another node when its node fails, without loss or repetition. Also
//! `quorate compact`.

use std::{
    io::{self, Write},
    time::Duration,
};

use base64::{Engine, prelude::BASE64_STANDARD};
use serde_json::{Value, json};

use crate::{
    args::{Compact, Watch},
    client::Repeat,
    commands::{self, written},
    failure::{Failure, note},
    output::say,
    provisional::notices,
    tree::keys::readable,
};

/// Interval at which an idle watch checks whether its node is degraded.
const NOTICE_INTERVAL: Duration = Duration::from_millis(500);

/// Runs `quorate watch`.
///
/// # Errors
/// If the watch is rejected permanently, or no node serves it within the time limit of a call.
pub async fn run(args: Watch, json: bool) -> Result<(), Failure> {
    let client = args.connection.client()?;
    if let Some(session) = &args.session {
        let session = session.to_string().parse();
        client.library().join_session(&session.expect("the client knows the format of tokens"));
    }
    let keyspace = client.library().keyspace(&args.connection.keyspace);
    let mut request = match args.keys() {
        ("key", key) => keyspace.watch(key),
        (_, prefix) => keyspace.watch_prefix(prefix),
    };
    if let Some(from) = args.from_revision {
        request = request.from_revision(from);
    }
    if args.prev {
        request = request.with_previous();
    }
    if let Some(shard) = args.shard {
        request = request.shard(shard);
    }
    let failed = |error| Failure::from(client.failed(&error, Repeat::Read));
    let mut watch = request.patience(args.connection.timeout()).await.map_err(failed)?;
    let mut left = args.limit.unwrap_or(u64::MAX);
    let mut degraded = None;
    while left > 0 {
        let next = tokio::time::timeout(NOTICE_INTERVAL, watch.next_json()).await;
        if std::mem::replace(&mut degraded, watch.degraded()) != degraded && !json {
            match degraded.as_ref().map(notices::of_degraded) {
                Some(state) => {
                    note(&format!("no changes arrive until a majority is back: the node is {state}"), None)
                }
                None => note("a majority is back, and the watch continues without a gap", None),
            }
        }
        let Ok(next) = next else { continue };
        let Some(change) = next else { break };
        print(&change.map_err(failed)?, json)?;
        left -= 1;
    }
    Ok(())
}

/// Prints the changes of one revision: the JSON object as received, or a line for each key.
fn print(data: &Value, json: bool) -> io::Result<()> {
    let mut out = anstream::stdout().lock();
    if json {
        writeln!(out, "{data}")?;
        return out.flush();
    }
    let bytes =
        |value: &Value| BASE64_STANDARD.decode(value.as_str().unwrap_or_default()).unwrap_or_default();
    for event in data["events"].as_array().into_iter().flatten() {
        let key = readable(&bytes(&event["key_base64"]));
        let mut line = format!("{}\t{}\t{key}", data["revision"], event["type"].as_str().unwrap_or_default());
        if event["type"] == "put" {
            line += &format!("\t{}", readable(&bytes(&event["value_base64"])));
        }
        if event["prev"].is_object() {
            line += &format!("\tbefore: {}", readable(&bytes(&event["prev"]["value_base64"])));
        }
        writeln!(out, "{line}")?;
    }
    out.flush()
}

/// Runs `quorate compact`.
///
/// # Errors
/// If the cluster rejects the request.
pub async fn compact(args: Compact, json: bool) -> Result<(), Failure> {
    let under_key = args.idempotency_key.is_some();
    let keyspace = written(&args.connection, &args.writing)?;
    // Repeating a compaction has no further effect.
    let (keyspace, _) = commands::under_key(keyspace, args.idempotency_key.as_deref());
    let document = json!({"revision": args.revision, "shard": args.shard}).to_string();
    let answer = keyspace.post("compact", document.into(), Repeat::Keyed).await;
    let answer = answer.map_err(|error| commands::failure(error, under_key))?;
    let mut body: Value = serde_json::from_slice(&answer.body).unwrap_or_default();
    if json {
        body["attempts"] = answer.attempts.into();
        say!("{body}");
        return Ok(());
    }
    say!("compacted: the oldest revision that can be watched is {}", body["oldest_revision"]);
    if args.receipt {
        say!("{:#}", body["receipt"]);
    }
    Ok(())
}
