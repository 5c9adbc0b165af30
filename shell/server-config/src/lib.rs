//! Configuration of a server: a TOML file, or the same values from the command line.
//!
//! An unknown key is an error that names the nearest known one; nothing is ignored.

mod announced;
mod apis;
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
pub mod shard_counts;
#[cfg(test)]
mod tests;
mod unknown;

use std::{io, path::PathBuf};

use serde::{Deserialize, Serialize};
use types::{ClusterId, NodeId};

pub use discovery::Discovery;
pub use gateway::{
    KEYSPACE_DEFAULT,
    access::KubernetesKeys,
    member::Member,
    tls::{ClientCertificates, DoorCertificates},
};
pub use kafka_door::KafkaDoor;
pub use overrides::{LimitsConfig, TimingConfig};
pub use redis::RedisDoor;
pub use secrets::SecretsFile;

/// Default port of a node's HTTP API. The next local node uses the port after it.
pub const HTTP_PORT_DEFAULT: u16 = 7400;
/// Default limit of concurrent connections to each client API.
pub const HTTP_CONNECTIONS_MAX_DEFAULT: usize = 4_096;
/// Default interval of progress notifications for etcd's watches, as in etcd.
pub const ETCD_PROGRESS_MS_DEFAULT: u64 = 10 * 60 * 1_000;
/// Shortest allowed interval of progress notifications.
const ETCD_PROGRESS_MS_MIN: u64 = 100;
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

/// Configuration of a server.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct ServerConfig {
    /// The cluster's ID: 32 hexadecimal digits. A join token provides it.
    pub cluster: String,
    /// This node's number, as listed in `members`. The value `"hostname"` takes the number from the end of the host
    /// name. A join token provides the number.
    pub node: u64,
    /// Directory of the node's files. It is created if it does not exist.
    pub data_dir: PathBuf,
    /// `host:port` of the HTTP API; port 0 selects a free port.
    #[serde(default = "http_default")]
    pub http: String,
    /// TLS of the HTTP API. Without it, connections are not encrypted.
    pub http_tls: Option<DoorCertificates>,
    /// File with the bearer tokens that HTTP clients may use, one per line. Each request must carry one of these tokens
    /// or the credential of a stored user, except `/healthz`, `/readyz` and `/servez`. Without the file, no token is
    /// required.
    pub http_tokens_file: Option<PathBuf>,
    /// File whose first line is the first password of the user `root`. A new cluster then enforces access control
    /// before it admits a client. Later starts do not reset the password. Set it on all founders.
    pub root_password_file: Option<PathBuf>,
    /// Host names that clients may use to address this node's HTTP and etcd APIs. `localhost` and IP addresses are
    /// always allowed. Requests for any other host name are rejected, which prevents DNS rebinding attacks. Without
    /// this setting, every host name is accepted.
    pub allowed_hosts: Option<Vec<String>>,
    /// Whether the HTTP API serves the console at `/ui`.
    #[serde(default = "console_default")]
    pub console: bool,
    /// Maximum number of open connections to each client API. Additional connections wait to be accepted.
    #[serde(default = "http_connections_max_default")]
    pub http_connections_max: usize,
    /// `host:port` of the etcd API. Without this setting, the etcd API is disabled.
    pub etcd: Option<String>,
    /// The keyspace that the etcd API serves.
    #[serde(default = "etcd_keyspace_default")]
    pub etcd_keyspace: String,
    /// TLS of the etcd API. Without it, connections are not encrypted.
    pub etcd_tls: Option<DoorCertificates>,
    /// Interval between progress notifications on an idle etcd watch, in milliseconds. A watch receives progress
    /// notifications only if its client asked for them.
    #[serde(default = "etcd_progress_ms_default")]
    pub etcd_progress_ms: u64,
    /// Whether every client of the etcd API may add, promote, update and remove members. Otherwise only etcd's user
    /// `root` may.
    #[serde(default)]
    pub etcd_member_changes: bool,
    /// The Redis API. Without it, the API is off.
    pub redis: Option<RedisDoor>,
    /// The Kafka API. Without it, the API is off.
    pub kafka: Option<KafkaDoor>,
    /// The source of the keys of Kubernetes' service accounts.
    pub kubernetes_keys: Option<KubernetesKeys>,
    /// `host:port` on which the node listens for peers. The default is the node's own `peer` address in `members`.
    pub peer_listen: Option<String>,
    /// Whether messages to peers are compressed (LZ4). Without this key, only messages between a standby node and the
    /// primary side are compressed. With `false`, the node's peers do not compress their messages to it either.
    pub compress: Option<bool>,
    /// Duration from which `quorate slow` lists a request, in milliseconds. With 0, every request is slow.
    #[serde(default = "slow_request_ms_default")]
    pub slow_request_ms: u64,
    /// Keyspaces to create when a new cluster first starts.
    #[serde(default = "keyspaces_default")]
    pub keyspaces: Vec<String>,
    /// The nodes that found the cluster, including this one. If empty, this node is the only one. Once the nodes have
    /// changed, the list only provides addresses, and may be stale or absent.
    #[serde(default)]
    pub members: Vec<Member>,
    /// Peer addresses of members, which a node without data dials. With this key, even if the list is empty, the node
    /// never founds a cluster: on an empty directory, it waits until a member admits it. The only founder of a cluster
    /// opens its port for peers only with this key.
    pub join: Option<Vec<String>>,
    /// File with the token from `quorate node add`. It implies `join`. The node keeps a copy in its data directory, so
    /// the file is needed again only after the loss of that directory.
    pub join_token_file: Option<PathBuf>,
    /// Templates of the members' addresses.
    pub discovery: Option<Discovery>,
    /// Whether a node without data takes part in elections although other members have not reported that they are
    /// new too. It is a flag at start, never in a file: after the first election it would be wrong.
    #[serde(skip)]
    pub first_election: bool,
    /// Whether the node holds a pending upgrade at its start. It is no key of the file, which the earlier release must
    /// still read after a rollback.
    #[serde(skip)]
    pub holds_upgrade: bool,
    /// Certificates between peers. Required if there are several members.
    pub tls: Option<TlsFiles>,
    /// Limits that differ from the defaults.
    #[serde(default)]
    pub limits: LimitsConfig,
    /// Timings that differ from the defaults.
    #[serde(default)]
    pub timing: TimingConfig,
}

fn http_default() -> String {
    format!("127.0.0.1:{HTTP_PORT_DEFAULT}")
}

fn console_default() -> bool {
    true
}

fn http_connections_max_default() -> usize {
    HTTP_CONNECTIONS_MAX_DEFAULT
}

fn etcd_keyspace_default() -> String {
    KEYSPACE_DEFAULT.to_owned()
}

fn slow_request_ms_default() -> u64 {
    100
}

fn etcd_progress_ms_default() -> u64 {
    ETCD_PROGRESS_MS_DEFAULT
}

fn keyspaces_default() -> Vec<String> {
    vec![KEYSPACE_DEFAULT.to_owned()]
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
        ServerConfig {
            cluster: cluster.to_string(),
            node: 0,
            data_dir,
            http: http_default(),
            http_tls: None,
            http_tokens_file: None,
            root_password_file: None,
            allowed_hosts: None,
            console: console_default(),
            http_connections_max: HTTP_CONNECTIONS_MAX_DEFAULT,
            etcd: None,
            etcd_keyspace: etcd_keyspace_default(),
            etcd_tls: None,
            etcd_progress_ms: etcd_progress_ms_default(),
            etcd_member_changes: false,
            slow_request_ms: slow_request_ms_default(),
            redis: None,
            kafka: None,
            kubernetes_keys: None,
            peer_listen: None,
            compress: None,
            keyspaces: keyspaces_default(),
            members: Vec::new(),
            join: None,
            join_token_file: None,
            discovery: None,
            first_election: false,
            holds_upgrade: false,
            tls: None,
            limits: LimitsConfig::default(),
            timing: TimingConfig::default(),
        }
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

    /// Whether the HTTP API accepts every client.
    pub fn http_is_open(&self) -> bool {
        self.http_tokens_file.is_none()
            && !self.http_tls.as_ref().is_some_and(DoorCertificates::requires_certificates)
    }

    /// Checks that each API whose `client_certificates` has this value can verify certificates.
    pub fn check_client_authorities(&self, asked: ClientCertificates) -> Result<(), ConfigError> {
        let doors = [
            ("http_tls.client_certificates", self.http_tls.as_ref()),
            ("etcd_tls.client_certificates", self.etcd_tls.as_ref()),
            ("redis.tls.client_certificates", self.redis.as_ref().and_then(|redis| redis.tls.as_ref())),
            ("kafka.tls.client_certificates", self.kafka.as_ref().and_then(|kafka| kafka.tls.as_ref())),
        ];
        for (key, tls) in doors.into_iter().filter_map(|(key, tls)| Some((key, tls?))) {
            if tls.client_authority.is_none() && tls.client_certificates == Some(asked) {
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
        let has_port =
            |address: &str| address.rsplit_once(':').is_some_and(|(_, port)| port.parse::<u16>().is_ok());
        if let Some(address) = self.join.iter().flatten().find(|address| !has_port(address)) {
            return Err(value("join", format!("{address:?} is not an address; write it as host:port")));
        }
        if self.etcd_tls.is_some() && self.etcd.is_none() {
            return Err(value(
                "etcd_tls",
                "the etcd API is not enabled; set `etcd` to its address".to_owned(),
            ));
        }
        // `required` without an authority only causes a warning, because release 0.1.0 started with it.
        self.check_client_authorities(ClientCertificates::Optional)?;
        if let Some(redis) = &self.redis {
            redis.check()?;
        }
        if let Some(kafka) = &self.kafka {
            self.check_kafka(kafka)?;
        }
        if let Some(keys) = &self.kubernetes_keys {
            keys.check().map_err(|reason| value("kubernetes_keys.url", reason.to_owned()))?;
        }
        if self.keyspaces.is_empty() {
            return Err(value("keyspaces", "name at least one".to_owned()));
        }
        for name in &self.keyspaces {
            check_keyspace("keyspaces", name)?;
        }
        let most = types::limits::KEYSPACES_MAX;
        if self.keyspaces.len() > most {
            return Err(value("keyspaces", format!("name at most {most}, the limit of a cluster")));
        }
        if let Some(name) = self.allowed_hosts.iter().flatten().find(|name| !is_host_name(name)) {
            let reason = format!(
                "{name:?} is not a host name; write it without scheme and port, as in \"db.example\""
            );
            return Err(value("allowed_hosts", reason));
        }
        if self.http_connections_max == 0 {
            return Err(value("http_connections_max", "must be at least 1".to_owned()));
        }
        if self.etcd_progress_ms < ETCD_PROGRESS_MS_MIN {
            let reason = format!(
                "must be at least {ETCD_PROGRESS_MS_MIN}: every watch with progress notifications receives one in this interval"
            );
            return Err(value("etcd_progress_ms", reason));
        }
        self.check_protection()?;
        self.limits.check()?;
        self.timing.check()
    }
}

fn is_host_name(name: &str) -> bool {
    !name.is_empty() && name.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"._-".contains(&byte))
}

fn check_keyspace(key: &'static str, name: &str) -> Result<(), ConfigError> {
    types::contract::check_name(name).map_err(|problem| {
        let reason =
            format!("{name:?} is not a valid keyspace name: {}; {}", problem.message, problem.next_step);
        value(key, reason)
    })
}

fn value(key: &'static str, reason: String) -> ConfigError {
    ConfigError::Value { key, reason }
}
