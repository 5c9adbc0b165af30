//! Encoding of values, operations, results and parts. The layout is in `core/keyspace/FORMAT.md`.
//!
//! A value has exactly one encoding, so replicas that agree on a value agree on its bytes. Strict decoding enforces
//! this: a longer form of a number, another order, a piece that no operation creates, or a trailing byte is an
//! error. Decoding allocates a small multiple of the input, whatever its length fields claim.

mod bytes;
mod operations;
mod shown;
mod values;

pub use bytes::{Reader, Writer};
pub use operations::{decode_answers, decode_operations, encode_answers, encode_operations};
pub use operations::{decode_refusal, encode_refusal};
pub use shown::{decode_part, decode_shown, encode_part, encode_shown};
pub use values::{
    count_names, decode_delta, decode_value, encode_delta, encode_value, is_plain_content, limited_bytes,
};

/// Decoding errors.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum CodecError {
    /// The input is too short.
    #[error("it ends within a field")]
    Short,
    /// The input has trailing bytes.
    #[error("there are {bytes} bytes too many")]
    Long {
        /// Number of trailing bytes.
        bytes: usize,
    },
    /// The data was written by another version of the software, which is needed to read it.
    #[error(
        "a value of format version {version}, this build knows {} to {}",
        values::LASTING,
        values::CONCURRENT
    )]
    Version {
        /// The version in the data.
        version: u8,
    },
    /// The data is damaged, or of a newer version.
    #[error("{what} is not one that this build writes")]
    Malformed {
        /// Description of the problem.
        what: &'static str,
    },
}

/// An error with this description.
pub fn malformed(what: &'static str) -> CodecError {
    CodecError::Malformed { what }
}

/// The number of a kind of value.
pub fn kind_number(kind: crate::Kind) -> u8 {
    match kind {
        crate::Kind::Register => 1,
        crate::Kind::Counter => 2,
        crate::Kind::Set => 3,
        crate::Kind::Map => 4,
        crate::Kind::SortedSet => 5,
        crate::Kind::Siblings => 6,
    }
}

/// The kind with this number.
pub fn kind_of_number(number: u8) -> Option<crate::Kind> {
    crate::Kind::ALL.iter().copied().find(|kind| kind_number(*kind) == number)
}
