//! The table `[kafka]`, and the addresses at which Kafka's clients reach the members.

use kafka::messages::Broker;
use serde::{Deserialize, Serialize};
use stream::limits::STREAM_PARTITIONS_MAX;

use super::{
    ConfigError, DoorCertificates, KEYSPACE_DEFAULT, ServerConfig, announced::names_host, check_keyspace,
    value,
};

/// Longest initial delay of a rebalance. Clients wait five minutes for one by default.
const REBALANCE_DELAY_MS_MAX: u64 = 300_000;

/// Configuration of the Kafka API.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct KafkaDoor {
    /// `host:port` of the Kafka API.
    pub listen: String,
    /// The keyspace whose streams are served as Kafka topics. It must have `replication = raft` and one shard.
    pub keyspace: String,
    /// Whether a missing topic is created when a client first requests it.
    pub auto_create_topics: bool,
    /// Number of partitions that a new topic gets if the client does not specify a number.
    pub default_partitions: u32,
    /// Delay before the first rebalance when a consumer joins an empty group, in milliseconds. The delay gives more
    /// consumers time to join, and starts again whenever another consumer joins.
    pub initial_rebalance_delay_ms: u64,
    /// Whether clients must authenticate with PLAIN, SCRAM-SHA-256 or SCRAM-SHA-512. Create users with `quorate
    /// kafka user add`.
    pub sasl: bool,
    /// Whether clients on other machines may connect without authenticating by SASL or by a certificate.
    pub allow_anonymous: bool,
    /// TLS of the Kafka API. Without it, connections are not encrypted.
    pub tls: Option<DoorCertificates>,
}

impl Default for KafkaDoor {
    fn default() -> KafkaDoor {
        KafkaDoor {
            listen: "127.0.0.1:9092".to_owned(),
            keyspace: KEYSPACE_DEFAULT.to_owned(),
            auto_create_topics: false,
            default_partitions: 1,
            initial_rebalance_delay_ms: 3_000,
            sasl: false,
            allow_anonymous: false,
            tls: None,
        }
    }
}

impl KafkaDoor {
    pub(super) fn check(&self, config: &ServerConfig) -> Result<(), ConfigError> {
        check_keyspace("kafka.keyspace", &self.keyspace)?;
        if !(1..=STREAM_PARTITIONS_MAX).contains(&self.default_partitions) {
            return Err(value("kafka.default_partitions", format!("must be 1 to {STREAM_PARTITIONS_MAX}")));
        }
        if self.initial_rebalance_delay_ms > REBALANCE_DELAY_MS_MAX {
            return Err(value(
                "kafka.initial_rebalance_delay_ms",
                format!("must be at most {REBALANCE_DELAY_MS_MAX}"),
            ));
        }
        if self.sasl && self.allow_anonymous {
            return Err(value(
                "kafka.allow_anonymous",
                "contradicts `sasl`; set only one of them".to_owned(),
            ));
        }
        self.brokers(config, split("kafka.listen", &self.listen)?.1).map(drop)
    }

    /// The members as brokers, if this node listens on `port`.
    pub(crate) fn brokers(&self, config: &ServerConfig, port: u16) -> Result<Vec<Broker>, ConfigError> {
        const KEY: &str = "members.kafka";
        let mut brokers: Vec<Broker> = Vec::new();
        for member in config.announced() {
            let address = member.kafka.as_ref().or(member.peer.as_ref()).unwrap_or(&self.listen);
            let (host, given_port) = split(KEY, address)?;
            let port = i32::from(if member.kafka.is_some() { given_port } else { port });
            if !names_host(address) || brokers.iter().any(|other| other.host == host && other.port == port) {
                let reason = format!(
                    "Kafka's clients cannot find node {} at {host}:{port}; set `kafka` in its [[members]] table",
                    member.node
                );
                return Err(value(KEY, reason));
            }
            let node_id = i32::try_from(member.node).map_err(|_| {
                value("members.node", format!("must be at most {} for the Kafka API", i32::MAX))
            })?;
            brokers.push(Broker { node_id, host: host.to_owned(), port, rack: member.zone });
        }
        Ok(brokers)
    }
}

fn split<'a>(key: &'static str, address: &'a str) -> Result<(&'a str, u16), ConfigError> {
    let parts = address
        .rsplit_once(':')
        .and_then(|(host, port)| Some((host.trim_matches(['[', ']']), port.parse().ok()?)));
    parts.ok_or_else(|| value(key, format!("{address:?} is not an address; write it as host:port")))
}
