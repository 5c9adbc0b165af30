//! Entries of an own log: Protocol Buffers, behind the number of their format.

use prost::Message;

/// Entries of any other format are refused.
const FORMAT: u32 = 1;

/// New content of one row.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RowChange {
    /// Key of the row.
    pub key: Vec<u8>,
    /// Value of the row; `None` if the row is deleted.
    pub value: Option<Vec<u8>>,
}

/// Why an entry cannot be read.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum EntryError {
    /// The entry is damaged.
    #[error("{0}")]
    Malformed(String),
    /// The entry was written by another version.
    #[error("it is of format {found}, and this build reads format {FORMAT}")]
    Format {
        /// Format of the entry.
        found: u32,
    },
}

#[derive(Clone, PartialEq, Message)]
struct EntryBody {
    #[prost(uint32, tag = "1")]
    format: u32,
    #[prost(message, repeated, tag = "2")]
    rows: Vec<RowBody>,
}

#[derive(Clone, PartialEq, Message)]
struct RowBody {
    #[prost(bytes = "vec", tag = "1")]
    key: Vec<u8>,
    #[prost(bytes = "vec", optional, tag = "2")]
    value: Option<Vec<u8>>,
}

pub(super) fn encode(changes: &[RowChange]) -> Vec<u8> {
    let row = |change: &RowChange| RowBody { key: change.key.clone(), value: change.value.clone() };
    EntryBody { format: FORMAT, rows: changes.iter().map(row).collect() }.encode_to_vec()
}

pub(super) fn decode(data: &[u8]) -> Result<Vec<RowChange>, EntryError> {
    let body = EntryBody::decode(data).map_err(|error| EntryError::Malformed(error.to_string()))?;
    if body.format != FORMAT {
        return Err(EntryError::Format { found: body.format });
    }
    Ok(body.rows.into_iter().map(|RowBody { key, value }| RowChange { key, value }).collect())
}
