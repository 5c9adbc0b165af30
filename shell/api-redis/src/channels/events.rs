//! The subscribers of keyspace notifications. Each node delivers the events to its own clients.

use std::collections::BTreeMap;

use bytes::Bytes;
use redis::glob;
use types::NodeId;
use wire::message::ChannelMessage;

use super::{Channels, Subject, SubscriptionKind};

/// Whether a subscription can match the channel of an event.
pub(super) fn is_for_events(kind: SubscriptionKind, name: &[u8]) -> bool {
    let (literal, is_open) = match kind {
        SubscriptionKind::Name => (name, false),
        SubscriptionKind::Pattern => (glob::prefix(name), true),
        SubscriptionKind::Sharded => return false,
    };
    [b"__keyspace@", b"__keyevent@"]
        .iter()
        .any(|start| literal.starts_with(*start) || is_open && start.starts_with(literal))
}

impl Channels {
    pub(crate) fn has_event_subscribers(&self) -> bool {
        *self.event_subscriptions.borrow() > 0
    }

    /// Delivers an event of a shard with this leader.
    ///
    /// In Redis Cluster, only a key's master reports its events. Some clients therefore subscribe at all masters, and
    /// others at one. The cluster port omits an event only if the leader has the same subscription, so both kinds of
    /// clients get each event once.
    pub(crate) fn deliver_event(
        &self,
        channel: Bytes,
        message: Bytes,
        subject: &Subject,
        leader: Option<NodeId>,
    ) {
        self.deliver_about(&ChannelMessage { channel, message, is_sharded: false }, subject, leader);
    }

    /// Closes the connections that may have missed an event.
    pub(crate) fn disconnect_event_subscribers(&self) {
        let listeners = self.listeners();
        for kind in SubscriptionKind::ALL {
            let names = listeners.of(kind).iter().filter(|(name, _)| is_for_events(kind, name));
            names.map(|(_, clients)| clients).flat_map(BTreeMap::values).for_each(|mailbox| mailbox.close());
        }
    }
}
