//! The encoding of commands, results and rows: postcard's wire format 1.

use serde::{Serialize, de::DeserializeOwned};

/// Appends the encoding of a value to `out`.
pub fn encode(value: &impl Serialize, mut out: Vec<u8>) -> Vec<u8> {
    out.reserve_exact(encoded_bytes(value));
    postcard::to_extend(value, &mut out).expect("a Vec grows");
    out
}

/// Length of a value's encoding.
pub fn encoded_bytes(value: &impl Serialize) -> usize {
    postcard::serialized_size(value).expect("all lengths are known")
}

/// Decodes bytes that are exactly one value.
///
/// # Errors
/// The reason, for a message.
pub fn decode<T: DeserializeOwned>(bytes: &[u8]) -> Result<T, String> {
    match postcard::take_from_bytes(bytes).map_err(|error| error.to_string())? {
        (value, []) => Ok(value),
        (_, rest) => Err(format!("{} bytes follow its end", rest.len())),
    }
}
