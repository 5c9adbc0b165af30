//! The context in which a command runs, and its refusals by the quota and by a fence.
//!
//! Guarantee G-QUOTA: no client's write raises a group's [counted bytes](crate::rows::quota) above its keyspace's part
//! of the quota. A write that can add bytes calls [`Bounds::refuse`] before it changes a row. A group may be above a
//! quota that was lowered.

use std::{cell::RefCell, collections::BTreeMap};

use serde::{Deserialize, Serialize};
use storage::{GroupState, ReadRows, StoreError};
use types::{GroupId, LeaseId, LogPosition, Now, Sharding, contract::Values};

use super::fence::Fence;
use crate::outcome::{Outcome, step};
use crate::rows::{entry_limits::EntryLimits, records::Records};

/// The context of a running command: its entry's limits, fence, clocks and position, and the shard's prepared parts.
#[derive(Clone, Copy)]
pub(crate) struct Bounds<'a> {
    /// Longest encoded outcome of a transaction, or of operations.
    pub outcome_bytes_max: Option<usize>,
    /// See [`crate::Terms::quota_bytes`].
    pub quota_bytes: Option<u64>,
    /// See [`crate::Terms::limits`].
    pub limits: EntryLimits,
    /// See [`crate::Terms::sees_paged_values`].
    pub sees_paged_values: bool,
    /// See [`crate::Terms::fence`].
    pub fence: Option<&'a Fence>,
    /// See [`crate::Terms::sharding`].
    pub sharding: Sharding,
    /// See [`crate::Terms::values`].
    pub values: Values,
    /// See [`crate::Terms::at_least`].
    pub at_least: Option<u64>,

    /// See [`crate::Terms::ids_from`].
    pub ids_from: u64,
    /// See [`crate::Terms::stream_rules`].
    pub stream_rules: stream::RuleSet,
    /// Position of the entry.
    pub position: LogPosition,
    /// See [`crate::Terms::now`].
    pub now: Now,
    /// See [`crate::Terms::clock_ms`].
    pub clock_ms: Option<u64>,
    /// The shares of limits that prepared parts have taken.
    pub reserved: &'a Reservations,
    /// The facts about commits across shards.
    pub commits: &'a dyn CommitFacts,
    /// Whether the command is a part of a transaction that has taken effect, so that no limit applies.
    pub is_decided: bool,
    /// Whether the caller drops the command's changes, so that a refusal need not precede them.
    pub is_trial: bool,
    /// Collects the ends of Kafka transactions that other shards must learn.
    pub markers: &'a RefCell<Vec<stream::Markers>>,
}

impl Bounds<'_> {
    /// The error for a change after which the group would have `bytes_after` bytes; `None` if it is within the
    /// quota.
    pub fn refuse(self, state: &GroupState, bytes_after: u64) -> Option<Outcome> {
        let quota_bytes = self.quota_bytes?;
        // A change that does not add bytes always passes, so clients can free a keyspace whose quota was lowered.
        let over = bytes_after + self.reserved.bytes > quota_bytes && bytes_after > state.bytes;
        if over {
            types::mark!("quota_refused");
        }
        over.then_some(Outcome::OverQuota { revision: state.revision, bytes: state.bytes, quota_bytes })
    }

    /// The outcome of a command whose fence is stale; `None` if the command may run.
    pub fn refuse_fenced(self, records: &Records<'_>) -> Result<Option<Outcome>, StoreError> {
        let Some(fence) = self.fence else { return Ok(None) };
        let refused = fence.refuse(records.rows, records.group, records.state)?;
        if refused.is_some() {
            types::mark!("fenced_out");
        }
        Ok(refused)
    }
}

/// The facts that commands need about the commits across shards. The commit runs these commands as its parts, so it
/// passes the facts down. They are methods since few commands need them, and two of them read rows.
pub(crate) trait CommitFacts {
    /// Whether a prepared part holds a key. Always false within a step of the commit.
    fn holds_key(&self, key: &[u8]) -> bool;

    /// Whether the shard has decisions whose writes other shards may still lack.
    fn has_decisions(&self, rows: &dyn ReadRows, group: GroupId) -> Result<bool, StoreError>;

    /// The decisions that end a Kafka producer's transactions, and whose markers may be missing.
    fn decisions_of_producer(
        &self,
        rows: &dyn ReadRows,
        group: GroupId,
        id: i64,
    ) -> Result<Vec<step::Decision>, StoreError>;
}

/// The shares of limits that prepared parts may still need.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Reservations {
    /// Bytes of the quota.
    pub bytes: u64,
    /// Further keys of each lease.
    pub lease_keys: BTreeMap<LeaseId, u64>,
}

impl Reservations {
    pub fn none() -> &'static Reservations {
        static NONE: Reservations = Reservations { bytes: 0, lease_keys: BTreeMap::new() };
        &NONE
    }

    pub fn add(&mut self, other: &Reservations) {
        self.bytes += other.bytes;
        other.lease_keys.iter().for_each(|(id, keys)| *self.lease_keys.entry(*id).or_default() += keys);
    }

    pub fn subtract(&mut self, other: &Reservations) {
        self.bytes -= other.bytes;
        for (id, keys) in &other.lease_keys {
            let left = self.lease_keys.remove(id).expect("the part was added") - keys;
            self.lease_keys.extend((left > 0).then_some((*id, left)));
        }
    }
}
