//! Carries the Redis API's counts of subscribers between nodes.

use serde_json::Value;
use tokio::time::Instant;
use types::{ClusterVersion, Feature, NodeId};

use crate::{
    peers::{Question, SubscribersSink},
    state::Gateway,
};

impl Gateway {
    /// Sets the function that takes the updates of other nodes.
    ///
    /// # Panics
    /// If a function is set already.
    pub fn receive_subscribers(&self, sink: SubscribersSink) {
        assert!(
            self.access().peers.subscribers_sink.set(sink).is_ok(),
            "a server has one table of subscribers"
        );
    }

    /// Sends an update once, and returns whether the peer has accepted it. `None` if no answer arrives in time, or if
    /// the cluster's version has no such updates.
    pub async fn send_subscribers(&self, peer: NodeId, update: Value, deadline: Instant) -> Option<bool> {
        if !self.view().ok()?.cluster_version().has(Feature::SubscriberCounts) {
            return None;
        }
        self.access().peers.ask(&[peer], Question::Subscribers(update), deadline).await.get(&peer)?.as_bool()
    }
}
