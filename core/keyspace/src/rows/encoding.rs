//! Encoding of commands, queries and their responses: one byte of format version, one byte of kind, then a Protocol
//! Buffers body. The layout is in `core/keyspace/FORMAT.md`.
//!
//! An encoded command stays in the replicated log until the log is compacted, and every replica must decode it
//! alike. So requests are decoded strictly: an unknown field, kind or version is an error and is never skipped. A
//! command whose meaning changes gets a new kind. Responses travel between live nodes only, so their unknown fields
//! are ignored.
//!
//! Decoding allocates at most a small multiple of the input, whatever its length fields claim.

use prost::Message;
use serde::{Serialize, de::DeserializeOwned};
use types::LeaseId;

use super::kind;

/// The format version that this build writes, and the only one it reads.
pub const FORMAT_VERSION: u8 = 1;

/// Decoding errors. Nothing was changed.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum DecodeError {
    /// The input is shorter than the two bytes that every encoding begins with.
    #[error("{bytes} bytes are too few to be a {what}")]
    TooShort {
        /// The expected type: command, query, outcome or answer.
        what: &'static str,
        /// Length of the input.
        bytes: usize,
    },
    /// The data was written by another version of the software, which is needed to read it.
    #[error("{what} has format version {version}, this build knows {FORMAT_VERSION}")]
    Version {
        /// The expected type.
        what: &'static str,
        /// The version in the data.
        version: u8,
    },
    /// The kind is unknown for this type: it is from a newer version, or the data is of another type.
    #[error("kind {kind} is not a {what} that this build knows")]
    Kind {
        /// The expected type.
        what: &'static str,
        /// The kind in the data.
        kind: u8,
    },
    /// The body is damaged.
    #[error("{what} is malformed: {reason}")]
    Malformed {
        /// The expected type.
        what: &'static str,
        /// Description of the damage.
        reason: String,
    },
    /// The body has more than this build understands, or is not in canonical form.
    #[error("{what} has unknown fields, or is not in canonical form")]
    NotCanonical {
        /// The expected type.
        what: &'static str,
    },
}

pub(crate) const COMMAND: &str = "command";
pub(crate) const QUERY: &str = "query";
pub(crate) const OUTCOME: &str = "outcome";
pub(crate) const ANSWER: &str = "answer";
/// Protobuf key of the command in an entry with terms: field 1, length-delimited.
pub(crate) const COMMAND_KEY: u8 = 0x0a;

pub(crate) fn encode(kind: u8, body: &impl Message) -> Vec<u8> {
    let mut data = Vec::with_capacity(2 + body.encoded_len());
    data.extend_from_slice(&[FORMAT_VERSION, kind]);
    body.encode_raw(&mut data);
    data
}

pub(crate) fn encode_parts(kind: u8, append: impl FnOnce(&mut Vec<u8>)) -> Vec<u8> {
    let mut data = vec![FORMAT_VERSION, kind];
    append(&mut data);
    data
}

/// Checks the version, and returns the kind and the body.
pub(crate) fn open<'a>(what: &'static str, data: &'a [u8]) -> Result<(u8, &'a [u8]), DecodeError> {
    match data {
        [FORMAT_VERSION, kind, body @ ..] => Ok((*kind, body)),
        [version, _, ..] => Err(DecodeError::Version { what, version: *version }),
        _ => Err(DecodeError::TooShort { what, bytes: data.len() }),
    }
}

pub(crate) fn lenient<M: Message + Default>(what: &'static str, body: &[u8]) -> Result<M, DecodeError> {
    M::decode(body).map_err(|error| DecodeError::malformed(what, error))
}

/// Decodes a body and rejects unknown fields. An unknown or repeated field, and a number or default in a longer
/// form than necessary, all give a message whose own encoding is shorter than the input. So comparing the lengths
/// suffices.
pub(crate) fn strict<M: Message + Default>(what: &'static str, body: &[u8]) -> Result<M, DecodeError> {
    let message: M = lenient(what, body)?;
    if message.encoded_len() != body.len() {
        return Err(DecodeError::NotCanonical { what });
    }
    Ok(message)
}

pub(crate) fn encode_postcard(kind: u8, body: &impl Serialize) -> Vec<u8> {
    stream::encode(body, vec![FORMAT_VERSION, kind])
}

pub(crate) fn decode_postcard<T: DeserializeOwned>(
    what: &'static str,
    body: &[u8],
) -> Result<T, DecodeError> {
    stream::decode(body).map_err(|reason| DecodeError::Malformed { what, reason })
}

pub(crate) fn append(data: &mut Vec<u8>, message: &impl Message) {
    message.encode_length_delimited(data).expect("a Vec takes all");
}

/// The next message, if it is in canonical form. Every other form is longer.
pub(crate) fn next_message<M: Message + Default>(
    what: &'static str,
    body: &mut &[u8],
) -> Result<M, DecodeError> {
    let before = body.len();
    let message =
        M::decode_length_delimited(&mut *body).map_err(|error| DecodeError::malformed(what, error))?;
    let bytes = message.encoded_len();
    if before - body.len() != bytes + prost::length_delimiter_len(bytes) {
        return Err(DecodeError::NotCanonical { what });
    }
    Ok(message)
}

/// The encoded command of an entry that [`crate::entry::encode_entry`] wrote.
pub(crate) fn command_in(data: &[u8]) -> Option<&[u8]> {
    let (kind::ENTRY, body) = open(COMMAND, data).ok()? else { return Some(data) };
    let mut rest = body.strip_prefix(&[COMMAND_KEY])?;
    let length = prost::decode_length_delimiter(&mut rest).ok()?;
    rest.get(..length)
}

/// The number of a lease; 0 for none.
pub fn lease_to_wire(lease: Option<LeaseId>) -> u64 {
    lease.map_or(0, |lease| lease.0)
}

/// The lease with this number; `None` for 0.
pub fn lease_from_wire(number: u64) -> Option<LeaseId> {
    (number > 0).then_some(LeaseId(number))
}

impl DecodeError {
    pub(crate) fn malformed(what: &'static str, reason: impl ToString) -> DecodeError {
        DecodeError::Malformed { what, reason: reason.to_string() }
    }
}
