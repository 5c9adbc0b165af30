//! Requests for watches, and their events.

use std::sync::Arc;

use keyspace::{KeyRange, Keys, Query, checked_shard, history};
use types::{ErrorCode, Problem, Receipt, SessionToken, Sharding, limits::WATCH_BUFFER_BYTES_MAX};

/// A client's request to watch keys.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct WatchRequest {
    /// The keyspace's name.
    pub keyspace: String,
    /// A key, or a range of keys.
    pub keys: Keys,
    /// The shard, which a range without a tag needs in a keyspace of several.
    pub shard: Option<u32>,
    /// The first revision to report. `None`: start after everything that this replica has applied and every write that
    /// this node has answered.
    pub from: Option<u64>,
    /// Whether events include the previous versions.
    pub prev: bool,
    /// Whether events are an [outline](history::outline). It excludes `prev`.
    pub outline: bool,
    /// Token of the session: the watch begins once this replica has the state that it names.
    pub session: SessionToken,
    /// Bytes that may be on their way to the client, 1 to [`WATCH_BUFFER_BYTES_MAX`].
    pub buffer_bytes: u64,
}

/// An event of a watch.
#[derive(Clone, Debug)]
pub enum WatchEvent {
    /// The watch has begun, and reports revisions from this one on. The first event, sent once.
    Started {
        /// First revision of the watch.
        from: u64,
        /// Guarantees of the replica that serves the watch.
        receipt: Box<Receipt>,
    },
    /// All changes that one revision made to the watched keys. Other watches may receive the same copy.
    Changed(Arc<history::Revision>),
    /// Every change up to this revision, itself included, has been sent.
    Progress(u64),
    /// Like [`WatchEvent::Progress`], in response to [`crate::Input::WatchAsk`]. It covers at least everything that
    /// this replica had applied when the request arrived.
    Reached(u64),
    /// The watch is over. The last event.
    Ended(Problem),
}

/// Fixed size that an event is charged in addition to its changes, in bytes.
const EVENT_BYTES: u64 = 64;

impl WatchEvent {
    /// Approximate length in bytes, for [`crate::Input::WatchCredit`].
    pub fn bytes(&self) -> u64 {
        match self {
            WatchEvent::Changed(revision) => EVENT_BYTES + revision.bytes as u64,
            _ => EVENT_BYTES,
        }
    }
}

impl WatchRequest {
    /// Validates the request.
    ///
    /// # Errors
    /// `INVALID_ARGUMENT` names what is wrong.
    pub fn validate(&self) -> Result<(), Problem> {
        self.session.validate()?;
        if self.from == Some(0) {
            return Err(Problem::not_applied(
                ErrorCode::InvalidArgument,
                "revision 0 does not exist",
                "watch from revision 1 for the whole history, or omit the revision to start now",
            ));
        }
        if !(1..=WATCH_BUFFER_BYTES_MAX).contains(&self.buffer_bytes) {
            return Err(Problem::not_applied(
                ErrorCode::InvalidArgument,
                format!(
                    "a buffer of {} bytes is not within 1 to {WATCH_BUFFER_BYTES_MAX}",
                    self.buffer_bytes
                ),
                "use a size within these limits",
            ));
        }
        match &self.keys {
            Keys::One(key) => Query::Get { key: key.clone() }.validate(),
            Keys::Range(range) => {
                Query::Range { range: range.clone(), limit: 1, keys_only: true, descending: false }.validate()
            }
        }
    }

    pub(crate) fn range(&self) -> KeyRange {
        match &self.keys {
            Keys::One(key) => KeyRange { start: key.clone(), end: Some([&key[..], &[0]].concat()) },
            Keys::Range(range) => range.clone(),
        }
    }

    /// The shard of the watched keys.
    ///
    /// # Errors
    /// `INVALID_ARGUMENT` unless the request selects one shard.
    pub fn shard(&self, sharding: Sharding) -> Result<u32, Problem> {
        match &self.keys {
            Keys::One(key) if self.shard.is_none() => Ok(sharding.shard_of(key)),
            Keys::One(_) => checked_shard(self.shard, sharding.shards),
            Keys::Range(range) => {
                checked_shard(self.shard.or_else(|| range.tagged_shard(sharding)), sharding.shards)
            }
        }
    }
}
