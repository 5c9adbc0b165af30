//! Dead letters: records with further headers that name their origin.

use bytes::Bytes;

use crate::{NewRecord, Partition, batch::Record, encoded_bytes, limits::COMMAND_BYTES_MAX};

/// Largest encoded dead letter, in bytes. The rest of its command has the names of the group and the stream.
const DEAD_LETTER_BYTES_MAX: usize = COMMAND_BYTES_MAX - 2 * 1024;

/// The first of the headers that a letter adds.
const STREAM: &str = "quorate-stream";
const PARTITION: &str = "quorate-partition";
const OFFSET: &str = "quorate-offset";
const GROUP: &str = "quorate-group";
const ATTEMPTS: &str = "quorate-attempts";
const ERROR: &str = "quorate-error";
const OMITTED: &str = "quorate-omitted";

/// The failure that has made a record a dead letter.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Failure {
    /// The record's partition.
    pub at: Partition,
    /// The group that has failed to process the record.
    pub group: String,
    /// Number of its attempts.
    pub attempts: u32,
    /// The start of the last error. Only shared groups have one.
    pub error: Option<String>,
}

impl Failure {
    /// The letter for a record. A record that a producer compressed may not fit into a command. Its dead letter then only
    /// refers to it, and a header names the omitted parts. `None` for such a record if it would be removed, and must
    /// therefore stay unfinished.
    pub(super) fn letter(&self, record: Record, is_removed: bool) -> Option<NewRecord> {
        let Record { offset, timestamp_ms, key, value, headers } = record;
        let origin = [
            (STREAM, self.at.stream.clone()),
            (PARTITION, self.at.partition.to_string()),
            (OFFSET, offset.to_string()),
            (GROUP, self.group.clone()),
            (ATTEMPTS, self.attempts.to_string()),
        ];
        let origin = origin.into_iter().chain(self.error.clone().map(|error| (ERROR, error)));
        let origin = origin.map(|(name, value)| (Bytes::from(name), Some(Bytes::from(value))));
        let letter = |key, value, mut headers: Vec<_>, omitted: Option<&'static str>| {
            headers.extend(origin.clone());
            headers.extend(omitted.map(|parts| (Bytes::from(OMITTED), Some(Bytes::from(parts)))));
            let timestamp_ms = timestamp_ms.try_into().ok();
            let letter = NewRecord { key, value, headers, timestamp_ms, ..NewRecord::default() };
            (encoded_bytes(&letter) <= DEAD_LETTER_BYTES_MAX).then_some(letter)
        };
        let whole = letter(key.clone(), value, headers.clone(), None);
        if whole.is_some() || is_removed {
            return whole;
        }
        // The value is empty, since a record without a value would be a tombstone.
        letter(key, Some(Bytes::new()), headers, Some("value"))
            .or_else(|| letter(None, Some(Bytes::new()), Vec::new(), Some("key,value,headers")))
    }
}
