//! JSON messages of etcd's gateway: finds where a message ends in a stream, and decodes it.

use serde::de::DeserializeOwned;
use serde_json::Value;

use super::error::{Code, Refused};

/// Searches for the end of an object. Each byte is examined once, however many pieces the bytes arrive in.
#[derive(Clone, Debug, Default)]
pub struct EndOfObject {
    depth: usize,
    in_text: bool,
    escaped: bool,
}

impl EndOfObject {
    /// Takes the next bytes of an object. If the object ends in them, returns how many of them belong to it.
    ///
    /// # Errors
    /// If the first bytes do not begin with an object.
    pub fn find(&mut self, bytes: &[u8]) -> Result<Option<usize>, Refused> {
        if self.depth == 0 && bytes.first().is_some_and(|byte| *byte != b'{') {
            return Err(Refused::known(
                Code::InvalidArgument,
                "quorate: a request is a JSON object; send one, such as {}",
            ));
        }
        for (at, byte) in bytes.iter().enumerate() {
            match byte {
                _ if self.escaped => self.escaped = false,
                b'\\' if self.in_text => self.escaped = true,
                b'"' => self.in_text = !self.in_text,
                _ if self.in_text => {}
                b'{' | b'[' => self.depth += 1,
                b'}' | b']' => {
                    self.depth -= 1;
                    if self.depth == 0 {
                        return Ok(Some(at + 1));
                    }
                }
                _ => {}
            }
        }
        Ok(None)
    }
}

/// Decodes a message from JSON. `serde_json` limits the nesting to 128.
///
/// # Errors
/// If the JSON is not such a message, with the reason.
pub fn decode<T: DeserializeOwned>(json: &[u8]) -> Result<T, Refused> {
    serde_json::from_slice(json).or_else(|error| {
        // The second attempt also reads text, so that each message's decoder is compiled only once.
        serde_json::from_slice(&without_nulls(json, error)?).map_err(without_position)
    })
}

/// A null stands for an omitted field, which the messages' decoders do not accept for every field. A message without
/// nulls keeps its error.
fn without_nulls(json: &[u8], error: serde_json::Error) -> Result<Vec<u8>, Refused> {
    let has_null = json.windows(4).any(|word| word == b"null");
    let parsed = if has_null { serde_json::from_slice(json) } else { Err(error) };
    let mut value: Value = parsed.map_err(|error| Refused::new(Code::InvalidArgument, error.to_string()))?;
    leave_nulls_out(&mut value);
    Ok(value.to_string().into_bytes())
}

/// The error for a text that the client did not send in this form.
fn without_position(error: serde_json::Error) -> Refused {
    let position = format!(" at line {} column {}", error.line(), error.column());
    Refused::new(Code::InvalidArgument, error.to_string().trim_end_matches(&position).to_owned())
}

fn leave_nulls_out(value: &mut Value) {
    match value {
        Value::Object(fields) => {
            fields.retain(|_, value| !value.is_null());
            fields.values_mut().for_each(leave_nulls_out);
        }
        Value::Array(values) => values.iter_mut().for_each(leave_nulls_out),
        _ => {}
    }
}
