//! The commands and queries of a keyspace, and their responses.

use serde::{Deserialize, Serialize};
use storage::{Row, RowMeta};
use types::LeaseId;
use values::{Answer, Operation, Part, Refusal};

use crate::commit::{Step, StepOutcome};
use crate::history::NotReadable;
use crate::lease::{LeaseAnswer, LeaseCommand, LeaseOutcome, LeaseQuery};
use crate::operate::ValueRow;
use crate::program::ProgramEntry;
use crate::provisional::{ProvisionalCommand, ProvisionalOutcome};
use crate::redis_only::RedisOnly;
use crate::restore::Restore;
use crate::rewind::{Rewind, RewindAnswer, RewindQuery};
use crate::txn::{PutLease, Txn, TxnOp, TxnOutcome};

/// Condition of a write on the key's current state (compare-and-set).
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Expect {
    /// No condition.
    #[default]
    Anything,
    /// The key does not exist (`If-None-Match: *`).
    Absent,
    /// The key exists, at any revision (`If-Match: *`).
    Present,
    /// The key's modification revision is this one (`If-Match: "7"`). Never 0.
    Revision(u64),
}

/// A change. It is replicated, and applied by every replica in log order.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Command {
    /// Sets a key.
    Put {
        /// The key, 1 to [`types::limits::KEY_BYTES_MAX`] bytes.
        key: Vec<u8>,
        /// The value, up to [`types::limits::VALUE_BYTES_MAX`] bytes.
        value: Vec<u8>,
        /// Condition of the write.
        expect: Expect,
        /// Lease that the key is bound to from now on; `None` for no lease.
        lease: Option<LeaseId>,
    },
    /// Removes a key.
    Delete {
        /// The key.
        key: Vec<u8>,
        /// Condition of the deletion.
        expect: Expect,
    },
    /// Changes the typed value of a key, which is created if it does not exist.
    Operate {
        /// The key.
        key: Vec<u8>,
        /// Operations in order. Either all are applied or none.
        operations: Vec<Operation>,
        /// Condition of the change.
        expect: Expect,
    },
    /// Reads and changes several keys atomically.
    Txn(Txn),
    /// Compacts the history up to a revision.
    Compact {
        /// The newest revision that can no longer be watched afterwards.
        revision: u64,
        /// The shard that the revision belongs to; `None` if there is only one.
        shard: Option<u32>,
    },
    /// Compacts the history before a revision, as etcd does: the revision itself can still be watched.
    CompactBefore {
        /// The oldest revision that can be read and watched afterwards.
        revision: u64,
        /// The shard that the revision belongs to; `None` if there is only one.
        shard: Option<u32>,
    },
    /// Removes records that no reader can request any more. Only a leader proposes it, never a client.
    Reclaim {
        /// Most events to remove, up to [`crate::history::RECLAIM_EVENTS_MAX`].
        events_max: u32,
    },
    /// Writes the changes of a Redis program. Only a leader proposes it, never a client.
    Program(ProgramEntry),
    /// Removes pages of dropped collections. Only a leader proposes it, never a client.
    ReclaimPages {
        /// Most pages to remove, up to [`crate::program::RECLAIM_PAGES_MAX`].
        pages_max: u32,
    },
    /// Changes leases or locks.
    Lease(LeaseCommand),
    /// Restores a part of a shard from a backup.
    Restore {
        /// The shard.
        shard: u32,
        /// The step of the restore.
        restore: Restore,
    },
    /// Gives keys their values of an earlier revision.
    Rewind(Rewind),
    /// Reconciles a provisional write, or changes differences or reservations.
    Provisional(ProvisionalCommand),
    /// Changes streams. It takes no revision.
    Stream(stream::Command),
    /// Changes keys and streams atomically.
    StreamTxn {
        /// The part on keys.
        txn: Txn,
        /// The part on streams.
        streams: stream::TxnPart,
    },
    /// A step of a request across shards. Only nodes send it, never a client.
    Step {
        /// The shard.
        shard: u32,
        /// The step.
        step: Box<Step>,
    },
}

impl Command {
    /// The part on keys, if the command is a transaction.
    pub fn txn(&self) -> Option<&Txn> {
        if let Command::Txn(txn) | Command::StreamTxn { txn, .. } = self { Some(txn) } else { None }
    }

    /// The keys of all puts that name a lease, in any branch.
    pub(crate) fn leased_keys(&self) -> Vec<(&[u8], LeaseId)> {
        if let Command::Put { key, lease: Some(id), .. } = self {
            return vec![(key, *id)];
        }
        let mut found = Vec::new();
        if let Some(txn) = self.txn() {
            txn.visit_levels(&mut |level| {
                for op in level.then.iter().chain(&level.otherwise) {
                    if let TxnOp::Put { key, lease: PutLease::Given(Some(id)), .. } = op {
                        found.push((key.as_slice(), *id));
                    }
                }
            });
        }
        found
    }
}

/// Outcome of an applied command.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Outcome {
    /// The key was set.
    Put {
        /// The key's new revision, which is also the keyspace's.
        revision: u64,
        /// Revision of its creation.
        create_revision: u64,
        /// Changes since its creation, from 1.
        version: u64,
    },
    /// The key does not exist any more.
    Deleted {
        /// The keyspace's revision after the deletion.
        revision: u64,
        /// Whether the key existed. If not, no revision was used.
        existed: bool,
    },
    /// The condition did not hold; nothing changed.
    Conflict {
        /// The keyspace's revision.
        revision: u64,
        /// The key's modification revision; 0 when it does not exist.
        current: u64,
    },
    /// The change would exceed the keyspace's quota; nothing changed.
    OverQuota {
        /// The keyspace's revision.
        revision: u64,
        /// Current size of keys and values in bytes.
        bytes: u64,
        /// The quota in bytes.
        quota_bytes: u64,
    },
    /// The operations were applied.
    Operated {
        /// The key's new revision, which is also the keyspace's.
        revision: u64,
        /// Revision of its creation.
        create_revision: u64,
        /// Changes since its creation, from 1.
        version: u64,
        /// Result of each operation, in order.
        answers: Vec<Answer>,
    },
    /// No operation was applied.
    OperateRefused {
        /// The keyspace's revision.
        revision: u64,
        /// The reason.
        refusal: Refusal,
    },
    /// Outcome of [`Command::Txn`], [`Command::Program`] and [`Command::Rewind`].
    Txn(TxnOutcome),
    /// Outcome of [`Command::Compact`] and [`Command::CompactBefore`].
    Compacted {
        /// The keyspace's revision.
        revision: u64,
        /// Revisions above it can be watched.
        floor: u64,
        /// The requested revision does not exist yet; nothing changed.
        ahead: bool,
        /// The history was already compacted up to the requested revision or a later one; nothing changed.
        already: bool,
    },
    /// Outcome of [`Command::Reclaim`] and [`Command::ReclaimPages`].
    Reclaimed {
        /// The keyspace's revision.
        revision: u64,
        /// Number of removed events or pages.
        events: u64,
        /// Whether nothing is left to remove.
        done: bool,
    },
    /// Outcome of [`Command::Lease`], and of commands that name a lease which cannot have the key.
    Lease(LeaseOutcome),
    /// The entry's fence is not that of the lock's holder; nothing changed.
    Fenced {
        /// The keyspace's revision.
        revision: u64,
        /// The holder's token, if the lock has a holder.
        current: Option<u64>,
    },
    /// Outcome of [`Command::Restore`].
    Restored {
        /// The keyspace's revision after the step.
        revision: u64,
    },
    /// Outcome of [`Command::Provisional`].
    Provisional {
        /// The keyspace's revision after the command.
        revision: u64,
        /// The result.
        outcome: ProvisionalOutcome,
    },
    /// Outcome of [`Command::Stream`], and of a [`Command::StreamTxn`] whose part on streams was refused.
    Stream {
        /// The keyspace's revision.
        revision: u64,
        /// The result.
        result: Result<stream::ChangeResult, stream::Refusal>,
    },
    /// Outcome of [`Command::StreamTxn`].
    StreamTxn {
        /// Outcome of the part on keys. `succeeded` covers the compares of both parts.
        txn: TxnOutcome,
        /// Positions of the appended records.
        appended: Vec<stream::RecordPosition>,
    },
    /// Outcome of an applied transaction whose keys are in several shards.
    Across {
        /// The results, with the revision [`types::shard::NO_REVISION`].
        txn: TxnOutcome,
        /// Positions of the appended records.
        appended: Vec<stream::RecordPosition>,
        /// For each result, the revision of its changes; 0 if it has none, or is of a range in all shards.
        mod_revisions: Vec<u64>,
    },
    /// Outcome of [`Command::Step`].
    Step {
        /// The shard's revision after the step.
        revision: u64,
        /// The result.
        outcome: Box<StepOutcome>,
    },
}

impl Outcome {
    /// The outcome of the part on keys, if the command was a transaction.
    pub fn txn(&self) -> Option<&TxnOutcome> {
        match self {
            Outcome::Txn(txn) | Outcome::StreamTxn { txn, .. } | Outcome::Across { txn, .. } => Some(txn),
            _ => None,
        }
    }

    /// The keyspace's revision after the command.
    pub fn revision(&self) -> u64 {
        match self {
            Outcome::Put { revision, .. }
            | Outcome::Deleted { revision, .. }
            | Outcome::Conflict { revision, .. }
            | Outcome::OverQuota { revision, .. }
            | Outcome::Compacted { revision, .. }
            | Outcome::Reclaimed { revision, .. }
            | Outcome::Fenced { revision, .. }
            | Outcome::Restored { revision }
            | Outcome::Provisional { revision, .. }
            | Outcome::Stream { revision, .. }
            | Outcome::Step { revision, .. }
            | Outcome::Across {
                txn: TxnOutcome::Done { revision, .. } | TxnOutcome::Refused { revision, .. },
                ..
            }
            | Outcome::StreamTxn {
                txn: TxnOutcome::Done { revision, .. } | TxnOutcome::Refused { revision, .. },
                ..
            }
            | Outcome::Operated { revision, .. }
            | Outcome::OperateRefused { revision, .. }
            | Outcome::Txn(TxnOutcome::Done { revision, .. } | TxnOutcome::Refused { revision, .. }) => {
                *revision
            }
            Outcome::Lease(outcome) => outcome.revision(),
        }
    }
}

/// Keys from `start` up to, not including, `end`; no end means to the last key.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct KeyRange {
    /// First key.
    pub start: Vec<u8>,
    /// End, exclusive.
    pub end: Option<Vec<u8>>,
}

impl KeyRange {
    /// The keys that remain after a page: those from its `next` on, or those below `next` after a descending page.
    pub fn rest(&self, next: Vec<u8>, descending: bool) -> KeyRange {
        match descending {
            true => KeyRange { start: self.start.clone(), end: Some(next) },
            false => KeyRange { start: next, end: self.end.clone() },
        }
    }
}

/// A query, which one replica answers and which changes nothing.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Query {
    /// One key.
    Get {
        /// The key.
        key: Vec<u8>,
    },
    /// A page of a range, in key order or its reverse.
    Range {
        /// The range of keys.
        range: KeyRange,
        /// Most items in the response, 1 to [`types::limits::RANGE_ITEMS_MAX`].
        limit: u32,
        /// Omit the values.
        keys_only: bool,
        /// Begin at the highest key.
        descending: bool,
    },
    /// Counts the keys of a range, in pages.
    Count {
        /// The range of keys.
        range: KeyRange,
        /// Most keys to count, 1 to [`types::limits::COUNT_KEYS_MAX`], or [`crate::COUNT_UNLIMITED`].
        limit: u32,
    },
    /// The typed value of a key, or a part of it.
    Value {
        /// The key.
        key: Vec<u8>,
        /// The requested part.
        part: Part,
    },
    /// A transaction that only reads.
    Txn(Txn),
    /// A query of the data at an earlier revision.
    At {
        /// The revision.
        revision: u64,
        /// [`Query::Get`], [`Query::Range`] or [`Query::Count`].
        query: Box<Query>,
    },
    /// Queries leases or locks.
    Lease(LeaseQuery),
    /// Queries streams or consumer groups.
    Stream(stream::Query),
    /// Prepares a [`Command::Rewind`].
    Rewind(RewindQuery),
}

/// A key with its row.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Item {
    /// The key.
    pub key: Vec<u8>,
    /// The key's row. Its value is empty if it was not requested.
    pub row: Row,
    /// Length of the value in bytes, even if it was omitted.
    pub value_bytes: u64,
    /// The head that an omitted value is.
    pub redis_only: Option<RedisOnly>,
    /// Whether a list has found an expiry that no lease shows: that of a leaderless key, or of a field in the value.
    pub expires: bool,
}

impl Item {
    /// A key with its value.
    pub fn of(key: Vec<u8>, row: Row) -> Item {
        Item { key, value_bytes: row.value.len() as u64, row, redis_only: None, expires: false }
    }

    pub(crate) fn without_value(key: Vec<u8>, meta: RowMeta, redis_only: Option<RedisOnly>) -> Item {
        Item {
            key,
            row: meta.with_value(Vec::new()),
            value_bytes: meta.value_bytes,
            redis_only,
            expires: false,
        }
    }
}

/// Response to a query.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum QueryAnswer {
    /// Response to [`Query::Get`].
    Get {
        /// The keyspace's revision at the read.
        revision: u64,
        /// The row, if there is such a key.
        row: Option<Row>,
    },
    /// Response to [`Query::Range`].
    Range {
        /// The keyspace's revision at the read.
        revision: u64,
        /// The page.
        items: Vec<Item>,
        /// The bound of the range's [rest](KeyRange::rest); `None` after the last page.
        next: Option<Vec<u8>>,
    },
    /// Response to [`Query::Count`].
    Count {
        /// The keyspace's revision at the read.
        revision: u64,
        /// Number of keys in the page.
        count: u64,
        /// Start of the next page; `None` after the last.
        next: Option<Vec<u8>>,
    },
    /// Response to [`Query::Value`].
    Value {
        /// The keyspace's revision at the read.
        revision: u64,
        /// The key, if there is one.
        row: Option<ValueRow>,
    },
    /// Response to [`Query::Txn`].
    Txn(TxnOutcome),
    /// Response to [`Query::At`] or [`Query::Rewind`] if the revision is compacted, or does not exist yet.
    NotReadable(NotReadable),
    /// Response to [`Query::Rewind`].
    Rewind(RewindAnswer),
    /// Response to [`Query::Lease`].
    Lease(LeaseAnswer),
    /// Response to [`Query::Stream`].
    Stream {
        /// The keyspace's revision at the read.
        revision: u64,
        /// The result.
        result: Result<stream::Answer, stream::Refusal>,
    },
}

impl QueryAnswer {
    /// The keyspace's revision at the read.
    pub fn revision(&self) -> u64 {
        match self {
            QueryAnswer::Get { revision, .. }
            | QueryAnswer::Range { revision, .. }
            | QueryAnswer::Count { revision, .. }
            | QueryAnswer::NotReadable(NotReadable { revision, .. })
            | QueryAnswer::Stream { revision, .. }
            | QueryAnswer::Value { revision, .. }
            | QueryAnswer::Txn(TxnOutcome::Done { revision, .. } | TxnOutcome::Refused { revision, .. }) => {
                *revision
            }
            QueryAnswer::Lease(answer) => answer.revision(),
            QueryAnswer::Rewind(answer) => answer.revision(),
        }
    }
}
