//! Positions in requests: one revision for each shard that a list, a watch or a compaction covers.

use keyspace::commit::check_revision;
use node::cuts::Position;
use serde_json::{Value, json};
use types::{Problem, limits::SHARDS_MAX};

use crate::params;

/// The regular expression of a position.
pub(crate) fn pattern() -> String {
    format!("[0-9]{{1,18}}(,[0-9]{{1,18}}){{0,{}}}", SHARDS_MAX - 1)
}

pub(crate) fn schema() -> Value {
    json!({"type": "string", "pattern": format!("^{}$", pattern())})
}

/// Reads a parameter with a position, if there is one.
pub(crate) fn parameter(query: &mut params::Query, name: &str) -> Result<Option<Position>, Problem> {
    query.bytes(name).map(|text| parse(&text)).transpose()
}

pub(crate) fn parse(text: &[u8]) -> Result<Position, Problem> {
    let position: Position = String::from_utf8_lossy(text).parse()?;
    position.0.iter().try_for_each(|revision| check_revision(*revision))?;
    Ok(position)
}
