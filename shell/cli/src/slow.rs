//! `quorate slow`: the slow requests of all nodes.

use std::cmp::Reverse;

use cli_support::client::Call;
use comfy_table::{Table, presets};
use quorate::{
    Client,
    api::slow::{SlowRequest, SlowRequests},
};
use serde_json::json;
use spelling::printable;

use crate::{
    accounts::timestamp,
    args::slow::SlowArgs,
    failure::{Failure, note},
    observer,
    output::{readable, say},
};

/// Runs `quorate slow`.
///
/// # Errors
/// If no node answers, or the user lacks `monitor`.
pub async fn run(args: &SlowArgs, json: bool) -> Result<(), Failure> {
    let (client, response) = observer::ask(&args.connection, Client::slow_requests).await?;
    let mut slow = response.into_result();
    let others = observer::ask_missing(&args.connection, &slow.unanswered, Client::slow_requests).await?;
    for other in others {
        complete(&mut slow, &other);
    }
    let dropped =
        slow.nodes.iter().map(|node| node.total).sum::<u64>().saturating_sub(slow.requests.len() as u64);
    slow.requests
        .retain(|request| args.connection.named_keyspace().is_none_or(|name| name == request.keyspace));
    let kept = slow.requests.len();
    if kept == 0 && args.connection.named_keyspace().is_some() {
        // This read rejects an unknown keyspace, and also needs only `monitor`.
        client.busiest(args.connection.named_keyspace(), 1).send().await?;
    }
    slow.requests.truncate(args.limit);
    if json {
        say!("{}", json!(slow));
    } else if kept == 0 {
        let threshold_ms = slow.nodes.iter().map(|node| node.threshold_ms).max().unwrap_or_default();
        say!("no request of {threshold_ms} ms or more is listed");
    } else {
        let mut table = Table::new();
        table.load_style(presets::NOTHING);
        table.set_header([
            "TIME",
            "MS",
            "PHASES (MS)",
            "RESULT",
            "NODE",
            "USER",
            "REQUEST",
            "KEYSPACE",
            "KEY",
            "TRACE",
            "SHARD",
            "PEER",
        ]);
        say!("{}", table.add_rows(slow.requests.iter().map(row)).trim_fmt());
    }
    if kept > args.limit {
        note(
            &format!("these are the newest {} of {kept} kept requests", args.limit),
            Some("raise --limit to see more"),
        );
    }
    if dropped > 0 {
        note(&format!("the nodes have dropped {dropped} older slow requests, counting all keyspaces"), None);
    }
    for node in &slow.unanswered {
        observer::note_missing("requests", *node);
    }
    Ok(())
}

/// Adds the requests of the nodes that have answered only the other observer.
fn complete(slow: &mut SlowRequests, other: &SlowRequests) {
    for count in &other.nodes {
        if slow.unanswered.contains(&count.node) {
            slow.unanswered.retain(|node| *node != count.node);
            slow.nodes.push(count.clone());
            slow.requests.extend(other.requests.iter().filter(|request| request.node == count.node).cloned());
        }
    }
    slow.requests.sort_by_key(|request| Reverse(request.time_ms));
}

fn row(request: &SlowRequest) -> [String; 12] {
    let ms = |time_us: u64| format!("{:.1}", time_us as f64 / 1_000.0);
    let text = |text: Option<&str>| printable(text.unwrap_or("-")).into_owned();
    // Phases below a twentieth of the time explain nothing.
    let mut phases: Vec<_> =
        request.phases_us.iter().filter(|(_, time_us)| **time_us > request.took_us / 20).collect();
    phases.sort_by_key(|(_, time_us)| Reverse(**time_us));
    let phases: Vec<_> =
        phases.into_iter().map(|(name, time_us)| format!("{name} {}", ms(*time_us))).collect();
    let key =
        request.key.as_ref().map(|key| readable(&key.0) + if request.key_truncated { "…" } else { "" });
    let links =
        request.slow_links.iter().map(|link| format!("{} (slow link, {} ms)", link.peer, link.round_trip_ms));
    let peers =
        links.reduce(|all, link| format!("{all}, {link}")).or(request.peer.map(|peer| peer.to_string()));
    [
        timestamp(request.time_ms),
        ms(request.took_us),
        phases.join(", "),
        text(request.error.as_deref().or(Some("ok"))),
        request.node.to_string(),
        text(request.user.as_deref()),
        format!("{} {}", request.api, request.operation),
        text(Some(&request.keyspace)),
        text(key.as_deref().or(Some("(none or hidden)"))),
        text(request.trace_id.as_deref()),
        text(request.shard.map(|shard| shard.to_string()).as_deref()),
        text(peers.as_deref()),
    ]
}
