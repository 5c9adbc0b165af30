//! Phrases that the warnings share with the command line.

use std::{
    fmt::Display,
    time::{SystemTime, UNIX_EPOCH},
};

use quorate_api::receipt::Degraded;

const DAY_S: u64 = 24 * 60 * 60;

/// Formats a command for this keyspace, for use in a next step.
pub fn command(keyspace: &str, arguments: &str) -> String {
    format!("`quorate {arguments} --keyspace {keyspace}`")
}

/// A number with its noun: `1 write`, `2 writes`.
pub fn counted(count: u64, noun: &str) -> String {
    format!("{count} {noun}{}", if count == 1 { "" } else { "s" })
}

/// A list of nodes: `node 2`, `nodes 2, 3`.
pub fn nodes<N: Display>(nodes: &[N]) -> String {
    let names: Vec<String> = nodes.iter().map(ToString::to_string).collect();
    format!("node{} {}", if names.len() == 1 { "" } else { "s" }, names.join(", "))
}

/// The sentence about nodes that have no room for appends; `None` without such nodes.
pub fn refused_appends<N: Display>(full: &[N]) -> Option<String> {
    (!full.is_empty())
        .then(|| format!("Appends to the streams led by {} fail for lack of disk space.", nodes(full)))
}

/// A verdict on the shards, which holds only for keys if some nodes have no room for appends.
pub fn with_refused_appends(verdict: String, full: &[u64]) -> String {
    match refused_appends(full) {
        Some(refusal) => format!("{refusal} For keys: {verdict}"),
        None => verdict,
    }
}

/// The time of day of a Unix time in milliseconds, with its distance in days unless it is today.
pub fn time(at_ms: u64) -> String {
    let (at_s, now) = (at_ms / 1_000, SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default());
    let clock = format!("{} UTC", clock(at_s));
    match (now.as_secs() / DAY_S).saturating_sub(at_s / DAY_S) {
        0 => clock,
        days => format!("{clock} {} ago", counted(days, "day")),
    }
}

/// The time of day of a Unix time in milliseconds, to the tenth of a second before it.
pub(crate) fn precise_time(at_ms: u64) -> String {
    format!("{}.{} UTC", clock(at_ms / 1_000), at_ms % 1_000 / 100)
}

fn clock(at_s: u64) -> String {
    format!("{:02}:{:02}:{:02}", at_s % DAY_S / 3_600, at_s % 3_600 / 60, at_s % 60)
}

/// An age in milliseconds, in the unit that suits it.
pub(crate) fn age(ms: u64) -> String {
    let seconds = ms as f64 / 1_000.0;
    match ms / 1_000 {
        ..120 => format!("{seconds:.1} s"),
        120..7_200 => format!("{:.1} min", seconds / 60.0),
        _ => format!("{:.1} h", seconds / 3_600.0),
    }
}

/// Describes the start and the reason of a degradation.
pub fn of_degraded(degraded: &Degraded) -> String {
    format!("degraded since {} ({})", time(degraded.since_ms), degraded.reason)
}
