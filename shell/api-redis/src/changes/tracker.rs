//! The tracking of one connection: it registers the keys that programs have read, and collects their invalidations.

use std::{
    collections::BTreeMap,
    sync::{Arc, Mutex, MutexGuard},
    time::Duration,
};

use access::{Action, Need};
use bytes::Bytes;
use redis::{KeyUsage, Reply};
use tokio::time::timeout;

use super::{
    Feeds,
    feed::{Feed, FeedUse},
    inbox::{Cause, Inbox},
    lock,
};
use crate::RedisApi;

/// Longest time for which the reply to a tracking client's write waits for the write's invalidations.
const OWN_WRITE_WAIT: Duration = Duration::from_secs(1);

/// The selection of a connection's tracked keys.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) enum Mode {
    #[default]
    AllReads,
    OptIn,
    OptOut,
    Broadcast,
}

/// The options of `CLIENT TRACKING ON`.
#[derive(Debug, Default)]
pub(super) struct TrackingOptions {
    pub(super) mode: Mode,
    pub(super) ignores_own_writes: bool,
    pub(super) redirect: Option<u64>,
    pub(super) prefixes: Vec<Bytes>,
}

#[derive(Debug, Default)]
pub(super) struct TrackerState {
    pub(super) options: TrackingOptions,
    /// Whether `CLIENT CACHING` makes the next command or transaction an exception.
    pub(super) has_exception: bool,
    pub(super) feeds: BTreeMap<Arc<str>, FeedUse>,
    /// The keyspaces and prefixes of `BCAST` that the user may read.
    pub(super) broadcasts: Vec<(Arc<str>, Bytes)>,
}

/// The state of a connection with `CLIENT TRACKING ON`.
#[derive(Debug)]
pub(crate) struct Tracker {
    pub(super) inbox: Arc<Inbox>,
    state: Mutex<TrackerState>,
}

/// A request of a tracking connection that is under way.
pub(crate) struct TrackedRequest<'a> {
    tracker: &'a Tracker,
    feed: &'a Feed,
    /// The table's epoch before the request, and the request's shard.
    place: Option<(u64, u32)>,
}

impl Tracker {
    pub(super) fn new(client: u64) -> Tracker {
        Tracker { inbox: Inbox::new(client), state: Mutex::default() }
    }

    pub(super) fn state(&self) -> MutexGuard<'_, TrackerState> {
        lock(&self.state)
    }

    pub(crate) fn redirect(&self) -> Option<u64> {
        self.state().options.redirect
    }

    pub(crate) fn has_exception(&self) -> bool {
        self.state().has_exception
    }

    pub(crate) fn end_exception(&self) {
        self.state().has_exception = false;
    }

    /// Whether the client may cache the keys of its current command.
    pub(crate) fn tracks_reads(&self) -> bool {
        let state = self.state();
        (state.options.mode == Mode::OptIn) == state.has_exception
    }

    /// Keeps a feed running until the tracking ends.
    pub(super) fn use_feed(&self, feed: &Arc<Feed>) {
        self.state().feeds.entry(feed.keyspace.clone()).or_insert_with(|| FeedUse::new(feed));
    }

    /// Prepares a request to the shard of this key, or to the first shard.
    pub(crate) async fn begin<'a>(
        &'a self,
        feeds: &'a Feeds,
        keyspace: &str,
        key: Option<&[u8]>,
    ) -> TrackedRequest<'a> {
        let feed = &feeds.by_keyspace[keyspace];
        if self.tracks_reads() {
            self.use_feed(feed);
            feed.ready().await;
        }
        let layout = feed.table().layout();
        let place = layout.map(|(epoch, sharding)| (epoch, key.map_or(0, |key| sharding.shard_of(key))));
        TrackedRequest { tracker: self, feed, place }
    }

    /// Invalidates a key that was read without a revision, so that the client does not keep it.
    pub(crate) fn refuse(&self, key: &[u8]) {
        if self.tracks_reads() {
            self.inbox.invalidate(key, None);
        }
    }

    pub(crate) fn invalidate_all(&self) {
        self.inbox.invalidate_all();
    }

    pub(crate) fn has_invalidations(&self) -> bool {
        !self.inbox.is_empty()
    }

    /// Completes when there is an invalidation.
    pub(crate) async fn arrived(&self) {
        self.inbox.arrived().await;
    }

    /// The contents of the waiting messages: a list with a key, or null for all keys. `None` if the user may no longer
    /// read a changed key.
    pub(crate) fn take(&self, api: &RedisApi) -> Option<Vec<Reply>> {
        let waiting = self.inbox.take();
        let content = |(key, cause): (Bytes, Option<Cause>)| {
            let may_read = cause.is_none_or(|cause| api.may(&Need::key(Action::Read, &cause.keyspace, &key)));
            may_read.then(|| Reply::Array(vec![Reply::Bulk(key)]))
        };
        waiting.keys.into_iter().map(content).chain(waiting.is_total.then_some(Some(Reply::Null))).collect()
    }
}

impl Drop for Tracker {
    fn drop(&mut self) {
        let state = self.state();
        for (keyspace, prefix) in &state.broadcasts {
            state.feeds[keyspace].0.table().remove_prefix(prefix, &self.inbox);
        }
    }
}

impl TrackedRequest<'_> {
    /// Registers the keys of a request that has ended at this revision.
    ///
    /// A write first waits for its own invalidations, so that the client's caches at this node do not outlast its reply.
    /// `NOLOOP` applies only after that wait: a later invalidation could end the registrations that follow here.
    pub(crate) async fn end(self, revision: Option<u64>, usage: &KeyUsage) {
        let TrackedRequest { tracker, feed, place } = self;
        let Some(((epoch, shard), revision)) = place.zip(revision) else {
            return usage
                .read
                .iter()
                .chain(&usage.outdated)
                .for_each(|key| tracker.inbox.invalidate(key, None));
        };
        let own = Cause { keyspace: feed.keyspace.clone(), shard, revision };
        let is_delivered =
            usage.has_written && timeout(OWN_WRITE_WAIT, feed.reached(shard, revision)).await == Ok(true);
        let (state, mut table) = (tracker.state(), feed.table());
        let is_same_epoch = table.layout().is_some_and(|(now, _)| now == epoch);
        let is_broadcast = state.options.mode == Mode::Broadcast;
        if state.options.ignores_own_writes {
            if is_delivered && is_same_epoch && usage.expired == 0 {
                tracker.inbox.ignore(&own);
            }
        } else if !is_broadcast {
            usage.outdated.iter().for_each(|key| tracker.inbox.invalidate(key, None));
        }
        for key in usage.read.iter().chain(usage.outdated.iter().filter(|_| is_broadcast)) {
            let will_report = is_same_epoch && table.will_report(key, &own);
            if is_broadcast {
                let covers = |(keyspace, prefix): &(Arc<str>, Bytes)| {
                    *keyspace == feed.keyspace && key.starts_with(prefix)
                };
                let is_expected = state.options.prefixes.iter().any(|prefix| key.starts_with(prefix));
                if is_expected && !(will_report && state.broadcasts.iter().any(covers)) {
                    tracker.inbox.invalidate(key, None);
                }
            } else if will_report {
                table.register(&tracker.inbox, key, &own);
            } else {
                tracker.inbox.invalidate(key, None);
            }
        }
    }
}
