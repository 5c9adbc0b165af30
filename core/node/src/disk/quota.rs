//! The disk quota of a keyspace, which counts keys, streams, the history and idempotency keys.
//!
//! A leader admits no new data while its own replica has reached the shard's part of the quota. The size depends on the
//! times of the node's checkpoints, so no log entry can depend on it. Writes that were admitted before can thus exceed
//! the quota.

use storage::{ReadRows, Store};
use types::{Contract, ErrorCode, GroupId, Problem};

/// The history shrinks to leave this part of the quota free, so that writes cause neither a refusal nor a warning.
const FREE_PARTS: u64 = 8;
/// The history always keeps this part of the quota. Less would end every watch that lags for a moment.
const HISTORY_KEPT_PARTS: u64 = 32;
/// Consumers' transactions may exceed the quota by this part, so producers stop first, and a queue can drain.
const CONSUMER_PARTS: u64 = 10;

/// A shard's use of its equal part of `disk_quota_bytes`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct DiskQuota {
    /// Size of this node's replica.
    pub used_bytes: u64,
    /// The shard's part of the quota.
    pub limit_bytes: u64,
}

impl DiskQuota {
    /// The ways to get below the quota.
    pub const NEXT_STEP: &str = "delete keys, trim streams or shorten their retention, which also keeps finished jobs, or raise the quota with \
         quorate keyspace alter --disk-quota-bytes";

    /// `None` if the contract has no disk quota.
    pub(crate) fn of(store: &Store, contract: &Contract, group: GroupId) -> Option<DiskQuota> {
        let limit_bytes = contract.disk_quota_bytes? / u64::from(contract.shards);
        Some(DiskQuota { used_bytes: store.stored_bytes(group), limit_bytes })
    }

    /// Whether new data is rejected.
    pub fn is_reached(self) -> bool {
        self.used_bytes >= self.limit_bytes
    }

    /// Whether even the writes of a transaction that commits an offset or finishes a job are rejected.
    pub(crate) fn stops_consumers(self) -> bool {
        self.used_bytes >= self.limit_bytes.saturating_add(self.limit_bytes / CONSUMER_PARTS)
    }

    /// Whether the quota is nine tenths used.
    pub fn is_near(self) -> bool {
        self.used_bytes >= self.limit_bytes - self.limit_bytes / 10
    }

    /// The size that the history may keep, if the shard uses so much of the quota that the history must shrink.
    pub(crate) fn history_bytes_max(self) -> Option<u64> {
        let DiskQuota { used_bytes, limit_bytes } = self;
        (used_bytes > limit_bytes - limit_bytes / FREE_PARTS).then_some(limit_bytes / HISTORY_KEPT_PARTS)
    }

    /// Whether a checkpoint should measure a shard again, because data that was removed since the last one may soon
    /// stop writes.
    pub(crate) fn wants_checkpoint(store: &Store, contract: &Contract, group: GroupId) -> bool {
        DiskQuota::of(store, contract, group).is_some_and(DiskQuota::is_near)
            && store.state(group) != store.checkpointed(group)
    }

    pub(crate) fn refusal(self) -> Problem {
        let DiskQuota { used_bytes, limit_bytes } = self;
        let message = format!(
            "the disk quota is reached: {used_bytes} bytes of keys, history and streams are stored, and the limit is \
             {limit_bytes} (in each shard)"
        );
        Problem::not_applied(ErrorCode::QuotaExceeded, message, DiskQuota::NEXT_STEP)
    }
}
