//! `quorate dev`: runs a cluster on this machine, each node in a process of its own.
//!
//! Guarantee: no node outlives the command. When a signal stops the command, it stops the nodes and waits for them.
//! When the command is killed, its pipe to each node closes, and the node stops.

mod change;
mod recoveries;

use std::{collections::BTreeSet, time::Duration};

use cli_support::signals::StopSignals;
use supervisor::{Apis, Event, EventKind, Layout, Ports, Supervisor};
use tokio::time::{MissedTickBehavior, interval};

use crate::{
    args::{DEV_HTTP_PORT, Dev},
    failure::{Failure, note},
    output::{coloured_line, say},
};
use recoveries::Recoveries;

/// Interval at which the directory is checked for added and removed nodes.
const FOLLOW_EVERY: Duration = Duration::from_millis(100);

/// Runs `quorate dev` until it is stopped.
///
/// # Errors
/// If the directory or a port cannot be used, or no node remains.
pub async fn run(args: Dev, json: bool) -> Result<(), Failure> {
    if let Some(command) = args.command {
        return change::run(command, &args.data_dir, json).await;
    }
    // Installed before anything starts, so that a signal always stops the nodes in order.
    let mut signals = StopSignals::listen()?;
    let apis = Apis::new(
        args.allowed_hosts,
        args.redis_databases,
        args.redis_sentinel,
        args.redis_sentinel_roles,
        args.redis_cluster_parallel,
        &args.kafka,
    )?;
    let layout = Layout::open(&args.data_dir, args.nodes)?;
    let mut recoveries = Recoveries::before_start(layout.directory().clone())?;
    let (directory, first_nodes) = (layout.directory().clone(), layout.nodes()?.numbers);
    for (node, zone) in first_nodes.iter().zip(args.zones.iter().cycle()) {
        if directory.zone(*node)?.is_none() {
            directory.set_zone(*node, zone)?;
        }
    }
    if !json {
        let nodes = if first_nodes.len() == 1 {
            "one node".to_owned()
        } else {
            format!("{} nodes", first_nodes.len())
        };
        say!("quorate dev: {nodes}, data in {}", directory.path.display());
    }
    let (mut supervisor, mut events) =
        Supervisor::start(layout, Ports::new(args.http_port), !args.no_restart, apis).await?;
    let mut unsettled = first_nodes.clone();
    let mut advice = endpoints_advice(supervisor.ports(), &first_nodes);
    let (mut stopping, mut last_failure) = (false, None);
    let mut ticks = interval(FOLLOW_EVERY);
    ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
    loop {
        let event = tokio::select! {
            Some(event) = events.recv() => event,
            _ = ticks.tick() => {
                // A node that has just stopped for its restart is idle only until the directory is followed.
                let was_idle = supervisor.is_idle();
                if !stopping {
                    follow(&mut supervisor, &mut recoveries, &mut last_failure).await;
                }
                if was_idle && supervisor.is_idle() && events.is_empty() {
                    break;
                }
                continue;
            }
            _ = signals.next() => {
                if stopping {
                    supervisor.kill();
                } else {
                    supervisor.stop();
                    if !json {
                        say!("stopping; the data stays (again to kill)");
                    }
                }
                stopping = true;
                continue;
            }
        };
        show(&event, json);
        if json || stopping || !matches!(event.what, EventKind::Ready { .. } | EventKind::Removed) {
            continue;
        }
        let Some(nodes) = directory.nodes().ok().map(|nodes| nodes.numbers).filter(|it| !it.is_empty())
        else {
            continue;
        };
        let current = endpoints_advice(supervisor.ports(), &nodes);
        if unsettled.remove(&event.node) && unsettled.is_empty() {
            say!("{}", how_to_try(supervisor.ports(), &nodes));
            advice = current;
        } else if event.what == EventKind::Removed
            && unsettled.is_empty()
            && events.is_empty()
            && current != advice
        {
            current.iter().for_each(|advice| say!("other commands reach the nodes after:\n  {advice}"));
            advice = current;
        }
    }
    supervisor.finished().await;
    if stopping {
        return Ok(());
    }
    let log = directory.log(first_nodes.first().copied().unwrap_or(0));
    Err(Failure::error("no node is running any more")
        .next(format!("look at the logs, for example {}", log.display())))
}

/// Follows the directory. A failure does not stop the running nodes, and is reported once.
async fn follow(supervisor: &mut Supervisor, recoveries: &mut Recoveries, last_failure: &mut Option<String>) {
    let recovered = recoveries.follow(supervisor.ports()).await.map_err(Failure::from);
    let failure = supervisor.follow_directory().and(recovered).err();
    if let Some(failure) = failure.as_ref().filter(|failure| last_failure.as_ref() != Some(&failure.message))
    {
        note(&failure.message, failure.next_step.as_deref());
    }
    *last_failure = failure.map(|failure| failure.message);
}

fn show(event: &Event, json: bool) {
    if json {
        say!("{}", event.json());
    } else if let Some(line) = event.line() {
        coloured_line(&line);
    }
}

/// The shell command that names the nodes to other commands; `None` if the default endpoints reach them.
fn endpoints_advice(ports: Ports, nodes: &BTreeSet<u16>) -> Option<String> {
    let is_default =
        ports.http(0).port() == DEV_HTTP_PORT && nodes.iter().take(3).copied().eq((0..3).take(nodes.len()));
    let endpoints: Vec<_> = nodes.iter().map(|node| format!("http://{}", ports.http(*node))).collect();
    (!is_default).then(|| format!("export QUORATE_ENDPOINTS={}", endpoints.join(",")))
}

fn how_to_try(ports: Ports, nodes: &BTreeSet<u16>) -> String {
    let first = nodes.first().copied().unwrap_or(0);
    let mut text = format!("\nConsole: http://{}/ui\n\nTry it, in another terminal:\n", ports.http(first));
    if let Some(advice) = endpoints_advice(ports, nodes) {
        text += &format!("  {advice}\n");
    }
    text += "  quorate put greeting hello\n  quorate get greeting\n  quorate status\n";
    let port = ports.redis(first).port();
    text += &format!("  redis-cli -p {port}     Redis and etcd clients work, too (see --help)\n");
    if let Some(cluster) = ports.redis_cluster(first) {
        text += &format!("  redis-cli -c -p {}  Redis Cluster clients use this port\n", cluster.port());
    }
    if let Some(kafka) = ports.kafka(first) {
        text += &format!("  kcat -b {kafka} -L     Kafka clients use this bootstrap server\n");
    }
    if nodes.len() >= 3 {
        text += "  kill -9 PID        of any node above: reads and writes continue\n";
    }
    if cfg!(debug_assertions) {
        text += "This build is not optimized. To measure speed, use `cargo run --release -- dev`.\n";
    }
    text + "Ctrl-C stops the cluster; its data stays."
}
