//! The boundary of a group's history. The oldest rows are removed by moving it, so they need no deletions.
//!
//! A revision's events are in the order of their keys, and so are the versions that they replaced. The removed rows of
//! either kind are therefore those up to some revision and key.

use types::rows::RaftRow;

use crate::{RowMeta, history::EventId, rows::row_hash};

/// The end of the removed history. A later boundary is greater.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Boundary {
    /// The first event that remains.
    pub event: EventId,
    /// The last removed version among those that this event's revision replaced; empty if none is removed.
    pub version: Vec<u8>,
}

/// The boundary of a history from which nothing is removed.
pub(super) static NO_BOUNDARY: Boundary =
    Boundary { event: EventId { revision: 0, number: 0 }, version: Vec::new() };

impl Boundary {
    /// Whether the row with this key and modification revision is removed.
    #[inline]
    pub fn hides(&self, key: &[u8], revision: u64) -> bool {
        if revision > self.event.revision {
            return false;
        }
        if RaftRow::Version.suffix(key).is_some() {
            let is_ignored = types::has_bug!(types::Planted::BoundaryIgnoresKey.is_planted());
            return revision < self.event.revision || *key <= *self.version && !is_ignored;
        }
        EventId::of_key(key).is_some_and(|event| event < self.event)
    }

    /// The start of a scan of events, past the removed ones; `None` if it stays.
    pub fn skip(&self, start: &[u8]) -> Option<Vec<u8>> {
        EventId::of_key(start).filter(|start| *start < self.event).map(|_| self.event.key())
    }
}

/// A row's share of its group's hash and usage. A stored event has that of its version, whose removal then reads nothing.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct Share {
    pub hash: u128,
    pub bytes: u64,
}

impl Share {
    pub fn of(key: &[u8], meta: &RowMeta) -> Share {
        Share { hash: row_hash(key, meta), bytes: key.len() as u64 + meta.value_bytes }
    }

    pub fn add(&mut self, other: Share) {
        (self.hash, self.bytes) = (self.hash.wrapping_add(other.hash), self.bytes + other.bytes);
    }
}
