//! `quorate dev add` and `remove`: change the cluster that another process runs with `quorate dev`.

use std::{
    fs::File,
    net::{SocketAddr, TcpStream},
    path::Path,
    time::{Duration, Instant},
};

use quorate::{
    Client,
    api::nodes::{Membership, NewNode, Nodes, Removal},
};
use serde_json::json;
use server::{
    ServerConfig,
    tls::{CertificateAuthority, write_file},
};
use supervisor::{DevNodes, Directory, Ports, layout};
use tokio::time::sleep;

use crate::{
    args::{Credential, DEV_HTTP_PORT_MAX, DEV_NODES_MAX, DevAdd, DevCommand, DevRemove, dev_endpoint},
    client::{Call, connect},
    failure::{Exit, Failure, note},
    nodes::{
        self,
        wait::{self, Goal},
    },
    output::{say, tell},
};

/// Time limit of a call. It covers a restart and an election.
const CALL_TIMEOUT: Duration = Duration::from_secs(30);
/// Time within which a node must restart, join or exit.
const STEP_TIMEOUT: Duration = Duration::from_secs(60);
const POLL_EVERY: Duration = Duration::from_millis(100);

/// The cluster of a running `quorate dev`.
struct RunningCluster {
    directory: Directory,
    ports: Ports,
    client: Client,
    json: bool,
    /// The open file whose lock lets one change run at a time.
    _turn: File,
}

/// Runs a subcommand of `quorate dev`.
///
/// # Errors
/// If no `quorate dev` runs in the directory, or the cluster refuses the change.
pub async fn run(command: DevCommand, dir: &Path, json: bool) -> Result<(), Failure> {
    let (DevCommand::Add(DevAdd { credential, .. }) | DevCommand::Remove(DevRemove { credential, .. })) =
        &command;
    let cluster = RunningCluster::find(dir, credential, json)?;
    match command {
        DevCommand::Add(args) => {
            for _ in 0..args.count {
                cluster.add(&args).await?;
            }
        }
        DevCommand::Remove(args) => cluster.remove(args).await?,
    }
    if !json && let Some(advice) = super::endpoints_advice(cluster.ports, &cluster.directory.nodes()?.numbers)
    {
        say!("other commands reach the nodes after:\n  {advice}");
    }
    Ok(())
}

/// The zone with the fewest nodes on one side. In a cluster with zones, the first standby node gets a new zone.
fn default_zone(nodes: &Nodes, is_standby: bool) -> Option<String> {
    let all = || nodes.nodes.iter().filter_map(|node| Some((node.node, node.zone.as_ref()?)));
    let of_side = || all().filter(|(node, _)| nodes.standby_nodes.contains(node) == is_standby);
    let smallest = of_side().min_by_key(|(_, zone)| of_side().filter(|(_, other)| other == zone).count());
    if smallest.is_none() && is_standby && all().next().is_some() {
        return (2..).map(|number| format!("region-{number}")).find(|new| all().all(|(_, zone)| zone != new));
    }
    smallest.map(|(_, zone)| zone.clone())
}

impl RunningCluster {
    fn find(dir: &Path, credential: &Credential, json: bool) -> Result<RunningCluster, Failure> {
        let directory = layout::running(dir)?;
        let turn = File::create(directory.path.join("change.lock"))?;
        turn.lock()?;
        let numbers = directory.nodes()?.numbers;
        let base = numbers.iter().find_map(|node| {
            let http: SocketAddr =
                ServerConfig::from_file(&directory.config(*node)).ok()?.http.parse().ok()?;
            http.port().checked_sub(*node).filter(|base| *base <= DEV_HTTP_PORT_MAX)
        });
        let ports = base.map(Ports::new).ok_or_else(|| {
            Failure::error(format!("no node in {} has a valid configuration", directory.path.display()))
                .next("wait until `quorate dev` has started its nodes, or restart it")
        })?;
        let endpoints: Vec<_> = numbers.iter().map(|node| dev_endpoint(ports.http(*node).port())).collect();
        let client = connect(credential.transport(None, None)?, &endpoints, CALL_TIMEOUT).explicit();
        Ok(RunningCluster { directory, ports, client, json, _turn: turn })
    }

    async fn add(&self, args: &DevAdd) -> Result<(), Failure> {
        let before = nodes::current(&self.client).await?;
        let node = self.free_number(&before)?;
        let new_ports = DevNodes { numbers: [node].into(), has_peers: true };
        self.ports.without_kafka().claim(&new_ports).await.map_err(|(address, error)| {
            Failure::error(format!("node {node} cannot listen on {address}: {error}; nothing was changed"))
                .next("stop the process that uses this port; ss -ltnp shows it")
        })?;
        if self.directory.founders == 1 {
            self.prepare().await?;
        }
        let zone = args.zone.clone().or_else(|| default_zone(&before, args.standby));
        let new = NewNode { peer: self.ports.peer(node).to_string(), zone, ..NewNode::default() };
        let invitation = nodes::invitation(&self.client, node.into(), &new, args.standby, args.data);
        let token = nodes::submit(invitation).await?.into_result().token;
        let token = token.ok_or_else(|| {
            Failure::error(format!("another process has joined as node {node}")).next("repeat this command")
        })?;
        if let Some(zone) = &new.zone {
            self.directory.set_zone(node, zone)?;
        }
        write_file(&self.directory.token(node), &token.0)
            .map_err(|error| Failure::error(error.to_string()))?;
        let has_joined = |nodes: &Nodes| nodes.get(node.into()).is_none_or(|listed| listed.replica.is_some());
        self.until(node, "join", has_joined).await?;
        let nodes = wait::until(&self.client, Goal::Joined(node.into()), self.json).await?;
        self.report("added", node, &nodes)
    }

    /// The next number that no other node of the cluster has. An interrupted command may have invited it already.
    fn free_number(&self, nodes: &Nodes) -> Result<u16, Failure> {
        let is_free = |node: &u16| {
            let peer = Some(self.ports.peer(*node).to_string());
            nodes
                .get((*node).into())
                .is_none_or(|listed| listed.membership == Membership::Invited && listed.peer == peer)
        };
        (self.directory.next_number()?..DEV_NODES_MAX).find(is_free).ok_or_else(|| {
            Failure::error(format!("this cluster has used all {DEV_NODES_MAX} node numbers"))
                .next("start a new cluster in another --data-dir")
        })
    }

    /// Opens the only founder's port for peers, unless that was done before. `quorate dev` restarts the node when it
    /// finds the authority.
    async fn prepare(&self) -> Result<(), Failure> {
        if !self.directory.nodes()?.has_peers {
            CertificateAuthority::open_or_create(&self.directory.tls())
                .map_err(|error| Failure::error(error.to_string()))?;
            if !self.json {
                tell!("node 0 restarts with a certificate and a port for peers");
            }
        }
        self.until(0, "restart", |nodes| nodes.get(0).is_none_or(|first| first.peer.is_some())).await
    }

    /// Waits for a step that `quorate dev` takes with a node.
    async fn until(&self, node: u16, step: &str, is_done: impl Fn(&Nodes) -> bool) -> Result<(), Failure> {
        let began = Instant::now();
        while !self.client.nodes().send().await.is_ok_and(|nodes| is_done(&nodes)) {
            if began.elapsed() > STEP_TIMEOUT {
                let message = format!("node {node} did not {step} within {} s", STEP_TIMEOUT.as_secs());
                let next = format!(
                    "look at the output of `quorate dev`, and at {}",
                    self.directory.log(node).display()
                );
                return Err(Failure::new(Exit::Unavailable, message).next(next));
            }
            sleep(POLL_EVERY).await;
        }
        Ok(())
    }

    async fn remove(&self, DevRemove { node, loss, below_three, .. }: DevRemove) -> Result<(), Failure> {
        let is_running = self.directory.nodes()?.numbers.contains(&node);
        if !is_running && !self.directory.config(node).exists() {
            return Err(Failure::usage(format!("`quorate dev` has no node {node}; nothing was done"))
                .next("`quorate node list` shows the nodes"));
        }
        let removal =
            Removal { lost: loss.lost, accept_data_loss: loss.accept_data_loss, below_three, dry_run: false };
        let change = nodes::submit(self.client.remove_node(node.into(), &removal)).await?;
        if !self.json {
            nodes::losses(&change).iter().for_each(|loss| note(loss, None));
        }
        let nodes = wait::until(&self.client, Goal::Removed(node.into()), self.json).await?;
        self.directory.mark_removed(node)?;
        if is_running {
            let http = self.ports.http(node);
            self.until(node, "exit", |_| TcpStream::connect_timeout(&http, POLL_EVERY).is_err()).await?;
        }
        self.report("removed", node, &nodes)
    }

    fn report(&self, event: &str, node: u16, nodes: &Nodes) -> Result<(), Failure> {
        let url = |node: &u16| format!("http://{}", self.ports.http(*node));
        let numbers = self.directory.nodes()?.numbers;
        let endpoints: Vec<String> = numbers.iter().map(url).collect();
        if self.json {
            let (http, cluster) = (url(&node), nodes);
            say!(
                "{}",
                json!({ "event": event, "node": node, "http": http, "endpoints": endpoints, "cluster": cluster })
            );
        } else {
            say!("{}", nodes::standing(nodes, node.into()));
        }
        Ok(())
    }
}
