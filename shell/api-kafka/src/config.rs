//! The table `[kafka]` of the configuration.

use gateway::{KEYSPACE_DEFAULT, tls::DoorCertificates};
use serde::{Deserialize, Serialize};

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
