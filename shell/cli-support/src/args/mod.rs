//! Flags that many commands have, and the ports of `quorate dev`, to which the flags default.

mod connection;
mod login;
pub mod units;

pub use connection::{Connection, KEYSPACE_DEFAULT, dev_endpoint};
pub use login::{Credential, LOGIN_ADVICE, without_alias};

use std::{ffi::OsStr, os::unix::ffi::OsStrExt};

/// Default HTTP port of the first node of `quorate dev`.
pub const DEV_HTTP_PORT: u16 = 7400;
/// Number of endpoints that are tried if none are named: those of `quorate dev`.
pub const DEV_ENDPOINTS: u16 = 3;
/// Maximum number of nodes in a cluster on one machine. With more, HTTP ports and peer ports would overlap.
pub const DEV_NODES_MAX: u16 = 99;
/// Highest HTTP port of node 0. With a higher port, the Redis API of the last node would have no port.
pub const DEV_HTTP_PORT_MAX: u16 = 65_136;
/// Distance of a node's peer port from its HTTP port.
pub const PEER_PORT_OFFSET: u16 = 100;
/// Distance of a node's etcd API port from its HTTP port.
pub const ETCD_PORT_OFFSET: u16 = 200;
/// Distance of a node's Redis API port from its HTTP port.
pub const REDIS_PORT_OFFSET: u16 = 300;
/// Distance of a node's Kafka API port from its HTTP port.
pub const KAFKA_PORT_OFFSET: u16 = 400;

/// The bytes of an argument, whatever its encoding.
pub fn bytes_of(text: &OsStr) -> Vec<u8> {
    text.as_bytes().to_vec()
}
