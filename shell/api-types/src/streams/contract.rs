//! The contract of a stream.

use std::{borrow::Cow, collections::BTreeMap, time::Duration};

use schemars::{JsonSchema, Schema, SchemaGenerator};
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value, json};

use super::{JOB_DELAY_MS_MAX, STREAM_PARTITIONS_MAX};

/// Fields of a stream's contract. A field that is not set has its default in a new stream, and keeps its value in an
/// altered stream. The cluster validates the fields.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(transparent)]
#[must_use]
pub struct Contract(Map<String, Value>);

impl Contract {
    /// A contract in which no field is set.
    pub fn new() -> Contract {
        Contract::default()
    }

    /// Sets the number of partitions, 1 to 1,024. The number can only grow.
    pub fn partitions(self, partitions: u32) -> Contract {
        self.set("partitions", partitions)
    }

    /// Sets the moment at which groups commit their offsets.
    pub fn delivery(self, delivery: Delivery) -> Contract {
        self.set("delivery", json!(delivery))
    }

    /// Sets the age from which a record may be removed, in whole seconds; `None` sets no limit.
    pub fn retention(self, age: Option<Duration>) -> Contract {
        self.set("retention_s", age.map(|age| age.as_secs()))
    }

    /// Sets the number of failed attempts after which a shared group's job is dead. The default is 100.
    pub fn attempts_max(self, attempts_max: u32) -> Contract {
        self.set("attempts_max", attempts_max)
    }

    /// Copies a record to another stream after this number of failed deliveries to a group.
    pub fn dead_letter(self, stream: &str, attempts_max: u32) -> Contract {
        self.set("dead_letter", stream).set("attempts_max", attempts_max)
    }

    /// Sets the first and the longest backoff of a shared group's failed jobs, in whole milliseconds.
    pub fn backoff(self, first: Duration, longest: Duration) -> Contract {
        let ms = |time: Duration| u64::try_from(time.as_millis()).unwrap_or(u64::MAX);
        self.set("backoff_ms", ms(first)).set("backoff_max_ms", ms(longest))
    }

    /// Sets whether the partitions are spread over the keyspace's shards, which is the default with several shards.
    pub fn spread(self, is_spread: bool) -> Contract {
        self.set("spread", is_spread)
    }

    /// Sets any field by its name in the HTTP API, as in `set("cleanup", ["compact"])`.
    pub fn set(mut self, field: &str, value: impl Into<Value>) -> Contract {
        self.0.insert(field.to_owned(), value.into());
        self
    }

    /// The value of a field; null if it is not set.
    pub fn get(&self, field: &str) -> &Value {
        self.0.get(field).unwrap_or(&Value::Null)
    }

    /// The fields that are set. A contract from the cluster has all fields.
    pub fn fields(&self) -> impl Iterator<Item = (&str, &Value)> {
        self.0.iter().map(|(field, value)| (field.as_str(), value))
    }
}

impl FromIterator<(String, Value)> for Contract {
    fn from_iter<I: IntoIterator<Item = (String, Value)>>(fields: I) -> Contract {
        Contract(fields.into_iter().collect())
    }
}

impl JsonSchema for Contract {
    fn schema_name() -> Cow<'static, str> {
        "StreamContract".into()
    }

    fn json_schema(generator: &mut SchemaGenerator) -> Schema {
        KnownFields::json_schema(generator)
    }
}

/// The moment at which a group's offset is committed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
#[schemars(inline)]
#[non_exhaustive]
pub enum Delivery {
    /// The poll commits. A crash or a lost response loses the records.
    AtMostOnce,
    /// The consumer commits after its work. A crash repeats the records.
    AtLeastOnce,
    /// Only a transaction commits, together with the records' effects.
    ExactlyOnce,
    /// A guarantee that this release does not know.
    #[serde(other)]
    #[schemars(skip)]
    Other,
}

// `Contract` is an open map, so that a client can set and show the fields of any release. This struct gives it the
// schema of this release. A test of the server compares the schema with the contract that the server stores.
/// The contract of a stream.
#[derive(JsonSchema)]
#[allow(dead_code, reason = "only its schema is used")]
struct KnownFields {
    /// Number of partitions. It can be increased, but not decreased.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(range(min = 1, max = STREAM_PARTITIONS_MAX))]
    partitions: Option<u32>,
    /// Policies for removing records. `delete` removes records by age or by partition size. `compact` removes a
    /// record when a newer record has the same key. `consumed` removes a record once every consumer group listed in
    /// `groups` has committed it.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(extend("items" = {"enum": ["delete", "compact", "consumed"]}))]
    cleanup: Option<Vec<String>>,
    /// The declared groups. Retention removes only records that all of them have finished, and only their workers can
    /// take jobs. The first take from a stream that has never named a group declares its own group.
    #[serde(skip_serializing_if = "Option::is_none")]
    groups: Option<Vec<String>>,
    /// Minimum time for which a record is kept, in seconds. This setting applies if `cleanup` includes `delete`. Null
    /// means no time limit.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(extend("nullable" = true))]
    retention_s: Option<u64>,
    /// Size limit of a partition, in bytes. When a partition exceeds the limit, its oldest segment files are removed.
    /// This setting applies if `cleanup` includes `delete`. Null means no size limit.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(extend("nullable" = true))]
    retention_bytes: Option<u64>,
    /// Replicas that must store a record before it is acknowledged. If null, the keyspace's `ack` applies.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(extend("nullable" = true, "enum" = ["quorum", "all", null]))]
    ack: Option<String>,
    /// Delivery guarantee, which determines when a consumer group's offset is committed. With `at_most_once`, the poll
    /// itself commits the offset. With `at_least_once`, the consumer commits the offset after it has processed the
    /// records. With `exactly_once`, the consumer commits the offset in a transaction.
    #[serde(skip_serializing_if = "Option::is_none")]
    delivery: Option<Delivery>,
    /// Whether readers see the producer's timestamp or the time of the append.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(extend("enum" = ["producer", "append"]))]
    timestamps: Option<String>,
    /// Maximum size of the records that one request appends to one partition, in bytes.
    #[serde(skip_serializing_if = "Option::is_none")]
    batch_bytes_max: Option<u64>,
    /// Number of failed attempts after which a job is dead; null means 100. An ordered group needs it together with
    /// `dead_letter`, and otherwise has no limit.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(extend("nullable" = true))]
    attempts_max: Option<u32>,
    /// Stream that gets a copy of each job that dies, and of each record that an ordered group passes after
    /// `attempts_max` deliveries; null if there is none.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(extend("nullable" = true))]
    dead_letter: Option<String>,
    /// Backoff of a shared group's job after its first failed attempt, in milliseconds; default: 1000. It doubles with
    /// each attempt. A response omits the default.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(range(max = JOB_DELAY_MS_MAX), extend("nullable" = true))]
    backoff_ms: Option<u64>,
    /// Longest backoff of a job, in milliseconds; default: 3600000. A response omits the default.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(range(max = JOB_DELAY_MS_MAX), extend("nullable" = true))]
    backoff_max_ms: Option<u64>,
    /// Time for which a tombstone is kept after compaction first processes it, in seconds. This setting applies if
    /// `cleanup` includes `compact`.
    #[serde(skip_serializing_if = "Option::is_none")]
    tombstone_retention_s: Option<u64>,
    /// Size at which a partition's current segment file is closed, in bytes.
    #[serde(skip_serializing_if = "Option::is_none")]
    segment_bytes: Option<u64>,
    /// Age at which a partition's current segment file is closed, in seconds. If null, the age is one eighth of
    /// `retention_s` or one day, whichever is shorter.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(extend("nullable" = true))]
    segment_s: Option<u64>,
    /// Kafka topic settings, as they were set. If a setting has a field, only the field has an effect.
    #[serde(skip_serializing_if = "Option::is_none")]
    hints: Option<BTreeMap<String, String>>,
    /// Whether the partitions are spread over the keyspace's shards; default: true. It cannot be changed.
    /// A keyspace with one shard ignores and omits this field.
    #[serde(skip_serializing_if = "Option::is_none")]
    spread: Option<bool>,
}
