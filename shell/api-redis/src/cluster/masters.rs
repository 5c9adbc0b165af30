//! The nodes that a cluster port or a sentinel names to its clients: those that have a port of the same kind.

use std::{
    collections::BTreeMap,
    net::SocketAddr,
    sync::{Mutex, PoisonError},
    time::Duration,
};

use futures_util::future::join_all;
use gateway::{ClusterPort, Gateway, RedisDiscovery};
use tokio::{
    sync::watch,
    time::{Instant, sleep_until, timeout_at},
};
use types::{NodeId, shard::SLOTS};

/// Interval at which each peer is asked for its port.
const ASK_EVERY: Duration = Duration::from_secs(1);
/// Time after its last answer for which a peer counts as alive.
const ALIVE_FOR: Duration = Duration::from_secs(3);

/// A node as a master of Redis Cluster or Sentinel.
#[derive(Clone, Debug)]
pub(super) struct Master {
    pub(super) node: NodeId,
    pub(super) host: String,
    pub(super) port: u16,
    pub(super) is_up: bool,
    /// The slot that the node keeps, whichever shards it leads. Clients forget a master without slots, and Redisson
    /// closes its pool for good if a master exchanges all its slots at once.
    pub(super) spare_slot: u16,
}

/// A peer's last answer.
#[derive(Debug)]
struct PeerPort {
    /// The last port that the peer has announced.
    port: Option<ClusterPort>,
    is_open: bool,
    arrived: Instant,
}

/// This node's shards when a client last asked, and their epoch.
#[derive(Debug, Default)]
struct Ownership {
    shards: Vec<u32>,
    epoch: u64,
}

/// This node's port, and its knowledge of the other nodes' ports.
#[derive(Debug)]
pub(crate) struct Masters {
    gateway: Gateway,
    discovery: RedisDiscovery,
    listen_address: SocketAddr,
    own: ClusterPort,
    began: Instant,
    answers: watch::Sender<BTreeMap<NodeId, PeerPort>>,
    ownership: Mutex<Ownership>,
}

impl Masters {
    /// Announces the port until the value is dropped.
    pub(crate) fn new(
        gateway: Gateway,
        discovery: RedisDiscovery,
        listen_address: SocketAddr,
        own: ClusterPort,
    ) -> Masters {
        gateway.announce_cluster_port(discovery, Some(own.clone()));
        Masters {
            gateway,
            discovery,
            listen_address,
            own,
            began: Instant::now(),
            answers: watch::Sender::default(),
            ownership: Mutex::default(),
        }
    }

    pub(crate) fn listen_address(&self) -> SocketAddr {
        self.listen_address
    }

    pub(super) fn keyspace(&self) -> &str {
        &self.own.keyspace
    }

    /// Asks the peers for their ports, until the future is dropped.
    pub(crate) async fn follow_peers(&self) {
        loop {
            let (peers, deadline) = (self.peers(), Instant::now() + ASK_EVERY);
            self.answers.send_modify(|answers| answers.retain(|node, _| peers.contains(node)));
            let ask = |peer| async move {
                if let Some(port) = self.gateway.ask_cluster_port(self.discovery, peer, deadline).await {
                    self.answers.send_modify(|answers| {
                        let is_open = port.is_some();
                        let port = port.or_else(|| answers.remove(&peer)?.port);
                        answers.insert(peer, PeerPort { port, is_open, arrived: Instant::now() });
                    });
                }
            };
            join_all(peers.into_iter().map(ask)).await;
            sleep_until(deadline).await;
        }
    }

    /// Waits just after the start for the peers' ports, so that a client does not learn only this node.
    pub(super) async fn await_peers(&self) {
        let (peers, mut answers) = (self.peers(), self.answers.subscribe());
        let all = answers.wait_for(|answers| {
            peers.iter().all(|peer| answers.get(peer).is_some_and(|answer| answer.is_open))
        });
        let _ = timeout_at(self.began + ALIVE_FOR, all).await;
    }

    /// Notes this node's shards, and returns a number that grows with each change of them. The wall clock keeps the
    /// number from repeating after a restart.
    pub(super) fn epoch(&self, shards: &[u32], now_ms: u64) -> u64 {
        let mut known = self.ownership.lock().unwrap_or_else(PoisonError::into_inner);
        if known.shards != shards || known.epoch == 0 {
            *known = Ownership { shards: shards.to_vec(), epoch: (known.epoch + 1).max(now_ms / 1_000) };
        }
        known.epoch
    }

    /// The masters that respond, in the order of their nodes. This node is always among them.
    pub(super) fn list(&self) -> Vec<Master> {
        self.known().into_iter().filter(|master| master.is_up).collect()
    }

    /// The other nodes among these masters.
    pub(crate) fn others(&self) -> impl Iterator<Item = NodeId> {
        self.list().into_iter().map(|master| master.node).filter(|node| *node != self.gateway.node_id())
    }

    /// All members whose port this node has learned. Some clients follow no redirection to a node that was missing
    /// from their first list.
    pub(super) fn known(&self) -> Vec<Master> {
        let (mut nodes, own_node) = (self.peers(), self.gateway.node_id());
        nodes.push(own_node);
        nodes.sort_unstable();
        let answers = self.answers.borrow();
        // A killed node must lose its spare slot by the time its shards have new leaders. Clients read the slots at
        // that moment, and would later send it their commands for all masters.
        let is_alive = |node: NodeId, arrived: &Instant| {
            arrived.elapsed() < ALIVE_FOR
                && self.gateway.known_members().is_some_and(|members| members.is_connected(node))
        };
        let alive = 1 + answers.iter().filter(|(node, answer)| is_alive(**node, &answer.arrived)).count();
        // A node that is cut off must not make its clients forget the majority.
        let is_cut_off = 2 * alive <= nodes.len();
        let port_of_peer = |node| {
            let PeerPort { port, is_open, arrived } = answers.get(&node)?;
            // A redirection to this node's own address, such as a loopback address, would never end.
            let port =
                port.as_ref().filter(|port| port.keyspace == self.own.keyspace && **port != self.own)?;
            Some((port, *is_open && (is_cut_off || is_alive(node, arrived))))
        };
        let master = |node: NodeId| {
            let spare_slot = SLOTS - 1 - (node.0 % u64::from(SLOTS)) as u16;
            let (ClusterPort { host, port, .. }, is_up) =
                if node == own_node { (&self.own, true) } else { port_of_peer(node)? };
            Some(Master { node, host: host.clone(), port: *port, is_up, spare_slot })
        };
        nodes.into_iter().filter_map(master).collect()
    }

    /// The silent peer that answered last. After a partition, it is the likeliest to be with the majority.
    pub(super) fn last_silenced(&self) -> Option<Master> {
        let answered = |master: &Master| self.answers.borrow().get(&master.node).map(|answer| answer.arrived);
        let is_silent = |master: &Master| answered(master).is_some_and(|at| at.elapsed() >= ALIVE_FOR);
        self.known().into_iter().filter(is_silent).max_by_key(answered)
    }

    /// The other nodes of the primary side. A client learns of a standby node only from that node itself.
    fn peers(&self) -> Vec<NodeId> {
        let Ok(view) = self.gateway.view() else { return Vec::new() };
        let topology = view.topology().borrow();
        topology.peers_of(self.gateway.node_id()).filter(|node| !topology.is_standby(*node)).collect()
    }
}

impl Drop for Masters {
    fn drop(&mut self) {
        self.gateway.announce_cluster_port(self.discovery, None);
    }
}
