//! The nodes that a cluster port names to its clients: those that have such a port, and that respond.

use std::{collections::BTreeMap, net::SocketAddr, time::Duration};

use futures_util::future::join_all;
use gateway::{ClusterPort, Gateway};
use tokio::{
    sync::watch,
    time::{Instant, sleep_until, timeout_at},
};
use types::{NodeId, shard::SLOTS};

/// Interval at which each peer is asked for its port.
const ASK_EVERY: Duration = Duration::from_secs(1);
/// Time after its last answer for which a peer counts as alive.
const ALIVE_FOR: Duration = Duration::from_secs(3);

/// A node as a master of Redis Cluster.
#[derive(Clone, Debug)]
pub(super) struct Master {
    pub(super) node: NodeId,
    pub(super) host: String,
    pub(super) port: u16,
    /// The slot that the node gets while it has no shard. Clients forget a master without slots, and then cannot fail
    /// over to it.
    pub(super) spare_slot: u16,
}

/// This node's cluster port, and its knowledge of the other nodes' ports.
#[derive(Debug)]
pub(crate) struct Masters {
    gateway: Gateway,
    listen_address: SocketAddr,
    own: ClusterPort,
    began: Instant,
    /// Each peer's last answer, with its arrival.
    answers: watch::Sender<BTreeMap<NodeId, (Option<ClusterPort>, Instant)>>,
}

impl Masters {
    /// Announces the port until the value is dropped.
    pub(crate) fn new(gateway: Gateway, listen_address: SocketAddr, own: ClusterPort) -> Masters {
        gateway.announce_cluster_port(Some(own.clone()));
        Masters { gateway, listen_address, own, began: Instant::now(), answers: watch::Sender::default() }
    }

    pub(crate) fn listen_address(&self) -> SocketAddr {
        self.listen_address
    }

    /// Asks the peers for their ports, until the future is dropped.
    pub(crate) async fn follow_peers(&self) {
        loop {
            let (peers, deadline) = (self.peers(), Instant::now() + ASK_EVERY);
            self.answers.send_modify(|answers| answers.retain(|node, _| peers.contains(node)));
            let ask = |peer| async move {
                if let Some(port) = self.gateway.ask_cluster_port(peer, deadline).await {
                    self.answers.send_modify(|answers| _ = answers.insert(peer, (port, Instant::now())));
                }
            };
            join_all(peers.into_iter().map(ask)).await;
            sleep_until(deadline).await;
        }
    }

    /// Waits just after the start for the peers' ports, so that a client does not learn only this node.
    pub(super) async fn await_peers(&self) {
        let (peers, mut answers) = (self.peers(), self.answers.subscribe());
        let all = answers
            .wait_for(|answers| peers.iter().all(|peer| matches!(answers.get(peer), Some((Some(_), _)))));
        let _ = timeout_at(self.began + ALIVE_FOR, all).await;
    }

    /// The masters in the order of their nodes. This node is always among them.
    pub(super) fn list(&self) -> Vec<Master> {
        let (mut nodes, own_node) = (self.peers(), self.gateway.node_id());
        nodes.push(own_node);
        nodes.sort_unstable();
        let answers = self.answers.borrow();
        let alive = 1 + answers.values().filter(|(_, at)| at.elapsed() < ALIVE_FOR).count();
        // A node that is cut off must not make its clients forget the majority.
        let is_cut_off = 2 * alive <= nodes.len();
        let port_of_peer = |node| {
            let (port, _) = answers.get(&node).filter(|(_, at)| is_cut_off || at.elapsed() < ALIVE_FOR)?;
            // A redirection to this node's own address, such as a loopback address, would never end.
            port.as_ref().filter(|port| port.keyspace == self.own.keyspace && **port != self.own)
        };
        let master = |(node, spare_slot)| {
            let ClusterPort { host, port, .. } =
                if node == own_node { &self.own } else { port_of_peer(node)? };
            Some(Master { node, host: host.clone(), port: *port, spare_slot })
        };
        nodes.into_iter().zip((0..SLOTS).rev()).filter_map(master).collect()
    }

    fn peers(&self) -> Vec<NodeId> {
        let Ok(view) = self.gateway.view() else { return Vec::new() };
        view.topology().borrow().peers_of(self.gateway.node_id()).collect()
    }
}

impl Drop for Masters {
    fn drop(&mut self) {
        self.gateway.announce_cluster_port(None);
    }
}
