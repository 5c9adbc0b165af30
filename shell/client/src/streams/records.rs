//! Records, before and after their append, and their positions.

use std::{fmt, str::FromStr};

use bytes::Bytes;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use crate::{Error, Receipt, answers, txn::encoded};

/// A record to append.
#[derive(Clone, Debug, PartialEq, Eq)]
#[must_use]
pub struct NewRecord(pub(crate) Value);

impl NewRecord {
    /// A record with this value. Without a key or a partition, the cluster selects any partition.
    pub fn new(value: impl AsRef<[u8]>) -> NewRecord {
        NewRecord(json!({"value_base64": encoded(value)}))
    }

    /// A record without a value. In a compacted stream it removes the earlier records of its key.
    pub fn tombstone(key: impl AsRef<[u8]>) -> NewRecord {
        NewRecord(json!({"value_base64": null})).key(key)
    }

    /// Sets the key, which selects the partition. Records of one key keep their order while no partitions are added.
    pub fn key(self, key: impl AsRef<[u8]>) -> NewRecord {
        self.with("key_base64", encoded(key))
    }

    /// Selects the partition, whatever the key is.
    pub fn partition(self, partition: u32) -> NewRecord {
        self.with("partition", partition)
    }

    /// Adds a header. Names may repeat.
    pub fn header(mut self, name: &str, value: impl AsRef<[u8]>) -> NewRecord {
        let header = json!({"name": name, "value_base64": encoded(value)});
        match &mut self.0["headers"] {
            Value::Array(headers) => headers.push(header),
            missing => *missing = json!([header]),
        }
        self
    }

    /// Sets the timestamp, in milliseconds since the Unix epoch. The default is the time of the append.
    pub fn timestamp_ms(self, timestamp_ms: u64) -> NewRecord {
        self.with("timestamp_ms", timestamp_ms)
    }

    /// Delays the record until this time on the leader's clock, in milliseconds since the Unix epoch. The record is
    /// durable at once, and gets its offset when it is due.
    pub fn deliver_at_ms(self, deliver_at_ms: u64) -> NewRecord {
        self.with("deliver_at_ms", deliver_at_ms)
    }

    pub(crate) fn with(mut self, field: &str, value: impl Into<Value>) -> NewRecord {
        self.0[field] = value.into();
        self
    }
}

/// A record of a partition.
#[derive(Clone, Debug, PartialEq, Eq, Deserialize)]
#[non_exhaustive]
pub struct Record {
    /// The partition's number.
    pub partition: u32,
    /// Position in the partition. Compaction and Kafka transactions leave gaps between offsets.
    pub offset: u64,
    /// Milliseconds since the Unix epoch; -1 if a Kafka producer set no timestamp.
    pub timestamp_ms: i64,
    /// The key, if the record has one.
    #[serde(rename = "key_base64", default, deserialize_with = "answers::some_bytes")]
    pub key: Option<Bytes>,
    /// The value; `None` for a tombstone.
    #[serde(rename = "value_base64", default, deserialize_with = "answers::some_bytes")]
    pub value: Option<Bytes>,
    /// The headers, in the producer's order.
    pub headers: Vec<Header>,
}

impl Record {
    /// The value, if it exists and is valid UTF-8.
    pub fn text(&self) -> Option<&str> {
        std::str::from_utf8(self.value.as_ref()?).ok()
    }
}

/// A header of a record.
#[derive(Clone, Debug, PartialEq, Eq, Deserialize)]
#[non_exhaustive]
pub struct Header {
    /// The name.
    #[serde(rename = "name_base64", deserialize_with = "answers::bytes")]
    pub name: Bytes,
    /// The value, which Kafka producers may omit.
    #[serde(rename = "value_base64", default, deserialize_with = "answers::some_bytes")]
    pub value: Option<Bytes>,
}

/// A page of one partition's committed records.
#[derive(Clone, Debug, PartialEq, Eq, Deserialize)]
#[non_exhaustive]
pub struct Records {
    /// The stream's [ID](super::StreamSummary::id). Offsets of a stream with another ID are unrelated.
    pub stream_id: u64,
    /// The records, in order.
    pub records: Vec<Record>,
    /// Offset at which the next page begins.
    pub next: u64,
    /// Offset of the next record to be appended.
    pub high_watermark: u64,
    /// Guarantees of the response.
    pub receipt: Receipt,
}

/// Position of an appended record.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Position {
    /// The partition's number.
    pub partition: u32,
    /// The offset; `None` for a delayed record.
    pub offset: Option<u64>,
}

/// Result of appending one record.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
#[non_exhaustive]
pub struct Appended {
    /// The partition's number.
    pub partition: u32,
    /// The offset; `None` for a delayed record.
    pub offset: Option<u64>,
    /// Guarantees of the response.
    pub receipt: Receipt,
}

/// Result of appending several records.
#[derive(Clone, Debug, PartialEq, Eq, Deserialize)]
#[non_exhaustive]
pub struct AppendedAll {
    /// A position for each record, in the order of the call.
    pub records: Vec<Position>,
    /// Guarantees of the response.
    pub receipt: Receipt,
}

/// The beginning of a read. Its text is `earliest`, `latest`, an offset, or `time:MS`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Start {
    /// The oldest record that is kept.
    Earliest,
    /// The next record to become readable.
    Latest,
    /// This offset.
    Offset(u64),
    /// The first record with at least this timestamp, in milliseconds since the Unix epoch.
    TimeMs(u64),
}

impl fmt::Display for Start {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Start::Earliest => f.write_str("earliest"),
            Start::Latest => f.write_str("latest"),
            Start::Offset(offset) => write!(f, "{offset}"),
            Start::TimeMs(ms) => write!(f, "time:{ms}"),
        }
    }
}

impl FromStr for Start {
    type Err = Error;

    fn from_str(text: &str) -> Result<Start, Error> {
        let parsed = match (text, text.strip_prefix("time:")) {
            ("earliest", _) => Ok(Start::Earliest),
            ("latest", _) => Ok(Start::Latest),
            (_, Some(ms)) => ms.parse().map(Start::TimeMs),
            (offset, None) => offset.parse().map(Start::Offset),
        };
        let next_step = "use earliest, latest, an offset, or time:MS with milliseconds since the Unix epoch";
        parsed.map_err(|_| Error::invalid(format!("{text:?} is not a position in a partition"), next_step))
    }
}
