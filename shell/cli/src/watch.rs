//! `quorate watch`: a watch that continues at another node when its node fails, without loss or repetition. Also
//! `quorate compact`.

use std::{
    io::{self, Write},
    time::Duration,
};

use quorate::{Change, Keyspace};
use serde::Deserialize;
use serde_json::Value;

use crate::{
    args::{Compact, Watch},
    client::CallError,
    commands,
    failure::{Failure, note},
    output::{escaped, readable, say, verbatim, with_attempts},
    provisional::notices,
};

/// Interval at which an idle watch checks whether its node is degraded.
const NOTICE_INTERVAL: Duration = Duration::from_millis(500);

/// Runs `quorate watch`.
///
/// # Errors
/// If the watch is rejected permanently, or no node serves it within the time limit of a call.
pub async fn run(args: Watch, json: bool) -> Result<(), Failure> {
    let client = args.connection.session_client(args.connection.timeout())?;
    if let Some(session) = &args.session {
        let session = session.to_string().parse();
        client.join_session(&session.expect("the client knows the format of tokens"));
    }
    let keyspace = client.keyspace(&args.connection.keyspace);
    let mut request = match args.keys() {
        ("key", key) => keyspace.watch(key),
        (_, prefix) => keyspace.watch_prefix(prefix),
    };
    request = match args.from_revision {
        Some(from) => request.from_revision(from),
        None => request.after(args.after.as_deref().unwrap_or("now")),
    };
    if args.prev {
        request = request.with_previous();
    }
    if let Some(shard) = args.shard {
        request = request.shard(shard);
    }
    let failed = |error| Failure::from(CallError::of_read(&error));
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
        writeln!(out, "{}", escaped(&data.to_string()))?;
        return out.flush();
    }
    let change = Change::deserialize(data)?;
    for event in &change.events {
        let kind = if event.now.is_some() { "put" } else { "delete" };
        let mut line = format!("{}\t{kind}\t{}", change.revision, readable(&event.key));
        if let Some(now) = &event.now {
            line += &format!("\t{}", readable(&now.value));
        }
        if let Some(before) = &event.before {
            line += &format!("\tbefore: {}", readable(&before.value));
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
    let call = |keyspace: &Keyspace| match args.revision {
        Some(revision) => keyspace.compact(revision, args.shard),
        None => keyspace.compact_to(args.position.as_deref().unwrap_or_default()),
    };
    let answer =
        commands::write(args.connection.keyspace()?, &args.writing, args.idempotency_key.as_deref(), call)
            .await?;
    if json {
        say!("{}", with_attempts(&answer));
        return Ok(());
    }
    match &args.position {
        Some(position) => say!("compacted up to position {position}"),
        None => say!("compacted: the oldest revision that can be watched is {}", answer.oldest_revision),
    }
    if args.receipt {
        say!("{:#}", verbatim(&answer, "receipt"));
    }
    Ok(())
}
