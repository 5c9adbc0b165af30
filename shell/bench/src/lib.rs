//! `quorate bench`: throughput and latency of durable writes and strong reads on this cluster.

#![warn(clippy::print_stdout, clippy::print_stderr)]

mod args;
mod etcd_api;
mod failover;
mod load;
mod report;

pub use args::{Bench, Target};

use std::time::Duration;

use args::BenchCommand;
use bytes::Bytes;
use cli_support::{
    CommandFuture,
    client::{BulkKeyspace, only},
    failure::{Exit, Failure},
    output::say,
    status::{self, Overview},
};
use load::{Load, Operation, Run};
use quorate::{Client, wire::Endpoint};
use report::Report;
use serde_json::json;

/// Share of the measured throughput at which the latency is measured.
const RATE_SHARE: f64 = 0.7;

/// Runs `quorate bench`.
///
/// # Errors
/// If the cluster does not respond, or all requests of a measurement failed.
pub fn run(mut args: Bench, json: bool) -> CommandFuture<'static> {
    match args.command.take() {
        Some(BenchCommand::Failover(args)) => Box::pin(failover::run(args, json)),
        None if args.target == Target::Etcd => Box::pin(etcd_api::run(args, json)),
        None => Box::pin(over_http(args, json)),
    }
}

async fn over_http(args: Bench, json: bool) -> Result<(), Failure> {
    if args.etcd.is_used() {
        return Err(Failure::usage("a flag was given that needs --target etcd").next("add --target etcd"));
    }
    let client = args.connection.client()?;
    let (targets, talk_to) = targets(&args, &client).await?;
    let run = format!("{:08x}", fastrand::u32(..));
    let prefix = format!("quorate-bench/{run}/");
    if !json {
        say!("writes: {} bytes, durable on a majority; reads: strong; keys below {prefix}", args.value_bytes);
        say!("clients talk to {talk_to}");
    }
    let value: Bytes = (0..args.value_bytes).map(|_| fastrand::u8(..)).collect();
    let keyspaces = targets
        .iter()
        .map(|endpoint| BulkKeyspace::new(only(&client, endpoint).keyspace(&args.connection.keyspace)));
    let load = Load::new(keyspaces.collect(), &prefix, args.keys, value);
    let result = measure(&args, &load, json).await;
    let keyspace = BulkKeyspace::new(args.connection.keyspace()?);
    if args.keep {
        if !json {
            say!("keys kept below {prefix}");
        }
    } else {
        load.remove_keys(&keyspace).await?;
    }
    let reports = result?;
    if json {
        let results: Vec<_> = reports.iter().map(Report::json).collect();
        say!(
            "{}",
            json!({ "event": "bench", "value_bytes": args.value_bytes, "target": talk_to, "results": results })
        );
    }
    Ok(())
}

async fn measure(args: &Bench, load: &Load, json: bool) -> Result<Vec<Report>, Failure> {
    let seconds = Duration::from_secs(args.seconds);
    load.fill().await?;
    if !json {
        say!("\n{}", Report::header());
    }
    let mut reports = Vec::new();
    for &clients in &args.clients {
        for operation in [Operation::Write, Operation::Read] {
            let closed = load.run(Run { operation, clients, seconds, rate: None }).await;
            if closed.done() == 0 {
                let reason =
                    closed.first_error.map_or_else(|| "nothing was answered".to_owned(), |e| e.to_string());
                return Err(Failure::error(format!("the benchmark received no responses: {reason}"))
                    .next("see `quorate status`"));
            }
            let rate = args.rate.map_or(closed.per_second() * RATE_SHARE, f64::from).max(1.0);
            let open = load.run(Run { operation, clients, seconds, rate: Some(rate) }).await;
            let report = Report { operation, clients, rate, closed, open };
            if !json {
                say!("{}", report.line());
            }
            reports.push(report);
        }
    }
    if !json {
        say!(
            "\nthroughput: closed loop. Latency in ms at the fixed rate, from the intended start of each request."
        );
        say!("A run that cannot keep its rate shows it as `kept` below 100%.");
    }
    Ok(reports)
}

async fn targets(args: &Bench, client: &Client) -> Result<(Vec<Endpoint>, String), Failure> {
    let endpoints = client.endpoints().to_vec();
    let answers = status::ask(client, &endpoints).await;
    let up: Vec<_> = endpoints
        .iter()
        .zip(&answers)
        .filter(|(_, answer)| answer.is_ok())
        .map(|(endpoint, _)| endpoint.clone())
        .collect();
    if let (true, Some(Err(error))) = (up.is_empty(), answers.first()) {
        return Err(error.clone().into());
    }
    if args.target == Target::Spread {
        let count = up.len();
        return Ok((up, format!("{count} endpoints in turn")));
    }
    let overview = Overview::of(&args.connection.keyspace, &endpoints, answers);
    let leads =
        overview.nodes.iter().position(|node| overview.leader.is_some() && node.node == overview.leader);
    match leads {
        Some(at) => Ok((vec![endpoints[at].clone()], format!("the leader, {}", endpoints[at]))),
        None => Err(Failure::new(Exit::Unavailable, "no endpoint leads")
            .next("wait for a leader (`quorate status`), or use --target spread")),
    }
}
