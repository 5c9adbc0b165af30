//! A cache that a watch keeps fresh. A change arrives within moments, unchanged keys cost no requests, and each
//! result has its maximum age.

use std::{
    sync::{
        Arc, Mutex,
        atomic::{AtomicBool, Ordering},
    },
    time::Duration,
};

use tokio::sync::Notify;

use crate::{
    Applied, Error, Keyspace, Read, Version, Watch, WatchRequest,
    client::lock,
    freshness::{Freshness, LAG_MAX, Probe},
    policy::{Watched, WatchedSettings},
    watch::{AbortOnDrop, Notification},
};

/// Pause before a watch that failed permanently is started again, in case the keyspace was created again.
const PAUSE: Duration = Duration::from_secs(1);

type State = Arc<Mutex<CacheState>>;

#[derive(Debug)]
struct CacheState {
    keys: Watched<Option<Version>>,
    /// The revision of each shard, if the watch merges several. `keys` then follows no revision.
    shards: Option<Freshness>,
    /// Start of the last probe of all shards.
    probed_at: Duration,
}

/// The keys with a prefix, with a cache that a watch keeps fresh. It is cheap to clone, and clones share the cache.
///
/// A result may lack your own last write if that is younger than the result's age. [`Keyspace::get`] always
/// includes it.
#[derive(Clone, Debug)]
pub struct WatchedCache {
    keyspace: Keyspace,
    prefix: Vec<u8>,
    state: State,
    leave: Arc<Notify>,
    refreshing: Arc<AtomicBool>,
    _task: Arc<AbortOnDrop>,
}

/// The current or an earlier content of a key.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct Kept {
    /// The key's value with its revisions; `None` if the key does not exist.
    pub now: Option<Version>,
    /// Maximum age of the content.
    pub age: Duration,
    /// Reason why no newer content is available; `None` if there is no problem, and the age is within its limit.
    pub degraded: Option<Error>,
}

impl Kept {
    /// The value, if it exists and is valid UTF-8.
    pub fn text(&self) -> Option<&str> {
        std::str::from_utf8(&self.now.as_ref()?.value).ok()
    }
}

impl WatchedCache {
    pub(crate) async fn begin(
        keyspace: &Keyspace,
        prefix: &[u8],
        settings: WatchedSettings,
    ) -> Result<WatchedCache, Error> {
        let request = keyspace.watch_prefix(prefix).after("now");
        let leave = Arc::clone(&request.leave);
        let watch = request.clone().await?;
        let state: State = Arc::new(Mutex::new(begun(settings, &watch)));
        let task = tokio::spawn(keep(request, watch, Arc::clone(&state))).abort_handle();
        Ok(WatchedCache {
            keyspace: keyspace.clone(),
            prefix: prefix.to_vec(),
            state,
            leave,
            refreshing: Arc::default(),
            _task: Arc::new(AbortOnDrop(task)),
        })
    }

    /// Reads a key. The cache serves fresh content. Otherwise the cluster is read, and if that fails older content
    /// of the cache is returned.
    ///
    /// # Errors
    /// If the key is not among the watched ones, or if the cluster does not respond and the cache has nothing that
    /// is young enough.
    pub async fn get(&self, key: impl AsRef<[u8]>) -> Result<Kept, Error> {
        let (client, key) = (&self.keyspace.client, key.as_ref());
        if !key.starts_with(&self.prefix) {
            let next_step = "read it from the keyspace, or create a cache for its prefix";
            return Err(Error::invalid("the key does not have the prefix of this cache", next_step));
        }
        let (found, settings) = self.kept(key);
        if let Some((now, age)) = found.filter(|(_, age)| *age <= settings.age_max) {
            client.count(|counters| counters.from_cache += 1);
            // One strong read of any key makes all keys fresh.
            if age > settings.age_max / 2 && !self.refreshing.swap(true, Ordering::Relaxed) {
                let (cache, key) = (self.clone(), key.to_vec());
                tokio::spawn(async move {
                    drop(cache.fetch(&key).await);
                    cache.refreshing.store(false, Ordering::Relaxed);
                });
            }
            return Ok(Kept { now, age, degraded: None });
        }
        match self.fetch(key).await {
            Err(error) if error.is_temporary() => {
                let kept = self.kept(key).0.filter(|(_, age)| *age <= settings.if_error);
                let (now, age) = kept.ok_or_else(|| error.clone())?;
                client.count(|counters| {
                    (counters.from_cache, counters.degraded) =
                        (counters.from_cache + 1, counters.degraded + 1)
                });
                Ok(Kept { now, age, degraded: Some(error) })
            }
            fetched => fetched,
        }
    }

    fn kept(&self, key: &[u8]) -> (Option<(Option<Version>, Duration)>, WatchedSettings) {
        let mut state = lock(&self.state);
        (state.keys.get(self.keyspace.client.now(), key), *state.keys.settings())
    }

    async fn fetch(&self, key: &[u8]) -> Result<Kept, Error> {
        let client = &self.keyspace.client;
        let began = {
            let (mut state, now) = (lock(&self.state), client.now());
            state.keys.track(now, key);
            now
        };
        let entry = self.keyspace.get(key).read(Read::Strong).coalesced().await?;
        let revision = entry.receipt.revision;
        let revision =
            revision.ok_or_else(|| Error::misread(Applied::NotApplied, "a read without revision"))?;
        let bytes = entry.value.as_ref().map_or(0, |value| value.len());
        let now = entry
            .value
            .map(|value| Version::new(value, entry.create_revision, entry.mod_revision, entry.version));
        let mut state = lock(&self.state);
        if state.shards.is_some() {
            state.keys.store(began, key, revision, now.clone(), bytes);
            if began.saturating_sub(state.probed_at) >= state.keys.settings().age_max / 4 {
                state.probed_at = began;
                tokio::spawn(self.clone().probe_shards());
            }
        } else {
            state.keys.on_answer(began, key, revision, now.clone(), bytes);
            if state.keys.lag(client.now()) > LAG_MAX {
                state.keys.on_left();
                self.leave.notify_waiters();
            }
        }
        Ok(Kept { now, age: client.now() - began, degraded: None })
    }

    /// Makes the keys of all shards fresh. After a failure, each key ages until its own next read.
    async fn probe_shards(self) {
        let Ok(probe) = Probe::take(&self.keyspace, &self.prefix).await else { return };
        let mut state = lock(&self.state);
        let CacheState { keys, shards: Some(shards), .. } = &mut *state else { return };
        if shards.leaves_node(self.keyspace.client.now()) {
            self.leave.notify_waiters();
        }
        shards.on_probe(probe);
        keys.on_proven(shards.as_of());
    }
}

fn begun(settings: WatchedSettings, watch: &Watch) -> CacheState {
    let revision: Option<u64> = watch.position().parse().ok();
    let mut shards = Freshness::default();
    shards.on_position(watch.position());
    let keys = Watched::new(settings, revision.unwrap_or(0));
    CacheState { keys, shards: revision.is_none().then_some(shards), probed_at: Duration::ZERO }
}

/// Applies the watch's events as long as the cache exists. A denial empties the cache, and ends the task.
async fn keep(request: WatchRequest, mut watch: Watch, state: State) {
    loop {
        let error = match watch.next_notification().await {
            Some(Ok(notification)) => {
                take(&mut lock(&state), notification, &watch);
                continue;
            }
            Some(Err(error)) => error,
            None => return,
        };
        tracing::warn!(target: "quorate", %error, "a cache receives no changes at the moment");
        if error.is_denial() {
            return empty(&state, &watch);
        }
        let mut from = error.is_temporary().then(|| watch.position().to_owned());
        watch = loop {
            let again = request.clone().after(from.as_deref().unwrap_or("now"));
            match again.await {
                Ok(watch) => break watch,
                Err(error) if error.is_temporary() => {}
                Err(error) if error.is_denial() => return empty(&state, &watch),
                Err(_) => {
                    from = None;
                    tokio::time::sleep(PAUSE).await;
                }
            }
        };
        if from.is_none() {
            // The new watch does not deliver the changes made while no watch ran, so the cache is emptied.
            empty(&state, &watch);
        }
    }
}

fn empty(state: &State, watch: &Watch) {
    let mut state = lock(state);
    *state = begun(*state.keys.settings(), watch);
}

fn take(state: &mut CacheState, notification: Notification, watch: &Watch) {
    if let Notification::Change(_, change) = notification {
        for event in change.events {
            let bytes = event.now.as_ref().map_or(0, |now| now.value.len());
            state.keys.on_change(&event.key, change.revision, event.now, bytes);
        }
    }
    match &mut state.shards {
        Some(shards) => {
            shards.on_position(watch.position());
            state.keys.on_proven(shards.as_of());
        }
        None => state.keys.on_told(watch.next_revision() - 1),
    }
}
