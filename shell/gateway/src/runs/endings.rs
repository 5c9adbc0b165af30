//! Wakes the requests that wait for the ends of runs.
//!
//! A node checks every change against every watch, so all requests for one function share one watch of each shard. A
//! wake is only a hint: the request reads its runs itself, and does so again after a while in any case.

use std::{
    collections::{HashMap, hash_map::Entry},
    future::poll_fn,
    sync::{Arc, Mutex},
    time::Duration,
};

use keyspace::Keys;
use node::{WatchEvent, WatchRequest};
use runs::Store;
use tokio::{
    sync::Notify,
    time::{Instant, sleep, timeout_at},
};
use types::{SessionToken, limits::WATCH_BUFFER_BYTES_MAX};

use super::{FunctionName, lock, store::NodeStore};
use crate::{caller::Caller, handle::NodeHandle, tasks};

/// Time after which a watch without new requests ends. A waiting request subscribes again every second.
const IDLE_TIME: Duration = Duration::from_secs(10);
/// Pause before a broken watch may begin again.
const FAILURE_PAUSE: Duration = Duration::from_secs(1);

/// The functions with a watch.
#[derive(Clone, Debug, Default)]
pub(super) struct Endings(Arc<Mutex<HashMap<FunctionName, Arc<Mutex<Waiters>>>>>);

/// The requests that wait for one function's runs.
#[derive(Debug)]
struct Waiters {
    /// By the digest of a run.
    by_run: HashMap<String, Vec<Arc<Notify>>>,
    last_subscribed: Instant,
}

/// One request's interest in some runs, until it is dropped.
pub(super) struct Subscription {
    waiters: Arc<Mutex<Waiters>>,
    digests: Vec<String>,
    wake: Arc<Notify>,
}

impl Endings {
    /// Begins a function's watch, unless it has one.
    pub(super) fn watch(&self, store: &NodeStore, function: &str) {
        let name = (store.keyspace().to_owned(), function.to_owned());
        let waiters =
            Arc::new(Mutex::new(Waiters { by_run: HashMap::new(), last_subscribed: Instant::now() }));
        match lock(&self.0).entry(name.clone()) {
            Entry::Occupied(_) => return,
            Entry::Vacant(place) => place.insert(waiters.clone()),
        };
        let (all, shards) = (self.clone(), store.sharding().shards);
        let node = store.node().on_behalf_of(Caller::server("runs"));
        tasks::spawn(async move {
            if follow(node, &name, shards, &waiters).await.is_none() {
                sleep(FAILURE_PAUSE).await;
            }
            lock(&all.0).remove(&name);
        });
    }

    /// Subscribes to the ends of these runs; `None` if their function has no watch.
    pub(super) fn subscribe(
        &self,
        store: &NodeStore,
        function: &str,
        ids: &[String],
    ) -> Option<Subscription> {
        let waiters = lock(&self.0).get(&(store.keyspace().to_owned(), function.to_owned()))?.clone();
        let digests = Vec::from_iter(ids.iter().map(|id| runs::digest_of(function, id)));
        let wake = Arc::new(Notify::new());
        let mut known = lock(&waiters);
        known.last_subscribed = Instant::now();
        digests.iter().for_each(|digest| known.by_run.entry(digest.clone()).or_default().push(wake.clone()));
        drop(known);
        Some(Subscription { waiters, digests, wake })
    }
}

impl Subscription {
    /// Completes if one of the runs may have ended since the subscription.
    pub(super) async fn woken(&self) {
        self.wake.notified().await;
    }
}

impl Drop for Subscription {
    fn drop(&mut self) {
        let mut waiters = lock(&self.waiters);
        for digest in self.digests.drain(..) {
            if let Entry::Occupied(mut wakes) = waiters.by_run.entry(digest) {
                wakes.get_mut().retain(|wake| !Arc::ptr_eq(wake, &self.wake));
                if wakes.get().is_empty() {
                    wakes.remove();
                }
            }
        }
    }
}

/// Watches the ends of a function's runs until no request needs that. Returns `None` if a watch breaks.
async fn follow(node: NodeHandle, name: &FunctionName, shards: u32, waiters: &Mutex<Waiters>) -> Option<()> {
    let (keyspace, function) = name;
    let mut watches = node.watch_many();
    for shard in 0..shards {
        let request = WatchRequest {
            keyspace: keyspace.clone(),
            keys: Keys::Range(runs::ended_range(function)),
            shard: Some(shard),
            from: None,
            prev: false,
            outline: false,
            session: SessionToken::default(),
            buffer_bytes: WATCH_BUFFER_BYTES_MAX,
        };
        watches.begin(request).await.ok()?;
    }
    let mut begun = 0;
    loop {
        let idle_at = lock(waiters).last_subscribed + IDLE_TIME;
        if idle_at <= Instant::now() {
            return Some(());
        }
        let Ok(next) = timeout_at(idle_at, poll_fn(|context| watches.poll_next(context))).await else {
            continue;
        };
        let (token, event) = next?;
        watches.taken(token, event.bytes());
        let waiters = lock(waiters);
        match event {
            WatchEvent::Started { .. } => {
                begun += 1;
                // Runs may have ended before the watches began.
                if begun == shards {
                    waiters.by_run.values().flatten().for_each(|wake| wake.notify_one());
                }
            }
            WatchEvent::Changed(revision) => {
                let digests = revision.events.iter().filter_map(|event| runs::digest_in(&event.key));
                digests
                    .filter_map(|digest| waiters.by_run.get(&digest))
                    .flatten()
                    .for_each(|wake| wake.notify_one());
            }
            WatchEvent::Progress(_) | WatchEvent::Reached(_) => {}
            WatchEvent::Ended(_) => return None,
        }
    }
}
