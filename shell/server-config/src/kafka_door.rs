//! The table `[kafka]` of the configuration.

use gateway::{
    KEYSPACE_DEFAULT,
    member::{Member, names_host},
    tls::DoorCertificates,
};
use kafka::messages::Broker;
use serde::{Deserialize, Serialize};

/// Configuration of the Kafka API.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct KafkaDoor {
    /// `host:port` of the Kafka API.
    pub listen: String,
    /// The keyspace whose streams are served as Kafka topics. It must have `replication = raft`.
    pub keyspace: String,
    /// Whether a missing topic is created when a client first requests it.
    pub auto_create_topics: bool,
    /// Number of partitions that a new topic gets if the client does not specify a number.
    pub default_partitions: u32,
    /// Delay before the first rebalance when a consumer joins an empty group, in milliseconds. The delay gives more
    /// consumers time to join, and starts again whenever another consumer joins.
    pub initial_rebalance_delay_ms: u64,
    /// Longest `transaction.timeout.ms` of a producer, up to 24 days. An abandoned transaction holds up the readers of
    /// committed records until its timeout.
    pub transaction_max_timeout_ms: u64,
    /// Whether clients must authenticate with PLAIN, SCRAM-SHA-256, SCRAM-SHA-512 or OAUTHBEARER. Create users with
    /// `quorate user add --scram`.
    pub sasl: bool,
    /// Whether clients on other machines may connect without authenticating by SASL or by a certificate.
    pub allow_anonymous: bool,
    /// TLS of the Kafka API. Without it, connections are not encrypted.
    pub tls: Option<DoorCertificates>,
}

impl KafkaDoor {
    /// A member as a broker, if this node listens on `port`. `None` if clients could not find the member: its address
    /// has no host, or its number is too large for a broker ID.
    pub fn broker(&self, member: &Member, port: u16) -> Option<Broker> {
        let address = member.kafka.as_ref().or(member.peer.as_ref()).unwrap_or(&self.listen);
        let (host, given_port) = address.rsplit_once(':').filter(|_| names_host(address))?;
        Some(Broker {
            node_id: i32::try_from(member.node).ok()?,
            host: host.trim_matches(['[', ']']).to_owned(),
            port: i32::from(if member.kafka.is_some() { given_port.parse::<u16>().ok()? } else { port }),
            rack: member.zone.clone(),
        })
    }
}

impl Default for KafkaDoor {
    fn default() -> KafkaDoor {
        KafkaDoor {
            listen: "127.0.0.1:9092".to_owned(),
            keyspace: KEYSPACE_DEFAULT.to_owned(),
            auto_create_topics: false,
            default_partitions: 1,
            initial_rebalance_delay_ms: 3_000,
            transaction_max_timeout_ms: 3_600_000,
            sasl: false,
            allow_anonymous: false,
            tls: None,
        }
    }
}
