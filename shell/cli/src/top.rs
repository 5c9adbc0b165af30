//! `quorate top`: the cluster's busiest keys, shards and users, and its largest keys.

use std::collections::BTreeSet;

use quorate::api::{
    binary::Text,
    top::{ActiveUser, Busiest, Busy, LargeKey, LoadEstimate, UsedKey, UsedKind},
};
use serde_json::json;
use spelling::printable;

use crate::{
    args::Top,
    client::Call,
    failure::{Failure, note},
    observer,
    output::{readable, readable_bytes, say, table},
};

/// Most characters of a key that a table shows.
const SHOWN_MAX: usize = 120;

/// Runs `quorate top`.
///
/// # Errors
/// If no node answers, or the user lacks `monitor`.
pub async fn run(args: &Top, has_keyspace: bool, json: bool) -> Result<(), Failure> {
    let keyspace = has_keyspace.then_some(args.connection.keyspace.as_str());
    let (client, busiest) =
        observer::ask(&args.connection, |client| client.busiest(keyspace, args.limit)).await?;
    let largest = client.largest_keys(keyspace, args.limit).send().await?;
    if json {
        say!("{}", json!({"busiest": busiest.json(), "largest": largest.json()}));
        return Ok(());
    }
    print_busiest(&busiest);
    if largest.keys.is_empty() {
        say!("\nLargest keys: none found");
    } else {
        let row = |LargeKey { keyspace, shard, key, bytes, estimated }: &LargeKey| {
            let size = format!("{}{}", if *estimated { "~" } else { "" }, readable_bytes(*bytes));
            [size, keyspace.clone(), shard.to_string(), name(key.as_ref())]
        };
        say!("\nLargest keys\n{}", table(["SIZE", "KEYSPACE", "SHARD", "KEY"], largest.keys.iter().map(row)));
    }
    for scan in &largest.incomplete {
        note(&format!("largest keys of {}: {}", scan.keyspace, scan.message), None);
    }
    for node in busiest.missing_nodes.iter().chain(&largest.missing_nodes).collect::<BTreeSet<_>>() {
        note(
            &format!(
                "the lists lack the part of node {node}, which has sent none; see `quorate status`. \
                 During an upgrade, nodes may send their parts only once it is finalized; \
                 see `quorate upgrade status`"
            ),
            None,
        );
    }
    Ok(())
}

fn print_busiest(Busiest { estimate, keys, shards, users, .. }: &Busiest) {
    if users.is_empty() {
        return say!("No operations in the last minute");
    }
    say!("{} operations a second in the last minute (~: estimated from samples)", rate(estimate.per_s));
    let key = |UsedKey { kind, key }: &UsedKey| {
        let kind = match kind {
            UsedKind::Key | UsedKind::Unknown => "",
            UsedKind::Range => " (start of a range)",
            UsedKind::Lock => " (lock)",
            UsedKind::Stream => " (stream)",
        };
        name(key.as_ref()) + kind
    };
    let user = |ActiveUser { name, logged_in, api }: &ActiveUser| {
        format!("{} ({api}{})", printable(name), if *logged_in { "" } else { ", no login" })
    };
    say!("\nBusiest keys\n{}", list("KEY", keys, estimate, key));
    say!("\nBusiest shards\n{}", list("SHARD", shards, estimate, |used| used.shard.to_string()));
    say!("\nBusiest users\n{}", list("USER", users, estimate, user));
}

fn list<T>(title: &str, rows: &[Busy<T>], all: &LoadEstimate, label: impl Fn(&T) -> String) -> String {
    let row = |Busy { keyspace, subject, estimate: LoadEstimate { reads, writes, per_s } }: &Busy<T>| {
        let share = format!("~{:.0} %", (100.0 * per_s / all.per_s).min(100.0));
        [rate(*per_s), share, format!("~{reads}"), format!("~{writes}"), keyspace.clone(), label(subject)]
    };
    table(["OPS/S", "SHARE", "READS", "WRITES", "KEYSPACE", title], rows.iter().map(row))
}

fn rate(per_s: f64) -> String {
    format!("~{per_s:.*}", if per_s < 10.0 { 2 } else { 0 })
}

fn name(key: Option<&Text>) -> String {
    let Some(Text(key)) = key else { return "(hidden: needs read)".to_owned() };
    let text = printable(&readable(key)).into_owned();
    match text.char_indices().nth(SHOWN_MAX) {
        Some((end, _)) => format!("{}... ({} bytes)", &text[..end], key.len()),
        None if text.is_empty() => "\"\"".to_owned(),
        None => text,
    }
}
