//! Carries the addresses for the clients of Redis Cluster and Sentinel between nodes.

use tokio::time::Instant;
use types::NodeId;

use crate::{
    peers::{ClusterPort, Question, RedisDiscovery},
    state::Gateway,
};

impl Gateway {
    /// Sets the port that this node names to its peers.
    pub fn announce_cluster_port(&self, discovery: RedisDiscovery, port: Option<ClusterPort>) {
        match discovery {
            RedisDiscovery::Cluster => self.access().peers.cluster_port.send_replace(port),
            RedisDiscovery::Sentinel => self.access().peers.sentinel_port.send_replace(port),
        };
    }

    /// A peer's answer to the question for its port. `None` if no answer arrives in time.
    pub async fn ask_cluster_port(
        &self,
        discovery: RedisDiscovery,
        peer: NodeId,
        deadline: Instant,
    ) -> Option<Option<ClusterPort>> {
        let question = match discovery {
            RedisDiscovery::Cluster => Question::ClusterPort,
            RedisDiscovery::Sentinel => Question::SentinelPort,
        };
        let mut answers = self.access().peers.ask(&[peer], question, deadline).await;
        serde_json::from_value(answers.remove(&peer)?).ok()
    }
}
