//! Counts this node's clients that depend on the number of a keyspace's shards, so that a reshard can refuse to break
//! them.

use std::{
    collections::BTreeMap,
    sync::{Arc, Mutex, MutexGuard, PoisonError},
};

/// A kind of client that a reshard would break.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum BoundKind {
    /// A connection to the etcd API, which needs one sequence of revisions.
    Etcd,
    /// A watch of an untagged range that covers only one shard.
    Watch,
}

/// The numbers of open clients. Clones share them.
#[derive(Clone, Debug, Default)]
pub struct BoundClients(Arc<Mutex<BTreeMap<(String, BoundKind), u64>>>);

/// One client, which counts until it is dropped.
#[derive(Debug)]
pub struct BoundClient {
    all: BoundClients,
    key: (String, BoundKind),
}

impl BoundClients {
    /// Counts a client.
    pub fn add(&self, keyspace: &str, kind: BoundKind) -> BoundClient {
        let key = (keyspace.to_owned(), kind);
        *self.counts().entry(key.clone()).or_default() += 1;
        BoundClient { all: self.clone(), key }
    }

    /// The number of a keyspace's clients of one kind.
    pub fn count(&self, keyspace: &str, kind: BoundKind) -> u64 {
        self.counts().get(&(keyspace.to_owned(), kind)).copied().unwrap_or(0)
    }

    fn counts(&self) -> MutexGuard<'_, BTreeMap<(String, BoundKind), u64>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Drop for BoundClient {
    fn drop(&mut self) {
        let mut counts = self.all.counts();
        if let Some((key, count @ 2..)) = counts.remove_entry(&self.key) {
            counts.insert(key, count - 1);
        }
    }
}
