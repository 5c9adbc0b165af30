//! Results that stand for several responses of the HTTP API each.

use serde::{Deserialize, Serialize};

use super::StreamSummary;
use crate::Receipt;

/// Result of creating or altering a stream.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Versioned {
    /// The stream after the call.
    #[serde(flatten)]
    pub stream: StreamSummary,
    /// Whether the stream is new.
    #[serde(default)]
    pub created: bool,
    /// Guarantees of the response.
    pub receipt: Receipt,
}

/// A page of streams or groups, by name.
#[derive(Clone, Debug, PartialEq, Eq, Deserialize)]
#[non_exhaustive]
pub struct Listing<T> {
    /// The streams or groups.
    #[serde(rename = "streams", alias = "groups")]
    pub items: Vec<T>,
    /// The argument `after` for the next page; `None` on the last page.
    pub next: Option<String>,
    /// Guarantees of the response.
    pub receipt: Receipt,
}
