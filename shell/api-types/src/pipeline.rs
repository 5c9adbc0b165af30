//! Pipelines: reads that depend on each other, in one round trip.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::{
    binary::Text,
    keys::Item,
    receipt::Receipt,
    strict::{objects, whole},
};

/// Maximum number of keys in one step. With the size of their values it bounds the memory of a response.
pub const KEYS_MAX: usize = 1_024;
/// Maximum number of steps after the first, including repetitions, since each waits for the previous one.
pub const DEPTH_MAX: u32 = 64;

/// `pointer` is a path into a JSON value (RFC 6901; `*` matches every element or field). Without it, the value itself
/// is the name. A step is repeated `times`. If a repetition names no new key, the pipeline ends.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct Pipeline {
    /// The keys to read first.
    #[schemars(length(min = 1, max = KEYS_MAX))]
    pub get: Vec<Text>,
    /// The steps that follow the first read. Each step extracts key names from the values that the previous step
    /// read. The step then reads the keys with these names.
    #[serde(default, deserialize_with = "objects")]
    pub follow: Vec<FollowRule>,
}

/// Rule by which a value names keys: the text at `pointer`, or the whole value, between `prefix` and `suffix`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
#[schemars(inline)]
pub struct FollowRule {
    /// Path of the names in a JSON value.
    #[serde(default)]
    #[schemars(pattern("^(/.*)?$"), extend("example" = "/next"))]
    pub pointer: String,
    /// Text before the name in each key.
    #[serde(default)]
    pub prefix: String,
    /// Text after the name in each key.
    #[serde(default)]
    pub suffix: String,
    /// Number of steps that use this rule.
    #[serde(default = "once", deserialize_with = "whole")]
    #[schemars(range(min = 1, max = DEPTH_MAX))]
    pub times: u32,
}

fn once() -> u32 {
    1
}

/// Response to a pipeline.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct PipelineAnswer {
    /// The keys that each step read.
    pub steps: Vec<Vec<PipelineRead>>,
    /// Number of HTTP requests saved, compared with sending each operation separately.
    pub calls_saved: u64,
    /// If the pipeline stopped early, send this value as the body of a new request to continue. The field is null if
    /// the pipeline finished.
    pub next: Option<Pipeline>,
}

/// The result for one key, without a value if the key does not exist.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct PipelineRead {
    /// The key with its value.
    #[serde(flatten)]
    pub item: Item,
    /// The consistency and durability guarantees that apply to this response.
    pub receipt: Receipt,
}
