//! Counts the messages and log entries in an encoded payload before it is decoded. The decoder allocates as it
//! reads, so the counts must be checked first.

use bytes::Bytes;

use crate::frame::MESSAGES_KEY;

/// Error for bytes that are not the expected Protocol Buffers message.
#[derive(Debug, PartialEq, Eq)]
pub struct ScanError;

/// The messages of a payload in order, and their total number of items.
#[derive(Debug, Default)]
pub struct Contents {
    /// The encoded messages.
    pub messages: Vec<Bytes>,
    /// Number of log entries, plus the bytes of voter lists.
    pub items: usize,
}

// Field numbers of `message.rs`.
pub const PEER_RAFT: usize = 2;
const PEER_SNAPSHOT_CHUNK: usize = 5;
const CHUNK_ANNOUNCE: usize = 5;
pub const RAFT_ENTRIES: usize = 5;
pub const ENTRY_DATA: usize = 3;
const RAFT_VOTERS: usize = 14;

/// Finds the messages of a payload. If there are too many, it stops after `messages_max + 1` of them. Fields other
/// than `Frame.messages` are from a newer peer, and skipped.
pub fn contents(payload: &Bytes, messages_max: usize) -> Result<Contents, ScanError> {
    let mut found = Contents::default();
    for field in Fields(payload) {
        let field = field?;
        if field.number == usize::from(MESSAGES_KEY >> 3) {
            let message = field.value.ok_or(ScanError)?;
            found.items += peer_items(message)?;
            found.messages.push(payload.slice_ref(message));
            if found.messages.len() > messages_max {
                break;
            }
        }
    }
    Ok(found)
}

fn peer_items(message: &[u8]) -> Result<usize, ScanError> {
    sum(message, |field| match (field.number, field.value) {
        (PEER_RAFT, Some(raft)) => raft_items(raft),
        (PEER_SNAPSHOT_CHUNK, Some(chunk)) => sum(chunk, |field| match (field.number, field.value) {
            (CHUNK_ANNOUNCE, Some(raft)) => raft_items(raft),
            _ => Ok(0),
        }),
        _ => Ok(0),
    })
}

/// Items in a Raft message. A voter takes at least one byte, packed or not, so the number of bytes bounds that of
/// the voters.
fn raft_items(message: &[u8]) -> Result<usize, ScanError> {
    sum(message, |field| match field.number {
        RAFT_ENTRIES => Ok(1),
        RAFT_VOTERS => Ok(field.value.map_or(1, <[u8]>::len)),
        _ => Ok(0),
    })
}

fn sum(message: &[u8], count: impl Fn(Field<'_>) -> Result<usize, ScanError>) -> Result<usize, ScanError> {
    Fields(message).try_fold(0, |total, field| Ok(total + count(field?)?))
}

/// One field, with its bytes if it is length-delimited.
struct Field<'a> {
    number: usize,
    value: Option<&'a [u8]>,
}

/// The fields of one encoded message, in order.
struct Fields<'a>(&'a [u8]);

impl<'a> Fields<'a> {
    fn varint(&mut self) -> Result<usize, ScanError> {
        prost::decode_length_delimiter(&mut self.0).map_err(|_| ScanError)
    }

    fn take(&mut self, bytes: usize) -> Result<&'a [u8], ScanError> {
        let (taken, rest) = self.0.split_at_checked(bytes).ok_or(ScanError)?;
        self.0 = rest;
        Ok(taken)
    }

    fn field(&mut self) -> Result<Field<'a>, ScanError> {
        let key = self.varint()?;
        let value = match key & 7 {
            0 => self.varint().map(|_| None),
            1 => self.take(8).map(|_| None),
            2 => self.varint().and_then(|bytes| self.take(bytes)).map(Some),
            5 => self.take(4).map(|_| None),
            // Protocol Buffers groups, which no version of the protocol has.
            _ => Err(ScanError),
        }?;
        Ok(Field { number: key >> 3, value })
    }
}

impl<'a> Iterator for Fields<'a> {
    type Item = Result<Field<'a>, ScanError>;

    fn next(&mut self) -> Option<Self::Item> {
        if self.0.is_empty() {
            return None;
        }
        let field = self.field();
        if field.is_err() {
            self.0 = &[];
        }
        Some(field)
    }
}
