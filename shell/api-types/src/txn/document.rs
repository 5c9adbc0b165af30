//! The request of a transaction, and its operations on jobs, delayed records and schedules.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::{
    CompareTarget, GroupPartition, NumberOrText, Relation, TxnCommitOffset, TxnDelete, TxnGet, TxnIncrement,
    TxnPut, TxnRange, forms,
};
use crate::{
    binary::base64_schema,
    limits::TXN_LIST_MAX,
    runs::TxnStart,
    streams::{IfWaiting, NewRecord, PutScheduleRequest, SCHEDULE_EVERY_MS},
    strict::{given, given_object, object, objects, whole, whole_or_null},
};

/// If all compares hold, `then` is applied, otherwise `else`. All compares, also those of nested transactions, use the
/// state before the transaction. Operations run in order. No key may be changed twice. Only the outermost transaction
/// can use streams.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct Txn {
    /// Conditions that decide whether `then` or `else` is applied.
    #[serde(default, deserialize_with = "objects")]
    #[schemars(length(max = TXN_LIST_MAX))]
    pub compares: Vec<TxnCompare>,
    /// Operations to apply if all conditions in `compares` are true.
    #[serde(default)]
    #[schemars(length(max = TXN_LIST_MAX))]
    pub then: Vec<TxnOp>,
    /// Operations to apply if any condition in `compares` is false.
    #[serde(default, rename = "else")]
    #[schemars(length(max = TXN_LIST_MAX))]
    pub otherwise: Vec<TxnOp>,
}

/// The compare of a range must hold for every key. The target `value` compares bytes, so "9" is greater than "100". The
/// target `number` compares decimal whole numbers, and counts a missing key as 0.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
#[schemars(transform = forms::compare)]
pub struct TxnCompare {
    /// The key.
    #[serde(default, deserialize_with = "given", skip_serializing_if = "Option::is_none")]
    pub key: Option<String>,
    /// The key's bytes, in base64.
    #[serde(default, deserialize_with = "given", skip_serializing_if = "Option::is_none")]
    #[schemars(schema_with = "base64_schema")]
    pub key_base64: Option<String>,
    /// Exclusive end of a range that starts at the key.
    #[serde(default, deserialize_with = "given", skip_serializing_if = "Option::is_none")]
    pub range_end: Option<String>,
    /// Exclusive end of a range that starts at the key, in base64.
    #[serde(default, deserialize_with = "given", skip_serializing_if = "Option::is_none")]
    #[schemars(schema_with = "base64_schema")]
    pub range_end_base64: Option<String>,
    /// The prefix.
    #[serde(default, deserialize_with = "given", skip_serializing_if = "Option::is_none")]
    pub prefix: Option<String>,
    /// The prefix's bytes, in base64.
    #[serde(default, deserialize_with = "given", skip_serializing_if = "Option::is_none")]
    #[schemars(schema_with = "base64_schema")]
    pub prefix_base64: Option<String>,
    /// The property of the keys that is compared.
    #[serde(default, deserialize_with = "given", skip_serializing_if = "Option::is_none")]
    pub target: Option<CompareTarget>,
    /// Compares a consumer group's committed offset instead of keys.
    #[serde(default, deserialize_with = "given_object", skip_serializing_if = "Option::is_none")]
    #[schemars(with = "GroupPartition")]
    pub committed_offset: Option<GroupPartition>,
    /// The required relation between the target and the value.
    pub result: Relation,
    /// The value with which the target is compared.
    #[serde(default, deserialize_with = "given", skip_serializing_if = "Option::is_none")]
    pub value: Option<NumberOrText>,
    /// The value with which the target is compared, in base64.
    #[serde(default, deserialize_with = "given", skip_serializing_if = "Option::is_none")]
    #[schemars(schema_with = "base64_schema")]
    pub value_base64: Option<String>,
}

/// An operation of a transaction.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
#[allow(clippy::large_enum_variant, reason = "the lists of operations are short")]
#[cfg_attr(not(feature = "exhaustive"), non_exhaustive)]
pub enum TxnOp {
    /// Sets a key.
    Put(#[serde(deserialize_with = "object")] TxnPut),
    /// Adds to the decimal number in a key.
    Increment(#[serde(deserialize_with = "object")] TxnIncrement),
    /// Reads a key.
    Get(#[serde(deserialize_with = "object")] TxnGet),
    /// Reads a range of keys.
    Range(#[serde(deserialize_with = "object")] TxnRange),
    /// Removes a key, or a range of keys.
    Delete(#[serde(deserialize_with = "object")] TxnDelete),
    /// Runs a nested transaction.
    Txn(#[serde(deserialize_with = "object")] Txn),
    /// Appends a record to a stream.
    Append(
        #[serde(deserialize_with = "object")]
        #[schemars(schema_with = "forms::append")]
        NewRecord,
    ),
    /// Commits a consumer group's offset.
    CommitOffset(#[serde(deserialize_with = "object")] TxnCommitOffset),
    /// Finishes a job of a shared group.
    Ack(#[serde(deserialize_with = "object")] TxnAck),
    /// Stores a delayed record under a name.
    PutDelayed(#[serde(deserialize_with = "object")] TxnPutDelayed),
    /// Gives a delayed record another time.
    MoveDelayed(#[serde(deserialize_with = "object")] TxnMoveDelayed),
    /// Removes a delayed record.
    CancelDelayed(#[serde(deserialize_with = "object")] TxnCancelDelayed),
    /// Creates or replaces a schedule.
    PutSchedule(#[serde(deserialize_with = "object")] TxnPutSchedule),
    /// Removes a schedule.
    DeleteSchedule(#[serde(deserialize_with = "object")] TxnDeleteSchedule),
    /// Starts a run of a durable function, unless a run with its ID exists.
    Start(#[serde(deserialize_with = "object")] TxnStart),
}

/// Arguments of `ack`. The transaction fails with `FENCED` unless the token is the job's newest, and the job is
/// unfinished.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
#[schemars(inline)]
#[cfg_attr(not(feature = "exhaustive"), non_exhaustive)]
pub struct TxnAck {
    /// Name of the shared group.
    pub group: String,
    /// Name of the stream.
    #[schemars(extend("example" = "orders"))]
    pub stream: String,
    /// Number of the partition.
    #[serde(deserialize_with = "whole")]
    pub partition: u32,
    /// The job's offset.
    #[serde(deserialize_with = "whole")]
    pub offset: u64,
    /// The token of the take.
    #[serde(deserialize_with = "whole")]
    pub token: u64,
}

impl TxnAck {
    /// The acknowledgement of a job.
    pub fn new(group: &str, stream: &str, partition: u32, offset: u64, token: u64) -> TxnAck {
        TxnAck { group: group.to_owned(), stream: stream.to_owned(), partition, offset, token }
    }
}

/// Arguments of `put_delayed`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
#[schemars(inline)]
#[cfg_attr(not(feature = "exhaustive"), non_exhaustive)]
pub struct TxnPutDelayed {
    /// Name of the stream.
    #[schemars(extend("example" = "orders"))]
    pub stream: String,
    /// The record's name, which must not begin with `@`.
    #[schemars(extend("example" = "remind/17"))]
    pub name: String,
    /// The record. It needs `delay_ms` or `deliver_at_ms`.
    #[serde(deserialize_with = "object")]
    pub record: NewRecord,
    /// The effect if a record with this name still waits.
    #[serde(default)]
    pub if_waiting: IfWaiting,
}

impl TxnPutDelayed {
    /// The put of a record with a time.
    pub fn new(stream: &str, name: &str, record: NewRecord, if_waiting: IfWaiting) -> TxnPutDelayed {
        TxnPutDelayed { stream: stream.to_owned(), name: name.to_owned(), record, if_waiting }
    }
}

/// Arguments of `move_delayed`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
#[schemars(inline)]
#[cfg_attr(not(feature = "exhaustive"), non_exhaustive)]
pub struct TxnMoveDelayed {
    /// Name of the stream.
    #[schemars(extend("example" = "orders"))]
    pub stream: String,
    /// The record's name, or its assigned ID.
    #[schemars(extend("example" = "remind/17"))]
    pub id: String,
    /// The time of the append, in milliseconds since 1970. A past time appends the record now.
    #[serde(default, deserialize_with = "whole_or_null", skip_serializing_if = "Option::is_none")]
    #[schemars(extend("nullable" = true))]
    pub deliver_at_ms: Option<u64>,
    /// The wait from now, in milliseconds. With `deliver_at_ms` too, the later time counts.
    #[serde(default, deserialize_with = "whole_or_null", skip_serializing_if = "Option::is_none")]
    #[schemars(extend("nullable" = true))]
    pub delay_ms: Option<u64>,
}

impl TxnMoveDelayed {
    /// The move of a record to this time.
    pub fn new(stream: &str, id: &str, deliver_at_ms: u64) -> TxnMoveDelayed {
        TxnMoveDelayed {
            stream: stream.to_owned(),
            id: id.to_owned(),
            deliver_at_ms: Some(deliver_at_ms),
            delay_ms: None,
        }
    }
}

/// Arguments of `cancel_delayed`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
#[schemars(inline)]
#[cfg_attr(not(feature = "exhaustive"), non_exhaustive)]
pub struct TxnCancelDelayed {
    /// Name of the stream.
    #[schemars(extend("example" = "orders"))]
    pub stream: String,
    /// The record's name, or its assigned ID.
    #[schemars(extend("example" = "remind/17"))]
    pub id: String,
}

impl TxnCancelDelayed {
    /// The cancellation of a record.
    pub fn new(stream: &str, id: &str) -> TxnCancelDelayed {
        TxnCancelDelayed { stream: stream.to_owned(), id: id.to_owned() }
    }
}

/// Arguments of `put_schedule`, with either `every_ms` or `cron`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
#[schemars(inline)]
#[cfg_attr(not(feature = "exhaustive"), non_exhaustive)]
pub struct TxnPutSchedule {
    /// Name of the stream.
    #[schemars(extend("example" = "orders"))]
    pub stream: String,
    /// Name of the schedule.
    #[schemars(extend("example" = "nightly"))]
    pub name: String,
    /// The record, without a delay and without `timestamp_ms`.
    #[serde(deserialize_with = "object")]
    pub record: NewRecord,
    /// The due times are the multiples of this interval since 1970, in milliseconds.
    #[serde(default, deserialize_with = "whole_or_null", skip_serializing_if = "Option::is_none")]
    #[schemars(range(min = SCHEDULE_EVERY_MS.0, max = SCHEDULE_EVERY_MS.1), extend("nullable" = true))]
    pub every_ms: Option<u64>,
    /// A cron expression with five fields, or a word such as `@daily`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(extend("nullable" = true, "example" = "30 6 * * mon-fri"))]
    pub cron: Option<String>,
    /// The IANA time zone of `cron`; default: `UTC`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(extend("nullable" = true, "example" = "Europe/Berlin"))]
    pub zone: Option<String>,
}

impl TxnPutSchedule {
    /// The put of a schedule.
    pub fn new(stream: &str, name: &str, schedule: PutScheduleRequest) -> TxnPutSchedule {
        let PutScheduleRequest { record, every_ms, cron, zone } = schedule;
        TxnPutSchedule { stream: stream.to_owned(), name: name.to_owned(), record, every_ms, cron, zone }
    }
}

/// Arguments of `delete_schedule`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
#[schemars(inline)]
#[cfg_attr(not(feature = "exhaustive"), non_exhaustive)]
pub struct TxnDeleteSchedule {
    /// Name of the stream.
    #[schemars(extend("example" = "orders"))]
    pub stream: String,
    /// Name of the schedule.
    #[schemars(extend("example" = "nightly"))]
    pub name: String,
}

impl TxnDeleteSchedule {
    /// The deletion of a schedule.
    pub fn new(stream: &str, name: &str) -> TxnDeleteSchedule {
        TxnDeleteSchedule { stream: stream.to_owned(), name: name.to_owned() }
    }
}
