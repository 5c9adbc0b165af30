//! Configuration of a server: a TOML file, or the same values from the command line.
//!
//! An unknown key is an error that names the nearest known one; nothing is ignored.

mod announced;
mod apis;
mod declaration;
mod discovery;
mod joining;
#[cfg(test)]
mod joining_tests;
mod kafka;
mod kafka_door;
pub mod optional_port;
mod overrides;
mod reading;
mod redis;
#[cfg(test)]
mod reference;
mod secrets;
#[cfg(test)]
mod tests;
mod unknown;

use std::{io, path::PathBuf};

use serde::{Deserialize, Serialize};
use types::{ClusterId, NodeId, limits::KEYSPACES_MAX, tunables::InvalidSetting};

use declaration::{settings, within};

pub use discovery::Discovery;
pub use gateway::{
    KEYSPACE_DEFAULT,
    access::KubernetesKeys,
    member::Member,
    tls::{ClientCertificates, DoorCertificates},
};
pub use kafka_door::KafkaDoor;
pub use redis::RedisDoor;
pub use secrets::SecretsFile;
pub use types::{machine_limits::LimitsConfig, timing::TimingConfig};

/// Default port of a node's HTTP API. The next local node uses the port after it.
pub const HTTP_PORT_DEFAULT: u16 = 7400;
/// Longest name of a zone.
const ZONE_BYTES_MAX: usize = 64;

/// Errors in a configuration. The server has not started anything.
#[derive(Debug, thiserror::Error)]
pub enum ConfigError {
    /// The file cannot be read.
    #[error("configuration {path}: {source}", path = path.display())]
    Read {
        /// Path of the file.
        path: PathBuf,
        /// Error of the operating system.
        source: io::Error,
    },
    /// The text is not TOML, or a value has the wrong type.
    #[error("configuration: {0}")]
    Parse(#[from] toml::de::Error),
    /// The key does not exist.
    #[error("configuration: unknown key `{key}`; {advice}")]
    UnknownKey {
        /// The key as written, with its tables.
        key: String,
        /// The nearest known key, or all of them.
        advice: String,
    },
    /// A duration or a size is invalid.
    #[error("configuration: {0}")]
    Quantity(spelling::SettingError),
    /// A value is invalid.
    #[error("configuration: {key}: {reason}")]
    Value {
        /// The key.
        key: &'static str,
        /// The reason, and what a valid value looks like.
        reason: String,
    },
}

impl From<InvalidSetting> for ConfigError {
    fn from(InvalidSetting { key, reason }: InvalidSetting) -> ConfigError {
        value(key, reason)
    }
}

impl ConfigError {
    /// Whether the configuration's own text is at fault. Another program may still deliver or correct a file that it names.
    pub fn is_permanent(&self) -> bool {
        !matches!(
            self,
            ConfigError::Read { .. }
                | ConfigError::Value {
                    key: "http_tokens_file"
                        | "join_token_file"
                        | "redis.password_file"
                        | "root_password_file",
                    ..
                }
        )
    }
}

/// Files of this node's identity among its peers, PEM.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct TlsFiles {
    /// Certificate of the cluster's certificate authority (CA). While the CA is being replaced, the file has the old
    /// and the new certificate.
    pub authority: PathBuf,
    /// This node's certificate.
    pub certificate: PathBuf,
    /// Private key of the certificate.
    pub key: PathBuf,
}

settings! {
    /// Configuration of a server.
    pub struct ServerConfig in "" {
        /// The cluster's ID: 32 hexadecimal digits. A join token provides it.
        pub cluster: String;
        /// This node's number, as listed in `members`. The value `"hostname"` takes the number from the end of the host
        /// name. A join token provides the number.
        pub node: u64;
        /// Directory of the node's files. It is created if it does not exist.
        pub data_dir: PathBuf;
    } with defaults {
        /// `host:port` of the HTTP API; port 0 selects a free port.
        pub http: String = format!("127.0.0.1:{HTTP_PORT_DEFAULT}");
        /// Whether clients of other machines may use an API that requires no credential. Anybody who reaches its port
        /// can then read and change everything. Data that another API protects stays closed.
        pub allow_anonymous: bool = false;
        /// Whether clients of other machines may send passwords and tokens to an API without TLS. Anybody who can read
        /// the network can then log in as these clients.
        pub allow_plaintext: bool = false;
        /// TLS of the HTTP API. Without it, connections are not encrypted.
        pub http_tls: Option<DoorCertificates> = None;
        /// File with the bearer tokens that HTTP clients may use, one per line. Each request must carry one of these
        /// tokens or the credential of a stored user, except `/healthz`, `/readyz` and `/servez`. Without the file,
        /// clients of other machines need another credential, or `allow_anonymous`.
        pub http_tokens_file: Option<PathBuf> = None;
        /// File whose first line is the first password of the user `root`. A new cluster then enforces access control
        /// before it admits a client. Later starts do not reset the password. Set it on all founders.
        pub root_password_file: Option<PathBuf> = None;
        /// Host names that clients may use to address this node's HTTP and etcd APIs. `localhost` and IP addresses are
        /// always allowed. Requests for any other host name are rejected, which prevents DNS rebinding attacks. Without
        /// this setting, an API with neither logins nor TLS accepts the hosts of the node's own addresses, and the
        /// others accept every name.
        pub allowed_hosts: Option<Vec<String>> = None,
            check |names| names.iter().flatten().try_for_each(|name| check_host_name(name));
        /// Whether the HTTP API serves the console at `/ui`.
        pub console: bool = true;
        /// Maximum number of open connections to each client API. Additional connections wait to be accepted.
        pub http_connections_max: usize = 4_096, check within(1..);
        /// `host:port` of the etcd API. Without this setting, the etcd API is disabled.
        pub etcd: Option<String> = None;
        /// The keyspace that the etcd API serves.
        pub etcd_keyspace: String = KEYSPACE_DEFAULT.to_owned();
        /// TLS of the etcd API. Without it, connections are not encrypted.
        pub etcd_tls: Option<DoorCertificates> = None;
        /// Interval between progress notifications on an idle etcd watch, in milliseconds. A watch receives progress
        /// notifications only if its client asked for them.
        pub etcd_progress_ms: u64 = 10 * 60 * 1_000, check |ms| {
            within(100..)(ms)
                .map_err(|rule| format!("{rule}: every watch with progress notifications receives one in this interval"))
        };
        /// Whether every client of the etcd API may add, promote, update and remove members. Otherwise only etcd's user
        /// `root` may.
        pub etcd_member_changes: bool = false;
        /// The Redis API. Without it, the API is off.
        pub redis: Option<RedisDoor> = None;
        /// The Kafka API. Without it, the API is off.
        pub kafka: Option<KafkaDoor> = None;
        /// The source of the keys of Kubernetes' service accounts.
        pub kubernetes_keys: Option<KubernetesKeys> = None;
        /// `host:port` on which the node listens for peers. The default is the node's own `peer` address in `members`.
        pub peer_listen: Option<String> = None;
        /// Whether messages to peers are compressed (LZ4). Without this key, only messages between a standby node and
        /// the primary side are compressed. With `false`, the node's peers do not compress their messages to it either.
        pub compress: Option<bool> = None;
        /// Duration from which `quorate slow` lists a request, in milliseconds. With 0, every request is slow.
        pub slow_request_ms: u64 = 100;
        /// Keyspaces to create when a new cluster first starts.
        pub keyspaces: Vec<String> = vec![KEYSPACE_DEFAULT.to_owned()],
            check |names| check_keyspaces(names);
        /// The nodes that found the cluster, including this one. If empty, this node is the only one. Once the nodes
        /// have changed, the list only provides addresses, and may be stale or absent.
        pub members: Vec<Member> = Vec::new();
        /// Peer addresses of an existing cluster. On an empty data directory, the node contacts them and waits to be
        /// admitted, instead of founding a new cluster. Even an empty list prevents the founding. A cluster that began
        /// as a single node needs this key to accept further nodes.
        pub join: Option<Vec<String>> = None,
            check |peers| peers.iter().flatten().try_for_each(|peer| split_address(peer).map(drop));
        /// File with the token from `quorate node add`. It implies `join`. The node keeps a copy in its data directory,
        /// so the file is needed again only after the loss of that directory.
        pub join_token_file: Option<PathBuf> = None;
        /// Whether a new node may get the number of a removed node, whose certificate then stays valid. `[discovery]`
        /// implies it, since its numbers come from host names.
        pub reuse_node_numbers: bool = false;
        /// Templates of the members' addresses.
        pub discovery: Option<Discovery> = None;
        /// Certificates between peers. Required if there are several members.
        pub tls: Option<TlsFiles> = None;
        /// Limits that differ from the defaults.
        pub limits: LimitsConfig = LimitsConfig::default();
        /// Timings that differ from the defaults.
        pub timing: TimingConfig = TimingConfig::default();
    } without keys {
        /// Whether a node without data takes part in elections although other members have not reported that they are
        /// new too. It is a flag at start, never in a file: after the first election it would be wrong.
        pub first_election: bool;
        /// Whether the node holds a pending upgrade at its start. It is no key of the file, which the earlier release
        /// must still read after a rollback.
        pub holds_upgrade: bool;
    }
}

/// Checks the name of a zone.
///
/// # Errors
/// The reason why the name is invalid.
pub fn check_zone(zone: &str) -> Result<(), String> {
    let letter = |byte: u8| byte.is_ascii_alphanumeric() || b"._-".contains(&byte);
    if (1..=ZONE_BYTES_MAX).contains(&zone.len()) && zone.bytes().all(letter) {
        return Ok(());
    }
    Err(format!(
        "{zone:?} is not a valid zone name; use 1 to {ZONE_BYTES_MAX} letters, digits, '.', '_' and '-'"
    ))
}

impl ServerConfig {
    /// Configuration of a single-node cluster with defaults for everything else.
    pub fn single(cluster: ClusterId, data_dir: PathBuf) -> ServerConfig {
        ServerConfig::with_defaults(cluster.to_string(), 0, data_dir)
    }

    /// The cluster's id.
    pub fn cluster_id(&self) -> Result<ClusterId, ConfigError> {
        self.cluster.parse().map_err(|error: types::ids::ClusterIdError| value("cluster", error.to_string()))
    }

    /// This node's id.
    pub fn node_id(&self) -> NodeId {
        NodeId(self.node)
    }

    /// Ids of the configured members, sorted; this node if none is configured.
    pub fn member_ids(&self) -> Vec<NodeId> {
        let mut ids: Vec<NodeId> = self.members.iter().map(|member| NodeId(member.node)).collect();
        if ids.is_empty() {
            ids.push(self.node_id());
        }
        ids.sort();
        ids
    }

    /// Checks that each API with `client_certificates` can verify certificates.
    fn check_client_authorities(&self) -> Result<(), ConfigError> {
        let doors = [
            ("http_tls.client_certificates", self.http_tls.as_ref()),
            ("etcd_tls.client_certificates", self.etcd_tls.as_ref()),
            ("redis.tls.client_certificates", self.redis.as_ref().and_then(|redis| redis.tls.as_ref())),
            ("kafka.tls.client_certificates", self.kafka.as_ref().and_then(|kafka| kafka.tls.as_ref())),
        ];
        for (key, tls) in doors.into_iter().filter_map(|(key, tls)| Some((key, tls?))) {
            if tls.client_authority.is_none() && tls.client_certificates.is_some() {
                let reason = "without an authority, no client is asked for a certificate; set `client_authority`, or \
                              remove this key";
                return Err(value(key, reason.to_owned()));
            }
        }
        Ok(())
    }

    /// Whether this node never founds a cluster.
    pub fn joins(&self) -> bool {
        self.join.is_some() || self.join_token_file.is_some()
    }

    /// Whether the configuration expects other nodes.
    pub fn has_peers(&self) -> bool {
        self.members.len() > 1 || self.joins()
    }

    /// This node's entry among the members.
    fn own(&self) -> Option<&Member> {
        self.members.iter().find(|member| member.node == self.node)
    }

    /// The address on which this node listens for peers.
    pub fn peer_listen_address(&self) -> Option<&str> {
        self.peer_listen.as_deref().or_else(|| self.own()?.peer.as_deref())
    }

    /// The address at which the others reach this node.
    pub fn peer_address(&self) -> Option<&str> {
        self.own()?.peer.as_deref()
    }

    /// This node's zone, if it is configured.
    pub fn zone(&self) -> Option<&str> {
        self.own()?.zone.as_deref()
    }

    /// Checks that the values are valid and consistent.
    pub fn check(&self) -> Result<(), ConfigError> {
        self.cluster_id()?;
        let ids = self.member_ids();
        if !ids.contains(&self.node_id()) && !self.joins() {
            return Err(value("members", format!("node {} is missing; add it", self.node)));
        }
        if let Some(pair) = ids.windows(2).find(|pair| pair[0] == pair[1]) {
            return Err(value(
                "members",
                format!("node {} is listed twice; give each node its own number", pair[0]),
            ));
        }
        let mut zones = self.members.iter().filter_map(|member| member.zone.as_deref());
        zones.try_for_each(check_zone).map_err(|reason| value("members.zone", reason))?;
        if self.has_peers() {
            if let Some(member) = self.members.iter().find(|member| member.peer.is_none()) {
                let reason =
                    format!("node {} has no `peer` address; the others could not reach it", member.node);
                return Err(value("members", reason));
            }
            if self.tls.is_none() {
                let reason =
                    "a cluster of several nodes needs certificates: set authority, certificate and key";
                return Err(value("tls", reason.to_owned()));
            }
        }
        self.check_keys()?;
        if self.etcd_tls.is_some() && self.etcd.is_none() {
            return Err(value(
                "etcd_tls",
                "the etcd API is not enabled; set `etcd` to its address".to_owned(),
            ));
        }
        self.check_client_authorities()?;
        if let Some(redis) = &self.redis {
            redis.check()?;
        }
        if let Some(kafka) = &self.kafka {
            self.check_kafka(kafka)?;
        }
        if let Some(keys) = &self.kubernetes_keys {
            keys.check().map_err(|reason| value("kubernetes_keys.url", reason.to_owned()))?;
        }
        self.check_protection()?;
        self.check_overrides()
    }
}

fn check_host_name(name: &str) -> Result<(), String> {
    if !name.is_empty() && name.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"._-".contains(&byte)) {
        return Ok(());
    }
    Err(format!("{name:?} is not a host name; write it without scheme and port, as in \"db.example\""))
}

/// The host and the port of an address.
fn split_address(address: &str) -> Result<(&str, u16), String> {
    let parts = address
        .rsplit_once(':')
        .and_then(|(host, port)| Some((host.trim_matches(['[', ']']), port.parse().ok()?)));
    parts.ok_or_else(|| format!("{address:?} is not an address; write it as host:port"))
}

fn check_keyspaces(names: &[String]) -> Result<(), String> {
    match names.len() {
        0 => Err("name at least one".to_owned()),
        1..=KEYSPACES_MAX => names.iter().try_for_each(|name| check_keyspace(name)),
        _ => Err(format!("name at most {KEYSPACES_MAX}, the limit of a cluster")),
    }
}

fn check_keyspace(name: &str) -> Result<(), String> {
    types::contract::check_name(name).map_err(|problem| {
        format!("{name:?} is not a valid keyspace name: {}; {}", problem.message, problem.next_step)
    })
}

fn value(key: &'static str, reason: String) -> ConfigError {
    ConfigError::Value { key, reason }
}
