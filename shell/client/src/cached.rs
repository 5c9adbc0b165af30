//! A keyspace with a cache, for callers that prefer an old value to an error. Each result has its age, and says
//! whether it is returned only because the cluster did not respond.

use std::{
    sync::{Arc, Mutex},
    time::Duration,
};

use crate::{
    Applied, Code, Entry, Error, Keyspace,
    client::lock,
    policy::{Cache, CacheSettings, cache::Found},
};

/// A keyspace with a cache. It is cheap to clone, and clones share the cache.
#[derive(Clone, Debug)]
pub struct Cached {
    keyspace: Keyspace,
    entries: Arc<Mutex<Cache<Vec<u8>, Entry>>>,
}

/// An entry, with its maximum age.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct Aged {
    /// The entry. Its receipt is from the time of the read.
    pub entry: Entry,
    /// Maximum age of the entry; `None` if it is unknown, as after an eventual read. Such entries are not cached.
    pub age: Option<Duration>,
    /// Reason why no newer entry is available; `None` if there is no problem. Responses of degraded nodes have a
    /// reason, and are not cached.
    pub degraded: Option<Error>,
}

impl Cached {
    pub(crate) fn new(keyspace: Keyspace, settings: CacheSettings) -> Cached {
        Cached { keyspace, entries: Arc::new(Mutex::new(Cache::new(settings))) }
    }

    /// Reads a key. The cache serves a fresh entry. Otherwise the cluster is read, and if that fails an older entry
    /// of the cache is returned.
    ///
    /// # Errors
    /// If the cluster does not respond, and the cache has no entry that is young enough.
    pub async fn get(&self, key: impl AsRef<[u8]>) -> Result<Aged, Error> {
        let (client, key) = (&self.keyspace.client, key.as_ref().to_vec());
        let found = lock(&self.entries).get(self.now(), &key);
        if !matches!(found, Found::Missing) {
            client.count(|counters| counters.from_cache += 1);
        }
        match found {
            Found::Fresh(entry, age) => Ok(Aged { entry, age: Some(age), degraded: None }),
            Found::Aging(entry, age) => {
                let cached = self.clone();
                tokio::spawn(async move { cached.fetch(key).await });
                Ok(Aged { entry, age: Some(age), degraded: None })
            }
            Found::Missing => match self.fetch(key.clone()).await {
                Err(error) if error.is_temporary() => {
                    let kept = lock(&self.entries).get_after_error(self.now(), &key);
                    let (entry, age) = kept.ok_or_else(|| error.clone())?;
                    client.count(|counters| counters.degraded += 1);
                    Ok(Aged { entry, age: Some(age), degraded: Some(error) })
                }
                fetched => fetched,
            },
        }
    }

    async fn fetch(&self, key: Vec<u8>) -> Result<Aged, Error> {
        // The data is valid at some moment of the call. So its age is at most the time since the beginning, plus
        // the staleness in the receipt.
        let began = self.now();
        let entry = self.keyspace.get(&key).coalesced().await?;
        let staleness = entry.receipt.staleness_ms.map(Duration::from_millis);
        let as_of = staleness.and_then(|staleness| began.checked_sub(staleness));
        let degraded = entry.receipt.degraded.as_ref().map(|degraded| {
            let next_step = "read the key again once a majority is back";
            Error::new(Code::NoQuorum, Applied::NotApplied, &degraded.reason, next_step)
        });
        if degraded.is_some() {
            self.keyspace.client.count(|counters| counters.degraded += 1);
        } else if let Some(as_of) = as_of {
            lock(&self.entries).put(as_of, key, entry.clone());
        }
        Ok(Aged { entry, age: as_of.map(|as_of| self.now().saturating_sub(as_of)), degraded })
    }

    /// Time since one day before the client was created, so that entries can be older than the client.
    fn now(&self) -> Duration {
        self.keyspace.client.now() + Duration::from_secs(24 * 60 * 60)
    }
}
