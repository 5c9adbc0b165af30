//! Records before their append, and the positions at which reads begin.

use std::{fmt, str::FromStr, time::Duration};

use super::milliseconds;
use crate::{
    Error,
    api::streams::{self, NewHeader},
    txn::encoded,
};

/// A record to append.
#[derive(Clone, Debug, PartialEq, Eq)]
#[must_use]
pub struct NewRecord(pub(crate) streams::NewRecord);

impl NewRecord {
    /// A record with this value. Without a key or a partition, the cluster selects any partition.
    pub fn new(value: impl AsRef<[u8]>) -> NewRecord {
        NewRecord(streams::NewRecord { value_base64: Some(encoded(value)), ..Default::default() })
    }

    /// A record without a value. In a compacted stream it removes the earlier records of its key.
    pub fn tombstone(key: impl AsRef<[u8]>) -> NewRecord {
        NewRecord(streams::NewRecord { value_base64: Some(None), ..Default::default() }).key(key)
    }

    /// Sets the key, which selects the partition. Records of one key keep their order while no partitions are added.
    pub fn key(mut self, key: impl AsRef<[u8]>) -> NewRecord {
        self.0.key_base64 = encoded(key);
        self
    }

    /// Selects the partition, whatever the key is.
    pub fn partition(mut self, partition: u32) -> NewRecord {
        self.0.partition = Some(partition);
        self
    }

    /// Adds a header. Names may repeat.
    pub fn header(mut self, name: &str, value: impl AsRef<[u8]>) -> NewRecord {
        let header =
            NewHeader { name: Some(name.to_owned()), value_base64: encoded(value), ..Default::default() };
        self.0.headers.push(header);
        self
    }

    /// Sets the timestamp, in milliseconds since the Unix epoch. The default is the time of the append.
    pub fn timestamp_ms(mut self, timestamp_ms: u64) -> NewRecord {
        self.0.timestamp_ms = Some(timestamp_ms);
        self
    }

    /// Delays the record until this time on the leader's clock, in milliseconds since the Unix epoch. The record is
    /// durable at once, and gets its offset when it is due.
    pub fn deliver_at_ms(mut self, deliver_at_ms: u64) -> NewRecord {
        (self.0.deliver_at_ms, self.0.delay_ms) = (Some(deliver_at_ms), None);
        self
    }

    /// Delays the record until `delay` after the request's arrival, whatever this machine's clock shows.
    pub fn delay(mut self, delay: Duration) -> NewRecord {
        (self.0.deliver_at_ms, self.0.delay_ms) = (None, Some(milliseconds(delay)));
        self
    }

    /// Limits a debounce: the record is due at most this long after the first put that it replaces. Only a put under a
    /// name with [`IfWaiting::Replace`](super::IfWaiting::Replace) accepts it.
    pub fn delay_max(mut self, delay_max: Duration) -> NewRecord {
        self.0.delay_max_ms = Some(milliseconds(delay_max));
        self
    }
}

/// A record as the HTTP API takes it, which may have a header without a value, or neither a key nor a value.
impl From<streams::NewRecord> for NewRecord {
    fn from(record: streams::NewRecord) -> NewRecord {
        NewRecord(record)
    }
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
