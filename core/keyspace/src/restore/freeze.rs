//! The row that closes a shard to clients while its data moves to other shards.
//!
//! A *reshard* is named by the revision of the meta group that began it. The row only moves forward, so a delayed step
//! of an earlier reshard has no effect. The node enforces the row (`node::raft::parts::freeze`).

use prost::Message;
use storage::{GroupState, ReadRows, StoreError, WriteRows};
use types::{GroupId, rows::RaftRow};

use super::{Restore, codec, is_running};
use crate::{Command, Outcome, commit::CommitState, records};

/// A change of the row. Each has the outcome `Restored` once it is complete, and otherwise a `Conflict`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum FreezeStep {
    /// Closes an old shard. The conflict's `current` is 0 if the reshard is over. Otherwise the shard is frozen, but
    /// other shards may still lack its decided transactions.
    Freeze,
    /// Opens an old shard again. The entry needs a stamp of the shard's clock.
    Thaw,
    /// Marks the end of the copy in a new shard, unless a restore is running.
    Open,
}

/// The last step that a shard has applied.
#[derive(Clone, Copy, PartialEq, Eq, Message)]
pub struct FreezeRow {
    /// The reshard; 0 without any step.
    #[prost(uint64, tag = "1")]
    pub reshard: u64,
    /// Whether the shard is closed.
    #[prost(bool, tag = "2")]
    pub is_frozen: bool,
    /// The time of a thaw on the shard's clock. All leases get their whole time to live from then on.
    #[prost(uint64, optional, tag = "3")]
    pub thawed_ms: Option<u64>,
}

impl FreezeRow {
    /// Reads a shard's row.
    pub fn of(rows: &dyn ReadRows, group: GroupId) -> Result<FreezeRow, StoreError> {
        let value = rows.get(group, &RaftRow::Freeze.key(&[]))?.map(|row| row.value).unwrap_or_default();
        FreezeRow::decode(&value[..]).map_err(|error| StoreError::Corrupt {
            file: format!("the state of group {group}"),
            reason: format!("the record of a reshard cannot be decoded: {error}"),
        })
    }
}

impl FreezeStep {
    /// The command for one shard.
    pub fn at(self, shard: u32, reshard: u64) -> Command {
        Command::Restore { shard, restore: Restore::Freeze { step: self, reshard } }
    }

    /// Whether a log entry has the step [`FreezeStep::Freeze`].
    pub fn is_freeze(data: &[u8]) -> bool {
        codec::is_freeze(data)
    }
}

pub(super) fn run(
    rows: &mut dyn WriteRows,
    group: GroupId,
    state: &mut GroupState,
    (step, reshard): (FreezeStep, u64),
    clock_ms: Option<u64>,
) -> Result<Outcome, StoreError> {
    let (old, revision, is_frozen) =
        (FreezeRow::of(rows, group)?, state.revision, step == FreezeStep::Freeze);
    let order = (reshard, !is_frozen).cmp(&(old.reshard, !old.is_frozen));
    if order.is_lt() || step == FreezeStep::Open && is_running(rows, group)? {
        return Ok(Outcome::Conflict { revision, current: 0 });
    }
    if order.is_gt() {
        let row = FreezeRow { reshard, is_frozen, thawed_ms: clock_ms };
        records::put(rows, group, state, &RaftRow::Freeze.key(&[]), row.encode_to_vec())?;
    }
    if is_frozen && CommitState::load(rows, group)?.decisions().next().is_some() {
        return Ok(Outcome::Conflict { revision, current: reshard });
    }
    Ok(Outcome::Restored { revision })
}
