//! Keyspace notifications: their setting, which all nodes share, and the messages of a revision.

use std::time::Duration;

use access::{Action, Need};
use bytes::Bytes;
use gateway::{Gateway, NodeHandle, Scope};
use keyspace::history::Revision;
use node::{FactOp, api::redis::EVENTS_FACT};
use redis::{Event, EventClasses, Failure};
use tokio::{task::coop::consume_budget, time::Instant};
use types::{ErrorCode, Feature, Problem};

use super::{
    Feeds,
    feed::{Feed, FeedUse},
    lock,
};
use crate::{
    RedisApi,
    api::TIME_LIMIT,
    channels::Subject,
    run::{CATALOG_WAIT, wait_until},
};

/// Longest wait of `CONFIG SET` for a silent node.
const CONFIRMATION_WAIT: Duration = Duration::from_millis(1_500);
/// Time for which a former leader still reports its shard's events at the cluster port. Nodes learn of a new leader at
/// different times, and a repeated event is better than a lost event.
const HANDOVER: Duration = Duration::from_secs(2);

/// The value of `notify-keyspace-events` at this node, and its revision.
pub(super) fn setting(node: &NodeHandle) -> (EventClasses, u64) {
    let facts = node.facts().borrow();
    let Some(fact) = facts.get(EVENTS_FACT) else { return Default::default() };
    (EventClasses::parse(&fact.value).unwrap_or_default(), fact.revision)
}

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

    /// Starts or stops the feeds for the subscribers, and waits until the feeds report all later changes.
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
            feed.ready().await;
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

impl RedisApi {
    pub(crate) fn event_classes(&self) -> EventClasses {
        self.node().map(|node| setting(node).0).unwrap_or_default()
    }

    /// `CONFIG SET notify-keyspace-events`. Applications repeat it at each start, so only a change needs a permission.
    pub(crate) async fn set_event_classes(
        &self,
        keyspace: &str,
        classes: EventClasses,
    ) -> Result<(), Failure> {
        if classes == self.event_classes() {
            return Ok(());
        }
        self.node().map_err(|problem| Failure::from(&problem))?;
        self.require(keyspace, "notify-keyspace-events", Feature::RedisEvents).await?;
        self.store_event_classes(classes).await.map_err(|problem| Failure::from(&problem))
    }

    async fn store_event_classes(&self, classes: EventClasses) -> Result<(), Problem> {
        let action = format!("set notify-keyspace-events to \"{classes}\"");
        self.node()?.check_admin(&[Need::Cluster(Action::Operate)], &action).await?;
        let starting =
            || Problem::not_applied(ErrorCode::Unavailable, "this node is starting", "retry in a moment");
        let server = self.feeds().node.get().ok_or_else(starting)?;
        let (began, (_, mut revision)) = (Instant::now(), setting(server));
        let stored = loop {
            let put = FactOp::Put { value: classes.to_string().into_bytes(), revision };
            match server.fact(Scope::new(EVENTS_FACT, TIME_LIMIT), put).await {
                // Cluster clients send the command to all nodes at once.
                Err(Problem { current_revision: Some(current), .. }) if began.elapsed() < TIME_LIMIT => {
                    revision = current
                }
                result => break result?.0.revision,
            }
        };
        wait_until(CATALOG_WAIT, || setting(server).1 >= stored).await;
        self.feeds().serve_subscribers().await;
        self.gateway().await_events_followed(stored, Instant::now() + CONFIRMATION_WAIT).await;
        Ok(())
    }
}
