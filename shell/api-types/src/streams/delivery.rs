//! Polls and commits by the members of a native group.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::{
    Delivery, LEASE_MS_DEFAULT, LEASE_MS_MAX, RECORDS_DEFAULT, RECORDS_MAX, Record, UnavailablePartition,
    WAIT_MS_MAX,
};
use crate::{
    receipt::Receipt,
    strict::{whole, whole_or_null},
};

/// A request for the next records of one partition, and for a lease on that partition.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
#[schemars(rename = "GroupPoll")]
pub struct PollRequest {
    /// Name of the consumer that sends the poll. The name must be unique among the group's running members.
    #[schemars(length(min = 1), extend("example" = "billing"))]
    pub member: String,
    /// Name of the stream.
    #[schemars(extend("example" = "orders"))]
    pub stream: String,
    /// Maximum number of records; a page may have fewer.
    #[serde(default, deserialize_with = "whole_or_null", skip_serializing_if = "Option::is_none")]
    #[schemars(range(min = 1, max = RECORDS_MAX), extend("nullable" = true, "default" = RECORDS_DEFAULT))]
    pub max: Option<u64>,
    /// Maximum time to wait for a record, in milliseconds. The request's deadline is extended by this time.
    #[serde(default, deserialize_with = "whole_or_null", skip_serializing_if = "Option::is_none")]
    #[schemars(extend("nullable" = true))]
    #[schemars(range(max = WAIT_MS_MAX))]
    pub wait_ms: Option<u64>,
    /// Duration of the consumer's lease on the partition, in milliseconds; default: 30000. When the lease expires,
    /// other members of the group can receive the records.
    #[serde(default, deserialize_with = "whole_or_null", skip_serializing_if = "Option::is_none")]
    #[schemars(range(min = 1, max = LEASE_MS_MAX), extend("nullable" = true, "default" = LEASE_MS_DEFAULT))]
    pub lease_ms: Option<u64>,
}

/// Result of a poll.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "GroupPolled")]
#[cfg_attr(not(feature = "exhaustive"), non_exhaustive)]
pub struct PollResponse {
    /// The records and their lease.
    #[serde(flatten)]
    pub answer: PollAnswer,
    /// ID of the stream, to send with a transaction's `commit_offset`. It is absent if there are no records, or if the
    /// cluster's version does not accept it yet.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub stream_id: Option<u64>,
    /// Number of offsets that the poll passed because retention or a trim had removed them: before the group's first
    /// commit, or with `at_most_once`. It is absent if there are none.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub skipped: Option<u64>,
    /// The partitions that the poll could not examine, since their shards did not answer. It is absent if there are none.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub unavailable: Vec<UnavailablePartition>,
}

/// The part of a poll's result that every release sends.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "GroupPolled")]
pub struct PollAnswer {
    /// Name of the stream.
    #[schemars(extend("example" = "orders"))]
    pub stream: String,
    /// Delivery guarantee, which determines when a consumer group's offset is committed. With `at_most_once`, the poll
    /// itself commits the offset. With `at_least_once`, the consumer commits the offset after it has processed the
    /// records. With `exactly_once`, the consumer commits the offset in a transaction.
    pub delivery: Delivery,
    /// True if the poll returned no records, but stopped before it had examined all partitions. In that case, poll
    /// again.
    pub more: bool,
    /// Partition of the records; null if there are no records.
    pub partition: Option<u32>,
    /// Number of this delivery attempt, starting at 1; null if there are no records.
    pub attempt: Option<u32>,
    /// Fencing token to send with the commit; null if there are no records.
    pub token: Option<u64>,
    /// The group's committed offset before the poll; null if there are no records. A transaction can use a
    /// `committed_offset` condition to check that this offset has not changed.
    pub committed: Option<u64>,
    /// Offset to commit once all records are processed; null if there are no records.
    pub next: Option<u64>,
    /// The records, in offset order.
    pub records: Vec<Record>,
    /// The consistency and durability guarantees that apply to this response.
    pub receipt: Receipt,
}

/// A request to commit or release the records of a poll, or to renew its lease.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
#[schemars(rename = "GroupCommit")]
pub struct CommitRequest {
    /// Name of the stream.
    #[schemars(extend("example" = "orders"))]
    pub stream: String,
    /// Number of the partition.
    #[serde(deserialize_with = "whole")]
    pub partition: u32,
    /// The fencing token from the poll's response.
    #[serde(deserialize_with = "whole")]
    pub token: u64,
    /// Offset of the first unprocessed record. The request commits all records before this offset. If both `next` and
    /// `retry_in_ms` are omitted, the request only renews the consumer's lease on the partition.
    #[serde(default, deserialize_with = "whole_or_null", skip_serializing_if = "Option::is_none")]
    #[schemars(extend("nullable" = true))]
    pub next: Option<u64>,
    /// Delay before the uncommitted records are delivered again, in milliseconds. Sending this field also ends the
    /// consumer's lease on the partition.
    #[serde(default, deserialize_with = "whole_or_null", skip_serializing_if = "Option::is_none")]
    #[schemars(extend("nullable" = true))]
    #[schemars(range(max = LEASE_MS_MAX))]
    pub retry_in_ms: Option<u64>,
}
