//! Positions in the decisions of all shards of a keyspace.

use std::fmt;

use serde_json::{Value, json};

use crate::HttpProblem;

/// The cursor with which a client requests the oldest decision that is kept. No response contains it.
pub(super) const OLDEST: &[u8] = b"0";

/// Schema of a parameter that is a cursor.
pub(super) fn schema() -> Value {
    json!({"type": "string", "pattern": r"^(0|d[0-9]+(\.[0-9]+)*)$"})
}

/// For each shard, the number of the last decision that the client has. The text is like `d17.0.4`.
#[derive(Debug)]
pub(super) struct Cursor(pub(super) Vec<u64>);

impl Cursor {
    /// Parses a client's cursor for a keyspace with this number of shards.
    pub(super) fn parse(text: &[u8], shards: u32) -> Result<Cursor, HttpProblem> {
        if text == OLDEST {
            return Ok(Cursor(vec![0; shards as usize]));
        }
        let text = String::from_utf8_lossy(text);
        let numbers =
            text.strip_prefix('d').and_then(|text| text.split('.').map(|part| part.parse().ok()).collect());
        let is_valid = |cursor: &Cursor| cursor.0.len() == shards as usize && cursor.to_string() == text;
        numbers.map(Cursor).filter(is_valid).ok_or_else(|| {
            HttpProblem::invalid(
                "the cursor is not a position in this keyspace",
                "send a cursor from an earlier response unchanged, or 0 for the beginning",
            )
        })
    }
}

impl fmt::Display for Cursor {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for (shard, number) in self.0.iter().enumerate() {
            write!(f, "{}{number}", if shard == 0 { 'd' } else { '.' })?;
        }
        Ok(())
    }
}
