//! Checks the table `[kafka]`, and that Kafka's clients can find the members.

use kafka::messages::Broker;

use super::{ConfigError, KafkaDoor, ServerConfig, split_address, value};

impl ServerConfig {
    pub(crate) fn check_kafka(&self, door: &KafkaDoor) -> Result<(), ConfigError> {
        door.check_keys()?;
        if door.sasl && door.allow_anonymous {
            return Err(value(
                "kafka.allow_anonymous",
                "contradicts `sasl`; set only one of them".to_owned(),
            ));
        }
        self.check_brokers(door, split("kafka.listen", &door.listen)?.1)
    }

    /// Checks that each founder is a broker with an address of its own, if this node listens on `port`. A node that
    /// joins learns the members' addresses from the cluster.
    fn check_brokers(&self, door: &KafkaDoor, port: u16) -> Result<(), ConfigError> {
        const KEY: &str = "members.kafka";
        let mut brokers: Vec<Broker> = Vec::new();
        for member in self.announced().iter().filter(|member| !self.joins() || member.node == self.node) {
            if i32::try_from(member.node).is_err() {
                return Err(value("members.node", format!("must be at most {} for the Kafka API", i32::MAX)));
            }
            let address = member.kafka.as_ref().or(member.peer.as_ref()).unwrap_or(&door.listen);
            let (host, given_port) = split(KEY, address)?;
            let is_taken =
                |new: &Broker| brokers.iter().any(|other| other.host == new.host && other.port == new.port);
            let Some(broker) = door.broker(member, port).filter(|broker| !is_taken(broker)) else {
                let port = if member.kafka.is_some() { given_port } else { port };
                let reason = format!(
                    "Kafka's clients cannot find node {} at {host}:{port}; set `kafka` in its [[members]] table",
                    member.node
                );
                return Err(value(KEY, reason));
            };
            brokers.push(broker);
        }
        Ok(())
    }
}

fn split<'a>(key: &'static str, address: &'a str) -> Result<(&'a str, u16), ConfigError> {
    split_address(address).map_err(|reason| value(key, reason))
}
