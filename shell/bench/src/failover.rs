//! `quorate bench failover`: the time without writes after the cluster's leader was killed.
//!
//! It is measured by a client of the remaining nodes: from the signal to the acknowledgement of a write that began
//! after it. The command kills only processes that it started itself.

use std::time::{Duration, Instant};

use cli_support::{
    args::{PEER_PORT_OFFSET, dev_endpoint},
    client::{Call, connect},
    failure::{Exit, Failure},
    output::{say, say_result},
    status::{self, Overview},
};
use quorate::{
    Client,
    wire::{Endpoint, Transport},
};
use rustix::process::{Pid, Signal, kill_process};
use serde_json::json;
use supervisor::{Apis, DevNodes, Event, EventKind, Layout, Ports, Supervisor};
use tokio::{
    signal::unix::{SignalKind, signal},
    sync::mpsc::UnboundedReceiver,
    time::sleep,
};

use crate::args::Failover;

/// First port that is tried if none is named.
const PORT_FIRST: u16 = 17_400;
/// Longest time for a cluster to become complete.
const WHOLE_WITHIN: Duration = Duration::from_secs(60);
/// Longest time for a write; after it the measurement ends.
const WRITE_WITHIN: Duration = Duration::from_secs(30);
const LOOK_EVERY: Duration = Duration::from_millis(50);
/// Largest random delay between the cluster being complete and a kill, so that kills hit any moment between
/// heartbeats.
const JITTER_MS: u64 = 500;

/// Runs `quorate bench failover`.
///
/// # Errors
/// If the cluster cannot be started, or does not recover from a kill.
pub async fn run(args: Failover, json: bool) -> Result<(), Failure> {
    let mut interrupt = signal(SignalKind::interrupt())?;
    let temporary =
        args.data_dir.is_none().then(|| tempfile::Builder::new().prefix("quorate-failover-").tempdir());
    let temporary = temporary.transpose()?;
    let dir = args.data_dir.clone().or_else(|| temporary.as_ref().map(|dir| dir.path().to_owned()));
    let layout = Layout::open(&dir.expect("one or the other"), Some(args.nodes))?;
    if layout.nodes()?.numbers != DevNodes::founders(args.nodes).numbers {
        return Err(Failure::usage("the nodes of the cluster in this directory have changed")
            .next("name another --data-dir, or leave it out"));
    }
    let ports = match args.http_port {
        Some(base) => Ports::new(base),
        None => free_ports(args.nodes)?,
    };
    let (mut supervisor, events) = Supervisor::start(layout, ports, true, Apis::default()).await?;
    let result = tokio::select! {
        result = measure(&args, &supervisor, events, json) => result,
        _ = interrupt.recv() => Err(Failure::error("interrupted")),
    };
    supervisor.stop();
    supervisor.finished().await;
    let times = result?;
    summarize(times, args.nodes, json);
    Ok(())
}

fn free_ports(nodes: u16) -> Result<Ports, Failure> {
    let bases = (PORT_FIRST..u16::MAX - 3 * PEER_PORT_OFFSET).step_by(usize::from(3 * PEER_PORT_OFFSET));
    let free = bases.map(Ports::new).find(|ports| ports.free(&DevNodes::founders(nodes)).is_ok());
    free.ok_or_else(|| Failure::error("no free ports from 17400 up").next("name one with --http-port"))
}

async fn measure(
    args: &Failover,
    supervisor: &Supervisor,
    mut events: UnboundedReceiver<Event>,
    json: bool,
) -> Result<Vec<Duration>, Failure> {
    let endpoints: Vec<_> =
        (0..args.nodes).map(|node| dev_endpoint(supervisor.ports().http(node).port())).collect();
    let client = connect(Transport::new(), &endpoints, WRITE_WITHIN).explicit();
    let mut times = Vec::new();
    for kill in 1..=args.kills {
        let leader = whole(&client, &endpoints, &mut events).await?;
        sleep(Duration::from_millis(fastrand::u64(..JITTER_MS))).await;
        let survivors =
            (0..args.nodes).filter(|node| *node != leader).map(|node| endpoints[usize::from(node)].clone());
        let survivors = connect(Transport::new(), &survivors.collect::<Vec<_>>(), WRITE_WITHIN);
        let survivors = survivors.explicit().keyspace("default");
        let pid = supervisor.pid(leader).and_then(|pid| Pid::from_raw(pid as i32));
        let pid = pid.ok_or_else(|| Failure::error(format!("node {leader} has no process")))?;
        let killed = Instant::now();
        kill_process(pid, Signal::KILL).map_err(std::io::Error::from)?;
        survivors.put("quorate-bench/failover", kill.to_string()).repeatable().send().await?;
        let took = killed.elapsed();
        times.push(took);
        let ms = took.as_secs_f64() * 1_000.0;
        say_result!(
            json,
            json!({ "event": "failover", "kill": kill, "node": leader, "ms": ms }),
            "kill {kill:>3}: leader was node {leader}, next acknowledged write after {ms:>7.1} ms"
        );
    }
    Ok(times)
}

/// Waits until all nodes are up and none lags, and returns the leader. It waits for the restarted process of a
/// killed node, not for a late status of the old one.
async fn whole(
    client: &Client,
    endpoints: &[Endpoint],
    events: &mut UnboundedReceiver<Event>,
) -> Result<u16, Failure> {
    let until = Instant::now() + WHOLE_WITHIN;
    loop {
        while let Ok(event) = events.try_recv() {
            if let (EventKind::GaveUp { .. }, Some(line)) = (&event.what, event.line()) {
                return Err(Failure::error(line));
            }
        }
        let overview = Overview::of("default", endpoints, status::ask(client, endpoints).await);
        if let Some(leader) = overview.leader_if_whole() {
            return Ok(leader);
        }
        if Instant::now() >= until {
            return Err(Failure::new(Exit::Unavailable, "the cluster did not recover within 60 s")
                .next("keep its logs with --data-dir DIR and look at node-*.log"));
        }
        sleep(LOOK_EVERY).await;
    }
}

fn summarize(mut times: Vec<Duration>, nodes: u16, json: bool) {
    times.sort();
    let ms = |time: Duration| time.as_secs_f64() * 1_000.0;
    let (Some(min), Some(max)) = (times.first().copied(), times.last().copied()) else { return };
    let (median, p90) = (percentile(&times, 50), percentile(&times, 90));
    let kills = times.len();
    if json {
        let summary = json!({
            "event": "failover_summary", "nodes": nodes, "kills": kills,
            "min_ms": ms(min), "median_ms": ms(median), "p90_ms": ms(p90), "max_ms": ms(max),
        });
        say!("{summary}");
        return;
    }
    say!("\ntime from leader kill to the next acknowledged write, {kills} kills, {nodes} nodes:");
    say!(
        "  min {:.0} ms   median {:.0} ms   p90 {:.0} ms   max {:.0} ms",
        ms(min),
        ms(median),
        ms(p90),
        ms(max)
    );
}

/// A percentile by the nearest rank. The median is the average of the middle two.
fn percentile(sorted: &[Duration], percent: usize) -> Duration {
    let count = sorted.len();
    if percent == 50 && count.is_multiple_of(2) {
        return (sorted[count / 2 - 1] + sorted[count / 2]) / 2;
    }
    sorted[(count * percent).div_ceil(100).max(1) - 1]
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn percentiles() {
        let ms = |times: &[u64]| times.iter().map(|ms| Duration::from_millis(*ms)).collect::<Vec<_>>();
        assert_eq!(percentile(&ms(&[1, 2, 3]), 50), Duration::from_millis(2));
        assert_eq!(percentile(&ms(&[1, 2, 4, 5]), 50), Duration::from_millis(3));
        assert_eq!(percentile(&ms(&[1, 2, 3, 4, 5, 6, 7, 8, 9, 10]), 90), Duration::from_millis(9));
        assert_eq!(percentile(&ms(&[7]), 90), Duration::from_millis(7));
    }
}
