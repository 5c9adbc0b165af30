//! Chooses the ports of a development cluster, and checks that they are free.

use std::{
    io::{self, ErrorKind},
    net::{Ipv4Addr, SocketAddr, TcpListener},
    time::{Duration, Instant},
};

use cli_support::{
    args::{DEV_NODES_MAX, ETCD_PORT_OFFSET, KAFKA_PORT_OFFSET, PEER_PORT_OFFSET, REDIS_PORT_OFFSET},
    failure::Failure,
    output::tell,
};

use super::DevNodes;

/// Time to wait for the end of nodes from an earlier start.
const GOING_AWAY: Duration = Duration::from_secs(2);
const LOOK_EVERY: Duration = Duration::from_millis(50);

/// The ports of a cluster, where `base` is the HTTP port of node 0.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Ports {
    base: u16,
    has_kafka: bool,
}

impl Ports {
    /// Ports from `base` on. The command line limits `base` and the number of nodes.
    pub fn new(base: u16) -> Ports {
        Ports { base, has_kafka: base.checked_add(KAFKA_PORT_OFFSET + DEV_NODES_MAX - 1).is_some() }
    }

    /// Address of a node's HTTP API.
    pub fn http(self, node: u16) -> SocketAddr {
        (Ipv4Addr::LOCALHOST, self.base + node).into()
    }

    /// Address of a node for peers.
    pub fn peer(self, node: u16) -> SocketAddr {
        (Ipv4Addr::LOCALHOST, self.base + PEER_PORT_OFFSET + node).into()
    }

    /// Address of a node's etcd API.
    pub fn etcd(self, node: u16) -> SocketAddr {
        (Ipv4Addr::LOCALHOST, self.base + ETCD_PORT_OFFSET + node).into()
    }

    /// Address of a node's Redis API.
    pub fn redis(self, node: u16) -> SocketAddr {
        (Ipv4Addr::LOCALHOST, self.base + REDIS_PORT_OFFSET + node).into()
    }

    /// Address of a node's Kafka API; `None` if its ports are taken, or above the highest port.
    pub fn kafka(self, node: u16) -> Option<SocketAddr> {
        self.has_kafka.then(|| (Ipv4Addr::LOCALHOST, self.base + KAFKA_PORT_OFFSET + node).into())
    }

    /// The same ports without those of the Kafka API.
    pub fn without_kafka(self) -> Ports {
        Ports { has_kafka: false, ..self }
    }

    /// Checks that all ports of these nodes are free, and waits for them for a moment. Returns the ports to use: a
    /// cluster starts without the Kafka API if only those ports are taken.
    ///
    /// # Errors
    /// The first port in use.
    pub async fn check(self, nodes: &DevNodes) -> Result<Ports, Failure> {
        let until = Instant::now() + GOING_AWAY;
        while let Err((address, error)) = self.free(nodes) {
            if error.kind() != ErrorKind::AddrInUse {
                return Err(Failure::error(format!("cannot listen on {address}: {error}"))
                    .next("choose other ports, for example --http-port 17400"));
            }
            if Instant::now() >= until {
                let without_kafka = self.without_kafka();
                if without_kafka.free(nodes).is_ok() {
                    tell!(
                        "warning: port {} is in use, so the Kafka API is off; free it, or change --http-port",
                        address.port()
                    );
                    return Ok(without_kafka);
                }
                return Err(Failure::error(format!("port {} is in use by another process", address.port()))
                    .next("stop that process (ss -ltnp shows it), or choose other ports, for example --http-port 17400"));
            }
            tokio::time::sleep(LOOK_EVERY).await;
        }
        Ok(self)
    }

    /// Tries to bind every port, and releases it.
    ///
    /// # Errors
    /// The first address that cannot be bound, with the reason.
    pub fn free(self, nodes: &DevNodes) -> Result<(), (SocketAddr, io::Error)> {
        let peers = nodes.numbers.iter().filter(|_| nodes.has_peers).map(|node| self.peer(*node));
        let doors = nodes.numbers.iter().flat_map(|&node| {
            [self.http(node), self.etcd(node), self.redis(node)].into_iter().chain(self.kafka(node))
        });
        for address in doors.chain(peers) {
            TcpListener::bind(address).map_err(|error| (address, error))?;
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn http_and_peer_ports_never_meet() {
        let ports = Ports::new(7400);
        assert_eq!((ports.http(2).port(), ports.peer(2).port()), (7402, 7502));
        let last = DEV_NODES_MAX - 1;
        assert!(ports.http(last).port() < ports.peer(0).port());
        assert!(ports.peer(last).port() < ports.etcd(0).port());
        assert!(ports.etcd(last).port() < ports.redis(0).port());
        assert!(ports.redis(last).port() < ports.kafka(0).unwrap().port());
    }

    #[test]
    fn a_taken_port_is_named() {
        let taken = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).expect("a free port");
        let port = taken.local_addr().expect("bound").port();
        let (address, error) = Ports::new(port).free(&DevNodes::founders(1)).expect_err("it is taken");
        assert_eq!((address.port(), error.kind()), (port, ErrorKind::AddrInUse));
    }
}
