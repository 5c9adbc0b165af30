//! Prints the results of each measurement.

use serde_json::{Value, json};

use super::drive::Measurement;

const MIB: f64 = 1_048_576.0;

/// Header of the table.
pub fn header() -> String {
    format!(
        "{:<18} {:>7} {:>10} {:>8} {:>8} {:>8} {:>8} {:>8} {:>6} {:>8} {:>9} {:>8} {:>8}",
        "workload",
        "clients",
        "per second",
        "p50 ms",
        "p90 ms",
        "p99 ms",
        "max ms",
        "gap ms",
        "errors",
        "cpu s/M",
        "disk B/op",
        "peak MiB",
        "own s/M",
    )
}

/// Results of a measurement as one line of text.
pub fn line(measured: &Measurement) -> String {
    let tally = &measured.tally;
    let percentile = |p| ms(tally.latency_us.value_at_percentile(p));
    let servers = match &measured.servers {
        Some(servers) => format!(
            "{:>8.1} {:>9.0} {:>8.1}",
            per_million(measured, servers.cpu_seconds),
            per_million(measured, servers.written_bytes as f64) / 1e6,
            servers.rss_peak_bytes as f64 / MIB,
        ),
        None => format!("{:>8} {:>9} {:>8}", "-", "-", "-"),
    };
    format!(
        "{:<18} {:>7} {:>10.0} {:>8.2} {:>8.2} {:>8.2} {:>8.2} {:>8.1} {:>6} {servers} {:>8.1}",
        measured.workload.name(),
        measured.clients,
        tally.per_second(),
        percentile(50.0),
        percentile(90.0),
        percentile(99.0),
        ms(tally.latency_us.max()),
        tally.gap_max.as_secs_f64() * 1e3,
        tally.errors,
        per_million(measured, measured.own.cpu_seconds),
    )
}

/// Results of a measurement as JSON.
pub fn json(measured: &Measurement) -> Value {
    let tally = &measured.tally;
    let percentile = |p| ms(tally.latency_us.value_at_percentile(p));
    let servers = measured.servers.map(|servers| {
        json!({
            "cpu_seconds": servers.cpu_seconds,
            "cpu_seconds_per_million": per_million(measured, servers.cpu_seconds),
            "written_bytes": servers.written_bytes,
            "written_bytes_per_operation": per_million(measured, servers.written_bytes as f64) / 1e6,
            "rss_bytes": servers.rss_bytes,
            "rss_peak_bytes": servers.rss_peak_bytes,
        })
    });
    json!({
        "workload": measured.workload.name(),
        "clients": measured.clients,
        "operations": tally.done(),
        "seconds": tally.seconds(),
        "per_second": tally.per_second(),
        "p50_ms": percentile(50.0),
        "p90_ms": percentile(90.0),
        "p99_ms": percentile(99.0),
        "p99_9_ms": percentile(99.9),
        "max_ms": ms(tally.latency_us.max()),
        "gap_max_ms": tally.gap_max.as_secs_f64() * 1e3,
        "errors": tally.errors,
        "first_error": tally.first_error.as_ref().map(|status| format!("{:?}: {}", status.code(), status.message())),
        "conflicts": tally.conflicts,
        "own_cpu_seconds": measured.own.cpu_seconds,
        "servers": servers,
    })
}

fn per_million(measured: &Measurement, spent: f64) -> f64 {
    spent / (measured.tally.done().max(1) as f64) * 1e6
}

fn ms(us: u64) -> f64 {
    us as f64 / 1_000.0
}
