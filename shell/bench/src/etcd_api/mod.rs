//! `quorate bench --target etcd`: requests per second of an etcd cluster or of Quorate's etcd API, and the
//! resources that its servers use.
//!
//! The same clients use the same protocol for both, so one tool measures both in one run.

mod cluster;
mod drive;
mod plan;
mod report;
mod streams;
mod tally;
mod usage;

use std::{sync::Arc, time::Duration};

use cli_support::{
    args::{Connection, DEV_ENDPOINTS, DEV_HTTP_PORT, ETCD_PORT_OFFSET, dev_endpoint},
    client::tls::Tls,
    failure::Failure,
    output::say,
};
use drive::{Measurement, measure};
use plan::Plan;
use quorate::wire::Endpoint;
use serde_json::json;
use tokio::task::spawn_blocking;

use crate::args::{Bench, Workload};

/// Default number of connections.
const CONNECTIONS: u32 = 8;
/// Clients that write the keys before reads and transactions.
const FILL_CLIENTS: u32 = 64;

/// Runs `quorate bench --target etcd`.
///
/// # Errors
/// If the endpoints do not respond, or all requests of a measurement failed.
pub async fn run(args: Bench, json: bool) -> Result<(), Failure> {
    let plan = Arc::new(plan(&args)?);
    let channel = cluster::connect(&plan, 1).await?.remove(0);
    let version = cluster::version(&channel).await;
    let endpoints: Vec<_> = plan.endpoints.iter().map(Endpoint::to_string).collect();
    if !json {
        let version = version.as_deref().map_or_else(String::new, |version| format!(", version {version}"));
        say!(
            "{}{version}; values of {} bytes; keys below {}",
            endpoints.join(" "),
            plan.value_bytes,
            plan.prefix
        );
    }
    let result = measure_all(&args, &plan, json).await;
    if args.keep {
        if !json {
            say!("keys kept below {}", plan.prefix);
        }
    } else {
        cluster::clean_up(&channel, &plan.prefix).await?;
    }
    let results: Vec<_> = result?.iter().map(report::json).collect();
    if json {
        say!(
            "{}",
            json!({
                "event": "bench", "target": "etcd", "endpoints": endpoints, "version": version, "prefix": plan.prefix,
                "value_bytes": plan.value_bytes, "keys": plan.keys, "connections": plan.connections,
                "threads": plan.threads, "results": results,
            })
        );
    }
    Ok(())
}

fn plan(args: &Bench) -> Result<Plan, Failure> {
    let endpoints = if args.connection.is_default() {
        (0..DEV_ENDPOINTS).map(|node| dev_endpoint(DEV_HTTP_PORT + ETCD_PORT_OFFSET + node)).collect()
    } else {
        args.connection.endpoints()?
    };
    let prefix = format!("quorate-bench/{:08x}/", fastrand::u32(..));
    let mut plan = Plan::new(endpoints, prefix, args.keys, args.value_bytes as usize);
    plan.tls = tls(&args.connection, &plan.endpoints)?;
    plan.timeout = args.connection.timeout();
    plan.connections = args.etcd.connections.unwrap_or(CONNECTIONS);
    plan.threads = args.etcd.threads.unwrap_or(1);
    plan.warm_up = Duration::from_secs(args.etcd.warm_up.unwrap_or(1));
    plan.seconds = Duration::from_secs(args.seconds);
    plan.rate = args.rate.map(f64::from);
    plan.server_pids = args.etcd.server_pid.clone();
    Ok(plan)
}

fn tls(connection: &Connection, endpoints: &[Endpoint]) -> Result<Option<Tls>, Failure> {
    let identity = connection.tls_cert.as_deref().zip(connection.tls_key.as_deref());
    match &connection.tls_ca {
        Some(authority) => Tls::new(authority, identity).map(Some),
        None if endpoints.iter().any(Endpoint::is_https) => {
            let advice = "name that authority's certificate: --tls-ca FILE";
            Err(Failure::usage("https:// needs the authority that signed the certificate").next(advice))
        }
        None => Ok(None),
    }
}

async fn measure_all(args: &Bench, plan: &Arc<Plan>, json: bool) -> Result<Vec<Measurement>, Failure> {
    let workloads =
        if args.etcd.workload.is_empty() { Workload::DEFAULT.to_vec() } else { args.etcd.workload.clone() };
    if workloads.iter().any(|workload| reads(*workload)) {
        one(plan, Workload::Fill, FILL_CLIENTS).await?;
    }
    if !json {
        say!("\n{}", report::header());
    }
    let mut all = Vec::new();
    for workload in workloads {
        for &clients in &args.clients {
            let measured = one(plan, workload, clients).await?;
            if !json {
                say!("{}", report::line(&measured));
            }
            all.push(measured);
        }
    }
    if !json {
        say!(
            "\ngap: longest time without an answer. cpu, disk, peak memory: of the servers named by --server-pid,"
        );
        say!("per million operations or per operation. own: processor time of these clients.");
    }
    Ok(all)
}

/// Whether the workload needs existing keys.
fn reads(workload: Workload) -> bool {
    matches!(workload, Workload::Range | Workload::SerializableRange | Workload::Mixed | Workload::Txn)
}

async fn one(plan: &Arc<Plan>, workload: Workload, clients: u32) -> Result<Measurement, Failure> {
    let plan = Arc::clone(plan);
    let measured = spawn_blocking(move || measure(&plan, workload, clients)).await;
    let measured = measured.map_err(|error| Failure::error(error.to_string()))??;
    match &measured.tally.first_error {
        Some(status) if measured.tally.done() == 0 => {
            let name = workload.name();
            let reason = cluster::failed(status.clone()).message;
            Err(Failure::error(format!("{name} received only errors: {reason}"))
                .next("check that the endpoints support it"))
        }
        _ => Ok(measured),
    }
}
