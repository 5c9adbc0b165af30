//! Transactions: compares and operations over many keys of a keyspace, applied at one instant or not at all.
//!
//! ```no_run
//! use quorate::txn;
//!
//! # async fn sell(shop: quorate::Keyspace) -> Result<(), quorate::Error> {
//! let sold = shop
//!     .transact([txn::at_least("stock/pen", 1)], [txn::increment("stock/pen", -1), txn::put("order/17", "pen")], [])
//!     .idempotency_key("order-17")
//!     .await?;
//! # Ok(()) }
//! ```

use std::time::Duration;

use base64::{Engine, prelude::BASE64_STANDARD};
use bytes::Bytes;
use serde::Deserialize;
use serde_json::{Map, Number, Value};

use crate::{
    Item, Receipt,
    api::{
        binary::in_base64,
        runs::TxnStart,
        txn::{
            CompareTarget, GroupPartition, NumberOrText, Relation, Txn, TxnCancelDelayed, TxnCommitOffset,
            TxnCompare, TxnDelete, TxnDeleteSchedule, TxnGet, TxnIncrement, TxnMoveDelayed, TxnOp, TxnPut,
            TxnPutDelayed, TxnPutSchedule, TxnRange,
        },
    },
    jobs::Job,
    runs::NewRun,
    streams::{Batch, DueTime, IfWaiting, NewRecord, Position, Recurrence},
};

/// A condition on one key or committed offset.
#[derive(Clone, Debug, PartialEq)]
pub struct Compare(TxnCompare);

/// An operation of a transaction.
#[derive(Clone, Debug, PartialEq)]
pub struct Operation(TxnOp);

impl Operation {
    pub(crate) fn is_read(&self) -> bool {
        matches!(self.0, TxnOp::Get(_) | TxnOp::Range(_))
    }
}

/// The content of an optional field in base64.
pub(crate) fn encoded(bytes: impl AsRef<[u8]>) -> Option<String> {
    Some(BASE64_STANDARD.encode(bytes))
}

fn of_number(result: Relation, number: impl Into<Number>) -> TxnCompare {
    TxnCompare { result, value: Some(NumberOrText::Number(number.into())), ..TxnCompare::default() }
}

fn compare(
    key: impl AsRef<[u8]>,
    target: CompareTarget,
    result: Relation,
    number: impl Into<Number>,
) -> Compare {
    Compare(TxnCompare { key_base64: encoded(key), target: Some(target), ..of_number(result, number) })
}

/// The key exists.
pub fn exists(key: impl AsRef<[u8]>) -> Compare {
    compare(key, CompareTarget::Version, Relation::Greater, 0)
}

/// The key does not exist.
pub fn absent(key: impl AsRef<[u8]>) -> Compare {
    compare(key, CompareTarget::Version, Relation::Equal, 0)
}

/// The range has the keys and revisions of the list with this digest. An empty `end` is no limit.
pub(crate) fn unchanged_range(start: &[u8], end: &[u8], digest: String) -> Compare {
    let (target, value) = (Some(CompareTarget::Digest), Some(NumberOrText::Text(digest)));
    Compare(TxnCompare { target, value, range_end_base64: encoded(end), ..absent(start).0 })
}

/// A compare of the same keys that never holds.
pub(crate) fn never(like: &Compare) -> Compare {
    let (target, value) = (Some(CompareTarget::Version), Some(NumberOrText::Number(0.into())));
    Compare(TxnCompare { target, result: Relation::Less, value, ..like.0.clone() })
}

/// The key's last change has this revision; 0: the key does not exist.
pub fn unchanged(key: impl AsRef<[u8]>, revision: u64) -> Compare {
    compare(key, CompareTarget::ModRevision, Relation::Equal, revision)
}

/// The decimal number in the key has this relation to `value`. A key that does not exist counts as 0, and any other
/// content fails the transaction.
pub fn number(key: impl AsRef<[u8]>, relation: Relation, value: i64) -> Compare {
    compare(key, CompareTarget::Number, relation, value)
}

/// The key's [`number`] is `least` or more. `least` must be above `i64::MIN`.
pub fn at_least(key: impl AsRef<[u8]>, least: i64) -> Compare {
    number(key, Relation::Greater, least.saturating_sub(1))
}

/// The key has exactly these bytes.
pub fn holds(key: impl AsRef<[u8]>, value: impl AsRef<[u8]>) -> Compare {
    Compare(TxnCompare {
        key_base64: encoded(key),
        target: Some(CompareTarget::Value),
        result: Relation::Equal,
        value_base64: encoded(value),
        ..TxnCompare::default()
    })
}

/// The group's committed offset in a partition is `next`. It is 0 before the first commit.
pub fn committed_offset(group: &str, stream: &str, partition: u32, next: u64) -> Compare {
    let target = GroupPartition { group: group.to_owned(), stream: stream.to_owned(), partition };
    Compare(TxnCompare { committed_offset: Some(target), ..of_number(Relation::Equal, next) })
}

/// Sets a key.
pub fn put(key: impl AsRef<[u8]>, value: impl AsRef<[u8]>) -> Operation {
    put_with(key.as_ref(), value.as_ref(), None, false)
}

/// Sets a key, which expires after `ttl` unless a later put replaces it.
pub fn put_for(key: impl AsRef<[u8]>, value: impl AsRef<[u8]>, ttl: Duration) -> Operation {
    put_with(key.as_ref(), value.as_ref(), Some(u64::try_from(ttl.as_millis()).unwrap_or(u64::MAX)), false)
}

/// Sets a key, and keeps its expiry or lease.
pub fn put_keeping_ttl(key: impl AsRef<[u8]>, value: impl AsRef<[u8]>) -> Operation {
    put_with(key.as_ref(), value.as_ref(), None, true)
}

fn put_with(key: &[u8], value: &[u8], ttl_ms: Option<u64>, keep_ttl: bool) -> Operation {
    let mut put = TxnPut::default();
    (put.key_base64, put.value_base64, put.ttl_ms, put.keep_ttl) =
        (encoded(key), encoded(value), ttl_ms, keep_ttl);
    Operation(TxnOp::Put(put))
}

/// Adds to the decimal number in a key. A key that does not exist counts as 0.
pub fn increment(key: impl AsRef<[u8]>, by: i64) -> Operation {
    Operation(TxnOp::Increment(TxnIncrement { key: None, key_base64: encoded(key), by }))
}

/// Reads a key, after the earlier operations.
pub fn get(key: impl AsRef<[u8]>) -> Operation {
    Operation(TxnOp::Get(TxnGet { key: None, key_base64: encoded(key) }))
}

/// Reads the keys with this prefix, up to 1000. [`Transacted::is_truncated`] says whether there are more.
pub fn list(prefix: impl AsRef<[u8]>) -> Operation {
    Operation(TxnOp::Range(TxnRange { prefix_base64: encoded(prefix), ..TxnRange::default() }))
}

/// Removes a key.
pub fn delete(key: impl AsRef<[u8]>) -> Operation {
    Operation(TxnOp::Delete(TxnDelete { key_base64: encoded(key), ..TxnDelete::default() }))
}

/// Removes the keys with this prefix.
pub fn delete_prefix(prefix: impl AsRef<[u8]>) -> Operation {
    Operation(TxnOp::Delete(TxnDelete { prefix_base64: encoded(prefix), ..TxnDelete::default() }))
}

/// Appends a record to a stream of the same keyspace.
pub fn append(stream: &str, NewRecord(mut record): NewRecord) -> Operation {
    record.stream = Some(stream.to_owned());
    Operation(TxnOp::Append(record))
}

/// Stores a delayed record under a name, like [`Stream::put_delayed`](crate::streams::Stream::put_delayed).
pub fn put_delayed(
    stream: &str,
    name: &str,
    NewRecord(record): NewRecord,
    if_waiting: IfWaiting,
) -> Operation {
    Operation(TxnOp::PutDelayed(TxnPutDelayed::new(stream, name, record, if_waiting)))
}

/// Gives a delayed record another time. A missing record does not fail the transaction.
pub fn move_delayed(stream: &str, id: impl Into<String>, due: DueTime) -> Operation {
    let mut arguments = TxnMoveDelayed::new(stream, &id.into(), 0);
    (arguments.deliver_at_ms, arguments.delay_ms) = due.fields();
    Operation(TxnOp::MoveDelayed(arguments))
}

/// Removes a delayed record. A missing record does not fail the transaction.
pub fn cancel_delayed(stream: &str, id: impl Into<String>) -> Operation {
    Operation(TxnOp::CancelDelayed(TxnCancelDelayed::new(stream, &id.into())))
}

/// Creates or replaces a schedule, like [`Stream::put_schedule`](crate::streams::Stream::put_schedule).
pub fn put_schedule(stream: &str, name: &str, recurrence: Recurrence, record: NewRecord) -> Operation {
    Operation(TxnOp::PutSchedule(TxnPutSchedule::new(stream, name, recurrence.request(record))))
}

/// Removes a schedule. A missing schedule does not fail the transaction.
pub fn delete_schedule(stream: &str, name: &str) -> Operation {
    Operation(TxnOp::DeleteSchedule(TxnDeleteSchedule::new(stream, name)))
}

/// Starts a run of a [durable function](crate::runs). An existing run with its ID does not fail the transaction.
pub fn start(function: &str, NewRun(run): NewRun) -> Operation {
    let mut start = TxnStart::default();
    (start.function, start.run) = (function.to_owned(), run);
    Operation(TxnOp::Start(start))
}

/// Commits a group's offset. [`Group::transact`](crate::streams::Group::transact) adds this operation and its
/// condition for a polled batch. `stream_id` is that of the poll or the read that gave the records. The transaction
/// fails with [`Code::Fenced`](crate::Code::Fenced) if the stream was deleted and created again since.
pub fn commit_offset(group: &str, stream: &str, partition: u32, next: u64, stream_id: u64) -> Operation {
    let mut commit = TxnCommitOffset::new(group, stream, partition, next);
    commit.stream_id = Some(stream_id);
    Operation(TxnOp::CommitOffset(commit))
}

/// Like [`commit_offset`] for a whole batch.
pub fn commit_batch(group: &str, batch: &Batch) -> Operation {
    let mut commit = TxnCommitOffset::new(group, &batch.stream, batch.partition, batch.next);
    commit.stream_id = batch.stream_id;
    Operation(TxnOp::CommitOffset(commit))
}

/// Finishes a job together with the transaction's writes, like [`Job::finish`]. The transaction fails with
/// [`Code::Fenced`](crate::Code::Fenced) if the job is finished, or another worker has taken it. If no transaction
/// applies the operation, a handler's `Ok` fails the attempt.
pub fn ack(job: &Job) -> Operation {
    Operation(TxnOp::Ack(job.ack_in_transaction()))
}

/// A nested transaction, which cannot use streams. Its conditions are evaluated on the state before the whole
/// transaction.
pub fn nested(
    when: impl IntoIterator<Item = Compare>,
    then: impl IntoIterator<Item = Operation>,
    otherwise: impl IntoIterator<Item = Operation>,
) -> Operation {
    Operation(TxnOp::Txn(document(when, then, otherwise)))
}

pub(crate) fn document(
    when: impl IntoIterator<Item = Compare>,
    then: impl IntoIterator<Item = Operation>,
    otherwise: impl IntoIterator<Item = Operation>,
) -> Txn {
    Txn {
        compares: when.into_iter().map(|compare| compare.0).collect(),
        then: then.into_iter().map(|operation| operation.0).collect(),
        otherwise: otherwise.into_iter().map(|operation| operation.0).collect(),
    }
}

/// Result of a transaction.
#[derive(Clone, Debug, PartialEq, Deserialize)]
#[serde(try_from = "TransactedBody")]
#[non_exhaustive]
pub struct Transacted {
    /// Whether the conditions held, so that `then` ran instead of `otherwise`.
    pub succeeded: bool,
    /// The revision of its changes, or of its reads. With keys in several shards, it is a placeholder.
    pub revision: u64,
    /// For each operation in `done` that changed a key: that key's new revision, also with several shards.
    pub mod_revisions: Vec<Option<u64>>,
    /// Results of the branch that ran, one for each operation, in order.
    pub done: Vec<Done>,
    /// Whether a [`list`], at any level, has more keys than it returned.
    pub is_truncated: bool,
    /// Guarantees of the response.
    pub receipt: Receipt,
}

#[derive(Deserialize)]
struct TransactedBody {
    succeeded: bool,
    revision: u64,
    responses: Value,
    receipt: Receipt,
}

impl TryFrom<TransactedBody> for Transacted {
    type Error = serde_json::Error;

    fn try_from(body: TransactedBody) -> Result<Transacted, serde_json::Error> {
        let TransactedBody { succeeded, revision, responses, receipt } = body;
        let (done, is_truncated) = (Vec::deserialize(&responses)?, is_truncated(&responses));
        let results = responses.as_array().into_iter().flatten();
        let mod_revisions = results.map(mod_revision).collect();
        Ok(Transacted { succeeded, revision, mod_revisions, done, is_truncated, receipt })
    }
}

fn mod_revision(result: &Value) -> Option<u64> {
    ["put", "increment", "delete"].into_iter().find_map(|name| result[name]["mod_revision"].as_u64())
}

fn is_truncated(responses: &Value) -> bool {
    let has_more =
        |done: &Value| done["range"]["next_base64"].is_string() || is_truncated(&done["txn"]["responses"]);
    responses.as_array().is_some_and(|responses| responses.iter().any(has_more))
}

/// Result of one operation.
#[derive(Clone, Debug, PartialEq, Deserialize)]
#[serde(rename_all = "snake_case")]
#[non_exhaustive]
pub enum Done {
    /// Result of a put.
    Put {
        /// Revision at which the key was created.
        create_revision: u64,
        /// Number of changes since the creation, from 1.
        version: u64,
    },
    /// Result of an increment.
    Increment {
        /// The new number.
        value: i64,
    },
    /// Result of a get.
    Get {
        /// The key's content, if the key exists.
        item: Option<Found>,
    },
    /// Result of a list.
    Range {
        /// The keys.
        items: Vec<Item>,
    },
    /// Result of a deletion.
    Delete {
        /// Number of removed keys.
        deleted: u64,
    },
    /// Result of a nested transaction.
    Txn {
        /// Whether its conditions held.
        succeeded: bool,
        /// Results of the branch that ran.
        responses: Vec<Done>,
    },
    /// Result of an append.
    Append(Position),
    /// Result of committing an offset.
    CommitOffset {},
    /// Result of finishing a job.
    Ack {},
    /// Result of storing a delayed record under a name.
    #[non_exhaustive]
    PutDelayed {
        /// Whether a record with this name was waiting.
        found: bool,
    },
    /// Result of moving a delayed record.
    #[non_exhaustive]
    MoveDelayed {
        /// Whether a record was waiting under the ID.
        found: bool,
    },
    /// Result of cancelling a delayed record.
    #[non_exhaustive]
    CancelDelayed {
        /// Whether a record was waiting under the ID. That record never appears.
        found: bool,
    },
    /// Result of storing a schedule.
    #[non_exhaustive]
    PutSchedule {
        /// Whether a schedule had the name before.
        found: bool,
    },
    /// Result of removing a schedule.
    #[non_exhaustive]
    DeleteSchedule {
        /// Whether a schedule had the name.
        found: bool,
    },
    /// Result of starting a run.
    #[non_exhaustive]
    Start {
        /// False if a run with its ID existed.
        created: bool,
    },
    /// A result that this version of the client does not know.
    #[serde(untagged)]
    Other(Map<String, Value>),
}

/// Content of a key.
#[derive(Clone, Debug, PartialEq, Eq, Deserialize)]
#[non_exhaustive]
pub struct Found {
    /// The value.
    #[serde(rename = "value_base64", deserialize_with = "in_base64::deserialize")]
    pub value: Bytes,
    /// Revision of the last change.
    pub mod_revision: u64,
    /// Number of changes since the creation, from 1.
    pub version: u64,
}
