//! Carries the Redis API's counts of subscribers between nodes, and confirms its setting of notifications.

use std::sync::atomic::Ordering;

use host::run::NodeView;
use node::api::redis::EVENTS_FACT;
use serde_json::Value;
use tokio::time::Instant;
use types::NodeId;

use crate::{
    peers::{Peers, Question, SubscribersSink},
    state::Gateway,
};

impl Peers {
    /// Whether this node's leaders and subscribers follow this revision of `notify-keyspace-events`.
    pub(crate) fn follows_events(&self, view: &NodeView, revision: u64) -> bool {
        view.facts().borrow().get(EVENTS_FACT).is_some_and(|fact| fact.revision >= revision)
            && self.events_followed.load(Ordering::Acquire) >= revision
    }
}

impl Gateway {
    /// Records that the Redis API delivers events under this revision of `notify-keyspace-events`.
    pub fn note_events_followed(&self, revision: u64) {
        self.access().peers.events_followed.store(revision, Ordering::Release);
    }

    /// Waits until all peers follow this revision, and returns the peers that have confirmed it by the deadline.
    pub async fn await_events_followed(&self, revision: u64, deadline: Instant) -> Vec<NodeId> {
        self.access().ask_peers(Question::RedisEvents { revision }, deadline).await.0.into_keys().collect()
    }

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

    /// Sends an update once, and returns whether the peer has accepted it. `None` if no answer arrives in time.
    pub async fn send_subscribers(&self, peer: NodeId, update: Value, deadline: Instant) -> Option<bool> {
        self.access().peers.ask(&[peer], Question::Subscribers(update), deadline).await.get(&peer)?.as_bool()
    }
}
