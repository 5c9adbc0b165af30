//! Revisions that are too long for one answer to [another node's watch](super::remote).
//!
//! A revision's changes are in key order, so a part is the same read with a narrower range, and any replica can answer
//! it. The watch's node joins the parts, and its client gets the revision whole.

use std::sync::Arc;

use keyspace::history::{KeyEvent, Revision};
use types::{
    Limits,
    limits::{WATCH_PREV_BYTES_MAX, is_reserved_key},
};

use crate::api::replica::RevisionPart;

/// Size from which a revision is split. Only one part is in flight, so it is as long as a snapshot's window of chunks.
pub(super) fn part_bytes(limits: &Limits) -> usize {
    4 * limits.snapshot_chunk_bytes.min(types::limits::SNAPSHOT_CHUNK_BYTES)
}

/// Number of changes in a revision's first part, if others follow. Notes stay with the last key, since only a range
/// without an end has them.
pub(super) fn first_part_len(revision: &Revision, part_bytes: usize) -> Option<usize> {
    if revision.bytes <= part_bytes {
        return None;
    }
    let mut bytes = 0;
    revision.events.iter().take_while(|event| !is_reserved_key(&event.key)).position(|event| {
        let is_full = bytes >= part_bytes;
        bytes += event.bytes();
        is_full
    })
}

/// The first part of a revision's changes to the keys from `start` to `end`. `end` is `None` if no part can follow them.
pub(super) fn first_part(
    revision: Arc<Revision>,
    (start, end): (Vec<u8>, Option<Vec<u8>>),
    part_bytes: usize,
) -> RevisionPart {
    let len = first_part_len(&revision, part_bytes);
    let Revision { revision, mut events, .. } = Arc::unwrap_or_clone(revision);
    let rest = len.map(|len| events.split_off(len)[0].key.to_vec()).or(end);
    RevisionPart { revision, start, events, rest }
}

/// The changes of a long revision that have arrived.
#[derive(Debug)]
pub(super) struct JoinedParts {
    pub revision: u64,
    /// The key with which the next part begins.
    pub rest: Vec<u8>,
    /// The revision's remaining room for previous versions; `None` once a version has not fitted. The later parts then
    /// come without them, since a deletion can have removed gigabytes.
    pub prev_room: Option<usize>,
    events: Vec<KeyEvent>,
}

impl JoinedParts {
    pub fn new(revision: u64, start: Vec<u8>) -> JoinedParts {
        JoinedParts { revision, rest: start, prev_room: Some(WATCH_PREV_BYTES_MAX), events: Vec::new() }
    }

    /// Takes a part, unless it is not the next. Returns the revision that it completes.
    pub fn join(&mut self, part: RevisionPart) -> Option<Revision> {
        if (part.revision, &part.start) != (self.revision, &self.rest) {
            return None;
        }
        for mut event in part.events {
            if let Some(prev) = &event.prev {
                self.prev_room = self.prev_room.and_then(|room| room.checked_sub(prev.value.len()));
            }
            event.prev.take_if(|_| self.prev_room.is_none());
            self.events.push(event);
        }
        if let Some(rest) = part.rest {
            self.rest = rest;
            return None;
        }
        types::mark!("remote_watch_parts");
        Some(Revision::of(self.revision, std::mem::take(&mut self.events)))
    }
}
