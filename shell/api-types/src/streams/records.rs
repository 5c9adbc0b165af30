//! Records, before and after their append, and their positions.

use bytes::Bytes;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::{APPEND_RECORDS_MAX, DelayedId};
use crate::{
    binary::{in_base64, optional_base64},
    receipt::Receipt,
    strict::{given, objects, whole_or_null},
};

/// A record to append.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
#[schemars(extend("allOf" = [{"anyOf": [{"required": ["value"]}, {"required": ["value_base64"]}]}]))]
pub struct NewRecord {
    /// Name of the stream. A transaction requires this field, and other requests reject it.
    #[serde(default, deserialize_with = "given", skip_serializing_if = "Option::is_none")]
    #[schemars(skip)]
    pub stream: Option<String>,
    /// The key as text.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(extend("nullable" = true))]
    pub key: Option<String>,
    /// The key's bytes, in base64.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(extend("nullable" = true))]
    pub key_base64: Option<String>,
    /// The value as text. A null value makes the record a tombstone. Either `value` or `value_base64` is required.
    #[serde(default, deserialize_with = "given", skip_serializing_if = "Option::is_none")]
    #[schemars(extend("nullable" = true))]
    pub value: Option<Option<String>>,
    /// The value's bytes, in base64.
    #[serde(default, deserialize_with = "given", skip_serializing_if = "Option::is_none")]
    #[schemars(extend("nullable" = true))]
    pub value_base64: Option<Option<String>>,
    /// The record's headers. Header names must be UTF-8.
    #[serde(default, deserialize_with = "objects", skip_serializing_if = "Vec::is_empty")]
    pub headers: Vec<NewHeader>,
    /// Partition to append the record to. By default, the hash of the record's key selects the partition. A record
    /// without a key goes to an arbitrary partition.
    #[serde(default, deserialize_with = "whole_or_null", skip_serializing_if = "Option::is_none")]
    #[schemars(extend("nullable" = true))]
    pub partition: Option<u32>,
    /// The record's timestamp, in milliseconds since 1970; default: the time of the append.
    #[serde(default, deserialize_with = "whole_or_null", skip_serializing_if = "Option::is_none")]
    #[schemars(extend("nullable" = true))]
    pub timestamp_ms: Option<u64>,
    /// Delay the append until this time, in milliseconds since 1970.
    #[serde(default, deserialize_with = "whole_or_null", skip_serializing_if = "Option::is_none")]
    #[schemars(extend("nullable" = true))]
    pub deliver_at_ms: Option<u64>,
    /// Delay the append by this many milliseconds, on the leader's clock. With `deliver_at_ms` too, the later time counts.
    #[serde(default, deserialize_with = "whole_or_null", skip_serializing_if = "Option::is_none")]
    #[schemars(extend("nullable" = true))]
    pub delay_ms: Option<u64>,
    /// Only in a put under a name that replaces: the record is due at most this many milliseconds after the first put
    /// that it replaces.
    #[serde(default, deserialize_with = "whole_or_null", skip_serializing_if = "Option::is_none")]
    #[schemars(extend("nullable" = true))]
    pub delay_max_ms: Option<u64>,
}

/// A header of a record to append.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
#[schemars(inline)]
pub struct NewHeader {
    /// The name as text.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(extend("nullable" = true))]
    pub name: Option<String>,
    /// The name's bytes, in base64.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(extend("nullable" = true))]
    pub name_base64: Option<String>,
    /// The value as text.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(extend("nullable" = true))]
    pub value: Option<String>,
    /// The value's bytes, in base64.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(extend("nullable" = true))]
    pub value_base64: Option<String>,
}

/// A request to append several records atomically.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
#[schemars(rename = "NewRecords")]
pub struct AppendRequest {
    /// The records, in order.
    #[serde(deserialize_with = "objects")]
    #[schemars(length(min = 1, max = APPEND_RECORDS_MAX))]
    pub records: Vec<NewRecord>,
}

/// Position of an appended record.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[schemars(inline)]
#[cfg_attr(not(feature = "exhaustive"), non_exhaustive)]
pub struct Position {
    /// Number of the partition.
    pub partition: u32,
    /// Offset of the record; null if the record is delayed.
    pub offset: Option<u64>,
    /// The ID by which a delayed record is moved or cancelled.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(with = "String")]
    pub delayed_id: Option<DelayedId>,
}

/// Result of appending one record.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "RecordAppended")]
#[cfg_attr(not(feature = "exhaustive"), non_exhaustive)]
pub struct Appended {
    /// Number of the partition.
    pub partition: u32,
    /// Offset of the record; null if the record is delayed.
    pub offset: Option<u64>,
    /// The ID by which a delayed record is moved or cancelled.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(with = "String")]
    pub delayed_id: Option<DelayedId>,
    /// The consistency and durability guarantees that apply to this response.
    pub receipt: Receipt,
}

impl Appended {
    /// The result of a record that was appended at this position.
    pub fn new(Position { partition, offset, delayed_id }: Position, receipt: Receipt) -> Appended {
        Appended { partition, offset, delayed_id, receipt }
    }
}

/// Result of appending several records.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "RecordsAppended")]
#[cfg_attr(not(feature = "exhaustive"), non_exhaustive)]
pub struct AppendedAll {
    /// The position of each record, in the order of the request.
    pub records: Vec<Position>,
    /// The consistency and durability guarantees that apply to this response.
    pub receipt: Receipt,
}

/// A record of a partition. It is also the data of the event `record`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[cfg_attr(not(feature = "exhaustive"), non_exhaustive)]
pub struct Record {
    /// Number of the partition.
    pub partition: u32,
    /// Position in the partition. Compaction and Kafka transactions leave gaps between offsets.
    pub offset: u64,
    /// The record's timestamp, in milliseconds since 1970; -1 if a Kafka producer sent the record without a timestamp.
    pub timestamp_ms: i64,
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

impl Record {
    /// The value, if it exists and is valid UTF-8.
    pub fn text(&self) -> Option<&str> {
        std::str::from_utf8(self.value.as_ref()?).ok()
    }
}

/// A header of a record.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[schemars(inline)]
#[cfg_attr(not(feature = "exhaustive"), non_exhaustive)]
pub struct Header {
    /// The name's bytes, which JSON has in base64.
    #[serde(rename = "name_base64", with = "in_base64")]
    #[schemars(with = "String")]
    pub name: Bytes,
    /// The value's bytes, which JSON has in base64; null if the producer omitted the value.
    #[serde(rename = "value_base64", default, with = "optional_base64")]
    #[schemars(with = "Option<String>")]
    pub value: Option<Bytes>,
}

/// A page of one partition's committed records.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "RecordPage")]
#[cfg_attr(not(feature = "exhaustive"), non_exhaustive)]
pub struct Records {
    /// ID of the stream; it changes if the stream is deleted and recreated.
    pub stream_id: u64,
    /// Offset to send as `from` to get the next page.
    pub next: u64,
    /// Offset that the next appended record will get.
    pub high_watermark: u64,
    /// The records, in offset order.
    pub records: Vec<Record>,
    /// The consistency and durability guarantees that apply to this response.
    pub receipt: Receipt,
}

/// The data of the event `started`, which precedes a partition's records.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct ReadStarted {
    /// Offset at which the read starts.
    pub from: u64,
    /// The consistency and durability guarantees that apply to this response.
    pub receipt: Receipt,
}
