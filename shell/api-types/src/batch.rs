//! Batches: many independent requests in one.

use std::collections::BTreeMap;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use serde_json::Value;

use crate::{
    receipt::Receipt,
    strict::{given, objects},
};

/// Maximum number of requests in one batch.
pub const REQUESTS_MAX: usize = 128;

/// Requests that run concurrently.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct Batch {
    /// The requests.
    #[serde(deserialize_with = "objects")]
    #[schemars(length(min = 1, max = REQUESTS_MAX))]
    pub requests: Vec<BatchRequest>,
}

/// A request. A body is in `json`, `text` or `base64`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
#[schemars(inline)]
pub struct BatchRequest {
    /// HTTP method.
    pub method: BatchMethod,
    /// The path, with its query.
    #[schemars(extend("example" = "/v1/keyspaces/default/keys/greeting"))]
    pub path: String,
    /// HTTP headers.
    #[serde(default)]
    pub headers: BTreeMap<String, String>,
    /// The body, if it is JSON.
    #[serde(default, deserialize_with = "given", skip_serializing_if = "Option::is_none")]
    pub json: Option<Value>,
    /// The body, if it is text.
    #[serde(default, deserialize_with = "given", skip_serializing_if = "Option::is_none")]
    pub text: Option<String>,
    /// The body in base64, if it is neither JSON nor text.
    #[serde(default, deserialize_with = "given", skip_serializing_if = "Option::is_none")]
    pub base64: Option<String>,
}

/// HTTP method of a request in a batch.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "UPPERCASE")]
#[schemars(inline)]
#[allow(missing_docs)]
pub enum BatchMethod {
    Get,
    Head,
    Put,
    Post,
    Patch,
    Delete,
}

/// Response to a batch.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct BatchAnswer {
    /// A response to each request.
    pub answers: Vec<BatchPart>,
    /// Number of HTTP requests saved, compared with sending each operation separately.
    #[serde(default)]
    pub calls_saved: u64,
}

/// A response. Its body is in `json`, `text` or `base64`, without the receipt.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct BatchPart {
    /// HTTP status.
    #[schemars(with = "u32")]
    pub status: u16,
    /// HTTP headers.
    pub headers: BTreeMap<String, String>,
    /// The consistency and durability guarantees that apply to this response.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub receipt: Option<Receipt>,
    /// The body, if it is JSON.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub json: Option<Value>,
    /// The body, if it is text.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub text: Option<String>,
    /// The body in base64, if it is neither JSON nor text.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub base64: Option<String>,
}
