//! Carries the addresses of the Redis Cluster ports between nodes.

use tokio::time::Instant;
use types::{ClusterVersion, Feature, NodeId};

use crate::{
    peers::{ClusterPort, Question},
    state::Gateway,
};

impl Gateway {
    /// Sets the port that this node names to its peers.
    pub fn announce_cluster_port(&self, port: Option<ClusterPort>) {
        self.access().peers.cluster_port.send_replace(port);
    }

    /// A peer's answer to the question for its port. `None` if no answer arrives in time, or if the cluster's version
    /// has no such question.
    pub async fn ask_cluster_port(&self, peer: NodeId, deadline: Instant) -> Option<Option<ClusterPort>> {
        if !self.view().ok()?.cluster_version().has(Feature::RedisCluster) {
            return None;
        }
        let mut answers = self.access().peers.ask(&[peer], Question::ClusterPort, deadline).await;
        serde_json::from_value(answers.remove(&peer)?).ok()
    }
}
