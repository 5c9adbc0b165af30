//! Encoded events, which the watches of all streams share.
//!
//! Concatenated protobuf messages decode as one message with the events of all. A response is therefore the encoding of
//! its own fields, followed by the shared encoding of each revision.

use std::sync::{Arc, Mutex, PoisonError, Weak};

use bytes::Bytes;
use etcd::{
    pb::etcdserverpb::WatchResponse,
    watch::{self, EventOptions},
};
use keyspace::history::Revision;
use prost::Message;
use xxhash_rust::xxh3::xxh3_64;

/// Number of cached encodings.
const SLOTS: usize = 64;
/// Longest encoding that is cached, so the cache holds at most 4 MiB.
const CACHED_BYTES_MAX: usize = 64 * 1024;

/// A cache of encoded events, which all streams share.
#[derive(Debug)]
pub(super) struct Encodings([Mutex<Slot>; SLOTS]);

#[derive(Debug, Default)]
struct Slot {
    /// Identifies the changes. The weak reference keeps their address from being reused.
    changes: Weak<Revision>,
    telling: EventOptions,
    encoded: Bytes,
}

impl Encodings {
    pub fn new() -> Encodings {
        Encodings(std::array::from_fn(|_| Mutex::default()))
    }

    /// The encoded events of a revision. The result is empty if the options omit all its changes.
    pub fn of(&self, changes: Arc<Revision>, telling: EventOptions) -> Bytes {
        let address = Arc::as_ptr(&changes);
        let slot = &self.0[xxh3_64(&address.addr().to_le_bytes()) as usize % SLOTS];
        let lock = || slot.lock().unwrap_or_else(PoisonError::into_inner);
        if let slot = lock()
            && (slot.changes.as_ptr(), slot.telling) == (address, telling)
        {
            return slot.encoded.clone();
        }
        let shared = (Arc::strong_count(&changes) > 1).then(|| Arc::downgrade(&changes));
        let events = watch::events(Arc::unwrap_or_clone(changes), telling);
        let encoded = Bytes::from(WatchResponse { events, ..WatchResponse::default() }.encode_to_vec());
        if let Some(changes) = shared.filter(|_| encoded.len() <= CACHED_BYTES_MAX) {
            *lock() = Slot { changes, telling, encoded: encoded.clone() };
        }
        encoded
    }
}

#[cfg(test)]
mod tests {
    use keyspace::history::KeyEvent;

    use super::*;

    fn deletion(revision: u64, key: Vec<u8>) -> Arc<Revision> {
        let event = KeyEvent { key: key.into(), put: None, prev_revision: 1, prev: None };
        Arc::new(Revision::of(revision, vec![event]))
    }

    #[test]
    fn watches_with_the_same_changes_and_options_share_one_encoding() {
        let (encodings, changes) = (Encodings::new(), deletion(2, vec![1]));
        let [first, second] = [(); 2].map(|()| encodings.of(changes.clone(), EventOptions::default()));
        assert_eq!(first.as_ptr(), second.as_ptr());
        assert!(
            encodings.of(changes, EventOptions { no_deletes: true, ..EventOptions::default() }).is_empty()
        );
    }

    #[test]
    fn a_long_encoding_is_not_kept() {
        let (encodings, changes) = (Encodings::new(), deletion(2, vec![1; CACHED_BYTES_MAX]));
        assert!(encodings.of(changes.clone(), EventOptions::default()).is_unique());
    }

    #[test]
    fn no_watch_gets_the_encoding_of_other_changes() {
        let encodings = Encodings::new();
        // The changes have one revision, and each is freed before the next is allocated.
        for number in 0..8 * SLOTS {
            let changes = deletion(2, number.to_string().into());
            let decoded =
                WatchResponse::decode(encodings.of(changes.clone(), EventOptions::default())).unwrap();
            assert_eq!(decoded.events, watch::events(Arc::unwrap_or_clone(changes), EventOptions::default()));
        }
    }
}
