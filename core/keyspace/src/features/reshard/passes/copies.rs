//! The idempotency records that several old shards hold, since an earlier reshard gave each record to every shard.
//!
//! A sender sends a record to all new shards or to none, and no new shard opens before all senders have ended. So if
//! one new shard, the *witness*, has a record, all will have it, and another sender may leave it out. No record is lost
//! if the witness is missing or behind: it is only sent again.
//!
//! Senders that walk side by side would each miss a record in the witness. So each begins with its own share of the
//! records, and looks at the rest after all its other rows.

use storage::{Checkpoint, StoreError};
use types::{GroupId, Sharding};
use xxhash_rust::xxh3::xxh3_64;

use super::step::PassChange;
use crate::features::idempotency::moved_record;

/// The choice of the records that a first pass sends.
#[derive(Debug)]
pub(super) struct RecordCopies {
    source: u32,
    sources: u32,
    /// Whether the walk has the records outside the sender's share.
    is_at_rest: bool,
    pub witness: Option<(Checkpoint, GroupId)>,
}

impl RecordCopies {
    pub fn new(group: GroupId, from: Sharding) -> RecordCopies {
        let source = group.shard_number().unwrap_or(0);
        RecordCopies { source, sources: from.shards, is_at_rest: false, witness: None }
    }

    pub fn may_exist(&self) -> bool {
        self.sources > 1
    }

    /// Whether the present walk handles the record in a row.
    pub fn is_due(&self, row_key: &[u8]) -> bool {
        let is_own = xxh3_64(row_key) % u64::from(self.sources) == u64::from(self.source);
        is_own != self.is_at_rest
    }

    /// Ends a walk. Returns whether a second walk of the records follows.
    pub fn turn_to_rest(&mut self) -> bool {
        self.may_exist() && !std::mem::replace(&mut self.is_at_rest, true)
    }

    /// Whether a change adds a record that another sender has sent, with the same request and the same outcome.
    pub fn is_witnessed(&self, change: &PassChange) -> Result<bool, StoreError> {
        let (PassChange::Record { key, fingerprint, outcome, .. }, Some((rows, group))) =
            (change, &self.witness)
        else {
            return Ok(false);
        };
        let known = moved_record(rows, *group, key)?;
        Ok(known.is_some_and(|known| known.0 == *fingerprint && known.1[..] == outcome[..]))
    }
}
