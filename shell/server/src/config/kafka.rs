//! Checks the table `[kafka]`, and finds the addresses at which Kafka's clients reach the members.

use gateway::member::names_host;
use kafka::messages::Broker;
use stream::limits::STREAM_PARTITIONS_MAX;

use super::{ConfigError, KafkaDoor, ServerConfig, check_keyspace, value};

/// Longest initial delay of a rebalance. Clients wait five minutes for one by default.
const REBALANCE_DELAY_MS_MAX: u64 = 300_000;

impl ServerConfig {
    pub(super) fn check_kafka(&self, door: &KafkaDoor) -> Result<(), ConfigError> {
        check_keyspace("kafka.keyspace", &door.keyspace)?;
        if !(1..=STREAM_PARTITIONS_MAX).contains(&door.default_partitions) {
            return Err(value("kafka.default_partitions", format!("must be 1 to {STREAM_PARTITIONS_MAX}")));
        }
        if door.initial_rebalance_delay_ms > REBALANCE_DELAY_MS_MAX {
            return Err(value(
                "kafka.initial_rebalance_delay_ms",
                format!("must be at most {REBALANCE_DELAY_MS_MAX}"),
            ));
        }
        if door.sasl && door.allow_anonymous {
            return Err(value(
                "kafka.allow_anonymous",
                "contradicts `sasl`; set only one of them".to_owned(),
            ));
        }
        self.kafka_brokers(door, split("kafka.listen", &door.listen)?.1).map(drop)
    }

    /// The members as brokers, if this node listens on `port`.
    pub(crate) fn kafka_brokers(&self, door: &KafkaDoor, port: u16) -> Result<Vec<Broker>, ConfigError> {
        const KEY: &str = "members.kafka";
        let mut brokers: Vec<Broker> = Vec::new();
        for member in self.announced() {
            let address = member.kafka.as_ref().or(member.peer.as_ref()).unwrap_or(&door.listen);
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
