//! `quorate slow`: the slow requests of all nodes.

use std::cmp::Reverse;

use cli_support::client::{Call, for_long_requests};
use comfy_table::{Table, presets};
use quorate::api::slow::SlowRequest;
use serde_json::json;
use spelling::printable;

use crate::{
    accounts::timestamp,
    args::slow::SlowArgs,
    failure::{Failure, note},
    output::say,
};

/// Runs `quorate slow`.
///
/// # Errors
/// If no node answers, or the user lacks `monitor`.
pub async fn run(args: &SlowArgs, json: bool) -> Result<(), Failure> {
    let response = for_long_requests(&args.connection.client()?).slow_requests().send().await?;
    let mut slow = (*response).clone();
    slow.requests
        .retain(|request| args.connection.named_keyspace().is_none_or(|name| name == request.keyspace));
    let kept = slow.requests.len();
    slow.requests.truncate(args.limit);
    if json {
        say!("{}", json!(slow));
    } else if kept == 0 {
        let threshold_ms = slow.nodes.iter().map(|node| node.threshold_ms).max().unwrap_or_default();
        say!("no request of {threshold_ms} ms or more is listed");
    } else {
        let mut table = Table::new();
        table.load_preset(presets::NOTHING);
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
        ]);
        say!("{}", table.add_rows(slow.requests.iter().map(row)).trim_fmt());
    }
    if kept > args.limit {
        note(
            &format!("these are the newest {} of {kept} requests", args.limit),
            Some("raise --limit to see more"),
        );
    }
    for node in &slow.unanswered {
        note(
            &format!("node {node} did not answer, so its requests are missing"),
            Some("name its address in --endpoints"),
        );
    }
    Ok(())
}

fn row(request: &SlowRequest) -> [String; 10] {
    let ms = |time_us: u64| format!("{:.1}", time_us as f64 / 1_000.0);
    let text = |text: Option<&str>| printable(text.unwrap_or("-")).into_owned();
    // Phases below a twentieth of the time explain nothing.
    let mut phases: Vec<_> =
        request.phases_us.iter().filter(|(_, time_us)| **time_us > request.took_us / 20).collect();
    phases.sort_by_key(|(_, time_us)| Reverse(**time_us));
    let phases: Vec<_> =
        phases.into_iter().map(|(name, time_us)| format!("{name} {}", ms(*time_us))).collect();
    let key = request.key.as_ref().map(|key| {
        let name = str::from_utf8(&key.0).map_or_else(|_| key.0.escape_ascii().to_string(), str::to_owned);
        name + if request.key_truncated { "…" } else { "" }
    });
    [
        timestamp(request.time_ms),
        ms(request.took_us),
        phases.join(", "),
        text(request.error.as_deref().or(Some("ok"))),
        request.node.to_string(),
        text(request.user.as_deref()),
        format!("{} {}", request.api, request.operation),
        text(Some(&request.keyspace)),
        text(key.as_deref()),
        text(request.trace_id.as_deref()),
    ]
}
