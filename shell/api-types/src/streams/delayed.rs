//! Records that wait for their time.

use std::fmt;

use bytes::Bytes;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::{Header, NewRecord};
use crate::{
    binary::optional_base64,
    receipt::Receipt,
    strict::{object, whole_or_null},
};

/// Longest name of a delayed record or a schedule, in bytes.
pub const DELAYED_NAME_BYTES_MAX: usize = 256;

/// The ID that the server assigns to a delayed record without a name. Requests take its text, such as `@0-17`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(into = "String", try_from = "String")]
pub struct DelayedId {
    partition: u32,
    number: u64,
}

impl DelayedId {
    /// The ID with this number in a partition.
    pub fn new(partition: u32, number: u64) -> DelayedId {
        DelayedId { partition, number }
    }
}

impl fmt::Display for DelayedId {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(out, "@{}-{}", self.partition, self.number)
    }
}

impl From<DelayedId> for String {
    fn from(id: DelayedId) -> String {
        id.to_string()
    }
}

impl TryFrom<String> for DelayedId {
    type Error = &'static str;

    fn try_from(text: String) -> Result<DelayedId, &'static str> {
        let parts = text.strip_prefix('@').and_then(|rest| rest.split_once('-'));
        parts
            .and_then(|(partition, number)| {
                Some(DelayedId::new(partition.parse().ok()?, number.parse().ok()?))
            })
            .ok_or("it is not the ID of a delayed record")
    }
}

/// The effect of a put under the name of a record that still waits.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
#[schemars(inline)]
#[cfg_attr(not(feature = "exhaustive"), non_exhaustive)]
pub enum IfWaiting {
    /// The new record and its time replace the waiting record.
    #[default]
    Replace,
    /// The waiting record stays, and the new record is dropped. In a queue, a record that was put in this way waits until a
    /// worker takes it.
    Keep,
}

/// A delayed record for a name.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
#[cfg_attr(not(feature = "exhaustive"), non_exhaustive)]
pub struct PutDelayedRequest {
    /// The record. It needs `delay_ms` or `deliver_at_ms`.
    #[serde(deserialize_with = "object")]
    pub record: NewRecord,
    /// The effect if a record with this name still waits.
    #[serde(default)]
    pub if_waiting: IfWaiting,
}

impl PutDelayedRequest {
    /// The request for a record with a time.
    pub fn new(record: NewRecord, if_waiting: IfWaiting) -> PutDelayedRequest {
        PutDelayedRequest { record, if_waiting }
    }
}

/// A new time for a delayed record: `delay_ms`, `deliver_at_ms`, or both.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
#[cfg_attr(not(feature = "exhaustive"), non_exhaustive)]
pub struct MoveDelayedRequest {
    /// The time of the append, in milliseconds since 1970. A past time appends the record now.
    #[serde(default, deserialize_with = "whole_or_null", skip_serializing_if = "Option::is_none")]
    #[schemars(extend("nullable" = true))]
    pub deliver_at_ms: Option<u64>,
    /// The wait from now, in milliseconds. With `deliver_at_ms` too, the later time counts.
    #[serde(default, deserialize_with = "whole_or_null", skip_serializing_if = "Option::is_none")]
    #[schemars(extend("nullable" = true))]
    pub delay_ms: Option<u64>,
}

impl MoveDelayedRequest {
    /// The request for this time.
    pub fn new(deliver_at_ms: u64) -> MoveDelayedRequest {
        MoveDelayedRequest { deliver_at_ms: Some(deliver_at_ms), delay_ms: None }
    }
}

/// Response to a change of a delayed record or a schedule.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[cfg_attr(not(feature = "exhaustive"), non_exhaustive)]
pub struct DelayedChanged {
    /// Whether a record waited under the ID, or a schedule had the name, before this request.
    pub found: bool,
    /// The consistency and durability guarantees that apply to this response.
    pub receipt: Receipt,
}

/// The content of a delayed record, or of a schedule's records.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[cfg_attr(not(feature = "exhaustive"), non_exhaustive)]
pub struct RecordContent {
    /// The partition that gets the record.
    pub partition: u32,
    /// The key's bytes, which JSON has in base64; null if the record has no key.
    #[serde(rename = "key_base64", default, with = "optional_base64")]
    #[schemars(with = "Option<String>")]
    pub key: Option<Bytes>,
    /// The value's bytes, which JSON has in base64. Null means that the record is a tombstone.
    #[serde(rename = "value_base64", default, with = "optional_base64")]
    #[schemars(with = "Option<String>")]
    pub value: Option<Bytes>,
    /// Headers, in order.
    pub headers: Vec<Header>,
}

/// A record that waits for its time.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[cfg_attr(not(feature = "exhaustive"), non_exhaustive)]
pub struct DelayedRecord {
    /// The record's name, or an assigned ID, which begins with `@`.
    pub id: String,
    /// The time of the append, in milliseconds since 1970.
    pub deliver_at_ms: u64,
    /// Identifies the content. Send it in quotes as `If-Match` to change nothing that a client has replaced since.
    #[serde(default)]
    pub tag: String,
    /// The record.
    #[serde(flatten)]
    pub record: RecordContent,
}

/// A page of a stream's delayed records, the earliest first.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[cfg_attr(not(feature = "exhaustive"), non_exhaustive)]
pub struct DelayedPage {
    /// The items of the page.
    pub records: Vec<DelayedRecord>,
    /// The `after` of the next page; null on the last page.
    pub next: Option<String>,
    /// The consistency and durability guarantees that apply to this response.
    pub receipt: Receipt,
}

/// One delayed record.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[cfg_attr(not(feature = "exhaustive"), non_exhaustive)]
pub struct DelayedShown {
    /// The record; null if none waits under the ID.
    pub record: Option<DelayedRecord>,
    /// The consistency and durability guarantees that apply to this response.
    pub receipt: Receipt,
}

/// The numbers of a stream's delayed records and schedules.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[cfg_attr(not(feature = "exhaustive"), non_exhaustive)]
pub struct DelayedCounts {
    /// Number of the records that wait for their time.
    pub records: u64,
    /// The earliest of their times, in milliseconds since 1970; null without a record.
    pub next_ms: Option<u64>,
    /// Number of the schedules, with the paused ones.
    pub schedules: u64,
}
