//! The invalidations that one connection has not sent yet.

use std::sync::{Arc, Mutex};

use bytes::Bytes;
use tokio::sync::Notify;

use super::lock;

/// Size of a connection's waiting invalidations at which one invalidation of everything replaces them.
const INVALIDATIONS_BYTES_MAX: usize = 1024 * 1024;
/// Overhead that is counted for each key.
pub(super) const KEY_OVERHEAD_BYTES: usize = 128;

/// The revision that changed a key.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Cause {
    pub(super) keyspace: Arc<str>,
    pub(super) shard: u32,
    pub(super) revision: u64,
}

#[derive(Debug, Default)]
pub(super) struct Invalidations {
    /// Whether the client must drop all keys.
    pub(super) is_total: bool,
    /// A key without a cause is no longer tracked.
    pub(super) keys: Vec<(Bytes, Option<Cause>)>,
    bytes: usize,
}

#[derive(Debug)]
pub(super) struct Inbox {
    pub(super) client: u64,
    waiting: Mutex<Invalidations>,
    arrived: Notify,
}

impl Inbox {
    pub(super) fn new(client: u64) -> Arc<Inbox> {
        Arc::new(Inbox { client, waiting: Mutex::default(), arrived: Notify::new() })
    }

    pub(super) fn invalidate(&self, key: &[u8], cause: Option<&Cause>) {
        let mut waiting = lock(&self.waiting);
        waiting.bytes += key.len() + KEY_OVERHEAD_BYTES;
        if waiting.is_total || waiting.bytes > INVALIDATIONS_BYTES_MAX {
            *waiting = Invalidations { is_total: true, ..Invalidations::default() };
        } else {
            waiting.keys.push((Bytes::copy_from_slice(key), cause.cloned()));
        }
        self.arrived.notify_one();
    }

    pub(super) fn invalidate_all(&self) {
        *lock(&self.waiting) = Invalidations { is_total: true, ..Invalidations::default() };
        self.arrived.notify_one();
    }

    /// Drops the invalidations of one revision.
    pub(super) fn ignore(&self, own: &Cause) {
        lock(&self.waiting).keys.retain(|(_, cause)| cause.as_ref() != Some(own));
    }

    pub(super) fn is_empty(&self) -> bool {
        let waiting = lock(&self.waiting);
        !waiting.is_total && waiting.keys.is_empty()
    }

    pub(super) async fn arrived(&self) {
        while self.is_empty() {
            self.arrived.notified().await;
        }
    }

    pub(super) fn take(&self) -> Invalidations {
        std::mem::take(&mut *lock(&self.waiting))
    }
}
