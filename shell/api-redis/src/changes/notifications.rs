//! Keyspace notifications: the feeds of this node's subscribers, and the messages of a revision.

use std::time::Duration;

use bytes::Bytes;
use gateway::{Gateway, NodeHandle};
use keyspace::history::Revision;
use redis::Event;
use tokio::task::coop::consume_budget;

use super::{
    Feeds,
    feed::{Feed, FeedUse},
    lock,
    setting::setting,
};
use crate::channels::Subject;

/// Time for which a former leader still reports its shard's events at the cluster port. Nodes learn of a new leader at
/// different times, and a repeated event is better than a lost event.
const HANDOVER: Duration = Duration::from_secs(2);

impl Feeds {
    pub(super) async fn follow_setting(&self, gateway: &Gateway, node: &NodeHandle) {
        let (mut facts, mut subscribers) =
            (node.facts().clone(), self.channels.event_subscriptions.subscribe());
        loop {
            let (_, revision) = setting(node);
            self.serve_subscribers().await;
            gateway.note_events_followed(revision);
            tokio::select! {
                changed = facts.changed() => if changed.is_err() { return },
                _ = subscribers.changed() => {}
            }
        }
    }

    /// Starts or stops the feeds for the subscribers, which then miss no later change in silence.
    pub(crate) async fn serve_subscribers(&self) {
        {
            let mut uses = lock(&self.for_subscribers);
            if !self.channels.has_event_subscribers()
                || !self.node.get().is_some_and(|node| setting(node).0.is_on())
            {
                return uses.clear();
            }
            if uses.is_empty() {
                uses.extend(self.by_keyspace.values().map(FeedUse::new));
            }
        }
        for feed in self.by_keyspace.values() {
            feed.admit_subscribers().await;
        }
    }
}

impl Feed {
    /// Sends a revision's events to this node's subscribers.
    pub(super) async fn publish(&self, node: &NodeHandle, shard: u32, revision: &Revision) {
        let (classes, _) = setting(node);
        if !classes.is_on() || !self.channels.has_event_subscribers() {
            return;
        }
        let Some(events) = classes.events_of(revision) else {
            return self.channels.disconnect_event_subscribers();
        };
        let leadership = node.leadership();
        let leader = leadership
            .leader(&self.keyspace, shard)
            .filter(|_| !leadership.was_deposed(self.node_id, &self.keyspace, shard, HANDOVER));
        for Event { name, key } in events {
            // The keys of durable functions have no events.
            if !redis::can_exist(&key) {
                continue;
            }
            let subject = Subject::Key { keyspace: self.keyspace.clone(), key: Bytes::copy_from_slice(&key) };
            for (letter, kind, suffix, message) in
                [(b'K', "keyspace", &key, &name), (b'E', "keyevent", &name, &key)]
            {
                for number in self.numbers.iter().filter(|_| classes.selects(letter)) {
                    let channel = [format!("__{kind}@{number}__:").as_bytes(), &suffix[..]].concat();
                    self.channels.deliver_event(channel.into(), message.clone(), &subject, leader);
                }
            }
            consume_budget().await;
        }
    }
}
