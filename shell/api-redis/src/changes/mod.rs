//! The committed changes of the databases, for keyspace notifications and for clients' caches.
//!
//! A node reads the changes with one watch for each shard, and only while one of its own clients needs them. It
//! therefore needs no replica, and a failover loses nothing. `core/redis/README.md` has the protocol.

mod feed;
mod inbox;
mod notifications;
mod setting;
mod table;
mod tracker;
mod tracking_command;

use std::{
    collections::BTreeMap,
    sync::{Arc, Mutex, MutexGuard, OnceLock, PoisonError},
};

use futures_util::future::{join_all, join3};
use gateway::{Gateway, KEYSPACE_DEFAULT, NodeHandle};
use types::NodeId;

pub(crate) use table::TrackingCounts;
pub(crate) use tracker::Tracker;

use crate::Channels;
use feed::{Feed, FeedUse};

/// The feeds of a node's databases.
#[derive(Debug)]
pub(crate) struct Feeds {
    by_keyspace: BTreeMap<String, Arc<Feed>>,
    channels: Arc<Channels>,
    /// The server's own handle, once the node runs. Permissions are checked at each delivery.
    node: OnceLock<NodeHandle>,
    /// Keeps all feeds running while notifications are on and have a subscriber at this node.
    for_subscribers: Mutex<Vec<FeedUse>>,
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

impl Feeds {
    pub(crate) fn new(
        node_id: NodeId,
        databases: &BTreeMap<u32, String>,
        creates_databases: bool,
        channels: Arc<Channels>,
    ) -> Feeds {
        let feed = |keyspace: &String| {
            let numbers = databases.iter().filter(|(_, other)| *other == keyspace).map(|(number, _)| *number);
            let may_be_foreign = creates_databases && keyspace != KEYSPACE_DEFAULT;
            (
                keyspace.clone(),
                Arc::new(Feed::new(node_id, keyspace, numbers.collect(), may_be_foreign, channels.clone())),
            )
        };
        let by_keyspace = databases.values().map(feed).collect();
        Feeds { by_keyspace, channels, node: OnceLock::new(), for_subscribers: Mutex::default() }
    }

    /// Runs the feeds that are in use, until the future is dropped.
    pub(crate) async fn run(&self, gateway: &Gateway, node: NodeHandle) {
        let node = self.node.get_or_init(|| node.unpaced());
        let mut feeds = Vec::new();
        for feed in self.by_keyspace.values() {
            feeds.push(feed.run(node));
        }
        join3(self.follow_setting(gateway, node), self.follow_gaps(gateway.node_id(), node), join_all(feeds))
            .await;
    }

    /// Invalidates all tracked keys at a flush, so that a lagging watch does not invalidate them again afterwards.
    pub(crate) fn end_registrations(&self) {
        self.by_keyspace.values().for_each(|feed| feed.table().end_registrations());
    }

    pub(crate) fn tracking_counts(&self) -> TrackingCounts {
        let mut counts = TrackingCounts::default();
        self.by_keyspace.values().for_each(|feed| feed.table().add_to(&mut counts));
        counts
    }
}
