//! `quorate dev`: runs a cluster on this machine, each node in a process of its own.
//!
//! Guarantee: no node outlives the command. When a signal stops the command, it stops the nodes and waits for them.
//! When the command is killed, its pipe to each node closes, and the node stops.

mod apis;
mod events;
mod layout;
mod patience;
mod ports;
mod process;
mod supervisor;

pub use apis::Apis;
pub use events::{Event, EventKind};
pub use layout::Layout;
pub use ports::Ports;
pub use supervisor::Supervisor;

use std::collections::BTreeSet;

use tokio::signal::unix::{Signal, SignalKind, signal};

use crate::{
    args::Dev,
    failure::Failure,
    output::{coloured_line, say},
};

/// Runs `quorate dev` until it is stopped.
///
/// # Errors
/// If the directory or a port cannot be used, or no node remains.
pub async fn run(args: Dev, json: bool) -> Result<(), Failure> {
    // Installed before anything starts, so that a signal always stops the nodes in order.
    let (mut interrupt, mut terminate) = (signal(SignalKind::interrupt())?, signal(SignalKind::terminate())?);
    let apis = Apis::of(&args)?;
    let layout = Layout::open(&args.data_dir, args.nodes)?;
    if !json {
        let nodes =
            if layout.nodes() == 1 { "one node".to_owned() } else { format!("{} nodes", layout.nodes()) };
        say!("quorate dev: {nodes}, data in {}", layout.dir().display());
    }
    let (mut supervisor, mut events) =
        Supervisor::start(layout, Ports::new(args.http_port), !args.no_restart, &apis).await?;
    let mut unsettled: BTreeSet<u16> = (0..supervisor.layout().nodes()).collect();
    let mut stopping = false;
    loop {
        let event = tokio::select! {
            event = events.recv() => event,
            () = either(&mut interrupt, &mut terminate) => {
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
        // The channel closes when the last node's task has ended.
        let Some(event) = event else { break };
        show(&event, json);
        if matches!(event.what, EventKind::Ready { .. })
            && unsettled.remove(&event.node)
            && unsettled.is_empty()
            && !json
        {
            say!("{}", how_to_try(&supervisor, args.http_port));
        }
    }
    supervisor.finished().await;
    if stopping {
        return Ok(());
    }
    let log = supervisor.layout().log_file(0);
    Err(Failure::error("no node is running any more")
        .next(format!("look at the logs, for example {}", log.display())))
}

async fn either(interrupt: &mut Signal, terminate: &mut Signal) {
    tokio::select! {
        _ = interrupt.recv() => {}
        _ = terminate.recv() => {}
    }
}

fn show(event: &Event, json: bool) {
    if json {
        say!("{}", event.json());
    } else if let Some(line) = event.line() {
        coloured_line(&line);
    }
}

fn how_to_try(supervisor: &Supervisor, base: u16) -> String {
    let nodes = supervisor.layout().nodes();
    let endpoints: Vec<_> =
        (0..nodes).map(|node| format!("http://{}", supervisor.ports().http(node))).collect();
    let mut text = "\nTry it, in another terminal:\n".to_owned();
    if base != crate::args::DEV_HTTP_PORT {
        text += &format!("  export QUORATE_ENDPOINTS={}\n", endpoints.join(","));
    }
    text += "  quorate put greeting hello\n  quorate get greeting\n  quorate status\n";
    let port = supervisor.ports().redis(0).port();
    text += &format!("  redis-cli -p {port}     Redis and etcd clients work, too (see --help)\n");
    if let Some(kafka) = supervisor.ports().kafka(0) {
        text += &format!("  kcat -b {kafka} -L     Kafka clients use this bootstrap server\n");
    }
    if nodes >= 3 {
        text += "  kill -9 PID        of any node above: reads and writes continue\n";
    }
    if cfg!(debug_assertions) {
        text += "This build is not optimized. To measure speed, use `cargo run --release -- dev`.\n";
    }
    text + "Ctrl-C stops the cluster; its data stays."
}
