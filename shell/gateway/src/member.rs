//! A member of the cluster in the configuration, and the addresses at which clients reach it.

use serde::{Deserialize, Serialize};
use types::{NodeId, topology::NodeAddresses};

/// A member of the cluster, as other members reach it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Member {
    /// The member's node number.
    pub node: u64,
    /// `host:port` at which other members reach this member. Required if there are several members.
    pub peer: Option<String>,
    /// `host:port` of the member's HTTP API, as shown in the node status.
    pub http: Option<String>,
    /// `host:port` of the member's etcd API. etcd clients receive this address when they list the members.
    pub etcd: Option<String>,
    /// `host:port` at which Kafka clients reach the member. By default, the host is taken from the member's `peer`
    /// address, and the port is taken from `kafka.listen`.
    pub kafka: Option<String>,
    /// Name of the member's zone. A zone is a set of nodes that are close to each other. Clients can prefer to read
    /// from nodes in their own zone.
    pub zone: Option<String>,
}

impl Member {
    /// A node with these addresses.
    pub fn at(node: NodeId, addresses: NodeAddresses) -> Member {
        let NodeAddresses { peer, peer_scheme: _, http, etcd, kafka, zone } = addresses;
        Member { node: node.0, peer, http, etcd, kafka, zone }
    }

    /// The member's addresses and zone.
    pub fn addresses(&self) -> NodeAddresses {
        let Member { peer, http, etcd, kafka, zone, .. } = self.clone();
        NodeAddresses { peer, peer_scheme: None, http, etcd, kafka, zone }
    }
}

/// Address at which clients reach a listener. If it listens on all addresses, this is the peer address with the
/// listener's port.
pub fn reachable(listen: &str, peer: Option<&str>) -> Option<String> {
    if names_host(listen) {
        return Some(listen.to_owned());
    }
    let ((_, port), (host, _)) = (listen.rsplit_once(':')?, peer?.rsplit_once(':')?);
    Some(format!("{host}:{port}")).filter(|address| names_host(address))
}

/// Whether an address has a host, unlike `0.0.0.0:2379`.
pub fn names_host(address: &str) -> bool {
    let host = address.rsplit_once(':').map_or(address, |(host, _)| host);
    !matches!(host, "" | "0.0.0.0" | "::" | "[::]")
}
