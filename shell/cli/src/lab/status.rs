//! `quorate lab status`: the lab's state for a terminal.

use ::lab::{
    LabClient,
    api::{KeyspaceRow, LabState, SecondResults},
};
use serde_json::json;

use crate::{
    failure::Failure,
    output::{cell, readable_seconds, say, table},
};

/// Number of seconds in a row, which fits 80 columns.
const SECONDS_SHOWN: usize = 50;

/// A kind of result: its symbol, its name, and its count in a second.
type ResultKind = (char, &'static str, fn(&SecondResults) -> u32);

/// A second shows the first kind that it has.
const KINDS: [ResultKind; 5] = [
    ('x', "refused", |second| second.refused),
    ('p', "provisional", |second| second.provisional),
    ('s', "stale", |second| second.stale),
    ('?', "unknown", |second| second.unknown),
    ('.', "ok", |second| second.ok),
];

pub async fn run(lab: &LabClient, json: bool) -> Result<(), Failure> {
    let state = lab.state().await?;
    if json {
        say!("{}", json!(state));
        return Ok(());
    }
    let settled = if state.settled { "settled" } else { "not settled" };
    say!("lab at {}, running for {}, {settled}\n", lab.console(), readable_seconds(state.now_ms / 1_000));
    let nodes = state.nodes.iter().map(|node| {
        [
            node.node.to_string(),
            node.process.clone(),
            cell(node.pid),
            node.endpoint.clone(),
            node.membership.clone(),
        ]
    });
    say!("{}\n", table(["node", "process", "pid", "endpoint", "membership"], nodes));
    if state.faults.is_empty() {
        say!("no faults; try `quorate lab cut 0`");
    }
    for fault in &state.faults {
        say!("fault {}: {} (began {})", fault.id, fault.text, ago(&state, fault.since_ms));
    }
    if let Some(reason) = &state.without_load {
        say!("\n{reason}; `quorate lab reset` brings back the usual cluster");
        return Ok(());
    }
    state.keyspaces.iter().for_each(show_row);
    let legend = KINDS.map(|(symbol, name, _)| format!("{symbol} {name}"));
    say!("\none character a second, newest last:  {}", legend.join("   "));
    if let Some(reconciled) = &state.reconciled {
        say!("\nhealed {}", ago(&state, reconciled.healed_ms));
        for keyspace in &reconciled.keyspaces {
            say!("  {:<8} {}", keyspace.name, keyspace.text);
        }
    }
    if let Some(check) = &state.check {
        say!("\nchecked {}: {}, {} operations", ago(&state, check.at_ms), check.verdict, check.operations);
    }
    Ok(())
}

fn ago(state: &LabState, time_ms: u64) -> String {
    format!("{} ago", readable_seconds(state.now_ms.saturating_sub(time_ms) / 1_000))
}

fn show_row(row: &KeyspaceRow) {
    say!("\n{}: {}", row.name, row.about);
    for node in &row.nodes {
        let recent = &node.seconds[node.seconds.len().saturating_sub(SECONDS_SHOWN)..];
        let symbols: String = recent.iter().map(symbol).collect();
        let role = if row.leader == Some(node.node) { "leader" } else { "" };
        say!("  node {} {role:<6} {symbols}", node.node);
    }
}

fn symbol(second: &SecondResults) -> char {
    KINDS.iter().find(|(_, _, count)| count(second) > 0).map_or(' ', |(symbol, ..)| *symbol)
}
