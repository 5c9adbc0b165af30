//! The table `[kafka]` of the configuration.

use gateway::{
    KEYSPACE_DEFAULT,
    member::{Member, names_host},
    tls::DoorCertificates,
};
use kafka::messages::Broker;
use stream::limits::{STREAM_PARTITIONS_MAX, TRANSACTION_MS_MAX};

use super::{
    check_keyspace,
    declaration::{settings, within},
};

/// Longest initial delay of a rebalance. Clients wait five minutes for one by default.
const REBALANCE_DELAY_MS_MAX: u64 = 300_000;

settings! {
    /// Configuration of the Kafka API.
    pub struct KafkaDoor in "kafka." {} with defaults {
        /// `host:port` of the Kafka API.
        pub listen: String = "127.0.0.1:9092".to_owned();
        /// The keyspace whose streams are served as Kafka topics. It must have `replication = raft`.
        pub keyspace: String = KEYSPACE_DEFAULT.to_owned(), check |name| check_keyspace(name);
        /// Whether a missing topic is created when a client first requests it.
        pub auto_create_topics: bool = false;
        /// Number of partitions that a new topic gets if the client does not specify a number.
        pub default_partitions: u32 = 1, check within(1..=STREAM_PARTITIONS_MAX);
        /// Delay before the first rebalance when a consumer joins an empty group, in milliseconds. The delay gives more
        /// consumers time to join, and starts again whenever another consumer joins.
        pub initial_rebalance_delay_ms: u64 = 3_000, check within(..=REBALANCE_DELAY_MS_MAX);
        /// Longest `transaction.timeout.ms` of a producer, up to 24 days. An abandoned transaction holds up the readers
        /// of committed records until its timeout.
        pub transaction_max_timeout_ms: u64 = 3_600_000, check within(1..=TRANSACTION_MS_MAX);
        /// Whether clients must authenticate with PLAIN, SCRAM-SHA-256, SCRAM-SHA-512 or OAUTHBEARER. Create users with
        /// `quorate user add --scram`.
        pub sasl: bool = false;
        /// Whether clients on other machines may connect without authenticating by SASL or by a certificate.
        pub allow_anonymous: bool = false;
        /// TLS of the Kafka API. Without it, connections are not encrypted.
        pub tls: Option<DoorCertificates> = None;
    }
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
        KafkaDoor::with_defaults()
    }
}
