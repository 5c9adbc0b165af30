//! The content of the Redis API's collections.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::{binary::Text, receipt::Receipt};

/// One page of a Redis collection.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[cfg_attr(not(feature = "exhaustive"), non_exhaustive)]
pub struct CollectionPage {
    /// The type of the collection: `list`, `stream`, `hash`, `set` or `zset`.
    pub kind: String,
    /// One row for each member. A row is a list's element, a set's member, a hash's field and value, a sorted set's
    /// member and score, or the ID of a stream's entry followed by its fields and values.
    pub rows: Vec<Vec<Text>>,
    /// The cursor of the next page; null on the last page.
    pub next: Option<String>,
    /// The consistency and durability guarantees that apply to this response.
    pub receipt: Receipt,
}
