//! Typed values, such as counters, sets and maps: operations, their results, and reads.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use serde_json::Value;

use crate::{
    binary::Text,
    limits::{LEASE_TTL_MS_MAX, OPERATIONS_MAX},
    receipt::Receipt,
    strict::{given, object, whole},
};

/// Pattern of the context that a read of siblings returns. It is empty for a client that has read none.
const CONTEXT: &str = "^([1-9][0-9]{0,9}:[1-9][0-9]{0,9})?$";

/// Request to change a typed value.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct Operations {
    /// The operations, in the order in which they are applied.
    #[schemars(length(min = 1, max = OPERATIONS_MAX))]
    pub operations: Vec<Operation>,
}

/// An operation on a typed value.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
pub enum Operation {
    /// Sets a register, or writes a sibling.
    Set(#[serde(deserialize_with = "object")] Assignment),
    /// Removes the siblings that a read returned.
    Unset(#[serde(deserialize_with = "object")] SiblingRemoval),
    /// Adds to a counter.
    Increment(#[serde(deserialize_with = "object")] Increment),
    /// Sets a counter to 0.
    Reset(#[serde(deserialize_with = "object")] NoArguments),
    /// Adds members to a set.
    Add(#[serde(deserialize_with = "object")] Members),
    /// Removes members from a set or a sorted set.
    Remove(#[serde(deserialize_with = "object")] Members),
    /// Sets a field of a map.
    Put(#[serde(deserialize_with = "object")] FieldAssignment),
    /// Removes a field of a map.
    RemoveField(#[serde(deserialize_with = "object")] FieldRemoval),
    /// Changes the counter or the set in a field of a map.
    Within(#[serde(deserialize_with = "object")] FieldChange),
    /// Sets the score of a sorted set's member.
    Score(#[serde(deserialize_with = "object")] MemberScore),
    /// Adds to the score of a sorted set's member.
    IncrementScore(#[serde(deserialize_with = "object")] ScoreIncrement),
    /// Makes the key expire.
    Expire(#[serde(deserialize_with = "object")] Expiry),
    /// Makes the key never expire.
    Persist(#[serde(deserialize_with = "object")] NoArguments),
}

/// An operation on the counter or the set in a field of a map.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
#[schemars(inline)]
pub enum FieldOperation {
    /// Adds to the counter.
    Increment(#[serde(deserialize_with = "object")] Increment),
    /// Sets the counter to 0.
    Reset(#[serde(deserialize_with = "object")] NoArguments),
    /// Adds members to the set.
    Add(#[serde(deserialize_with = "object")] Members),
    /// Removes members from the set.
    Remove(#[serde(deserialize_with = "object")] Members),
}

/// Arguments of `set`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
#[schemars(inline)]
pub struct Assignment {
    /// The value.
    pub value: Text,
    /// The `context` of the read whose siblings this value replaces.
    #[serde(default, deserialize_with = "given", skip_serializing_if = "Option::is_none")]
    #[schemars(pattern(CONTEXT), extend("example" = "7:12"))]
    pub context: Option<String>,
}

/// Arguments of `unset`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
#[schemars(inline)]
pub struct SiblingRemoval {
    /// The `context` of the read whose siblings are removed.
    #[schemars(pattern(CONTEXT), extend("example" = "7:12"))]
    pub context: String,
}

/// Arguments of `increment`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
#[schemars(inline)]
pub struct Increment {
    /// The number to add.
    #[serde(deserialize_with = "whole")]
    #[schemars(range(min = i64::MIN, max = i64::MAX))]
    pub by: i64,
}

/// Arguments of an operation that has none.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
#[schemars(inline)]
pub struct NoArguments {}

/// Arguments of `add` and `remove`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
#[schemars(inline)]
pub struct Members {
    /// The members.
    pub members: Vec<Text>,
}

/// Arguments of `put`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
#[schemars(inline)]
pub struct FieldAssignment {
    /// Name of the field.
    pub field: Text,
    /// The value.
    pub value: Text,
}

/// Arguments of `remove_field`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
#[schemars(inline)]
pub struct FieldRemoval {
    /// Name of the field.
    pub field: Text,
}

/// Arguments of `within`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
#[schemars(inline)]
pub struct FieldChange {
    /// Name of the field.
    pub field: Text,
    /// The operation on the field's content.
    pub operation: FieldOperation,
}

/// Arguments of `score`.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
#[schemars(inline)]
pub struct MemberScore {
    /// The member.
    pub member: Text,
    /// The member's new score.
    pub score: f64,
}

/// Arguments of `increment_score`.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
#[schemars(inline)]
pub struct ScoreIncrement {
    /// The member.
    pub member: Text,
    /// The number to add.
    pub by: f64,
}

/// Arguments of `expire`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
#[schemars(inline)]
pub struct Expiry {
    /// Time until the key expires, in milliseconds.
    #[schemars(range(min = 1, max = LEASE_TTL_MS_MAX))]
    pub ttl_ms: u64,
}

/// Response to committed operations.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct OperatedAnswer {
    /// Revision of the keyspace after the change.
    pub revision: u64,
    /// Revision at which the key was created.
    pub create_revision: u64,
    /// Number of changes to the key. The key's creation counts as the first change.
    pub version: u64,
    /// A response to each operation.
    pub answers: Vec<OperationResult>,
    /// The consistency and durability guarantees that apply to this response.
    pub receipt: Receipt,
}

/// Result of one operation. It has the fields that apply to the operation.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[schemars(inline)]
pub struct OperationResult {
    /// Number of members that were added.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub added: Option<u32>,
    /// Token that identifies the sibling that was written; null if none was written.
    #[serde(default, deserialize_with = "given", skip_serializing_if = "Option::is_none")]
    #[schemars(extend("nullable" = true))]
    pub context: Option<Option<String>>,
    /// Whether the value, field or member existed before the operation.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub existed: Option<bool>,
    /// Number of members that were removed.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub removed: Option<u32>,
    /// The member's new score.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub score: Option<f64>,
    /// Number of the key's siblings after the operation.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub siblings: Option<u32>,
    /// The counter's new value.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub value: Option<i64>,
}

/// Response to a read of a typed value.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct ValueAnswer {
    /// The requested part.
    #[serde(flatten)]
    pub part: ValuePart,
    /// Revision at which the key was created.
    pub create_revision: u64,
    /// Revision of the key's last change.
    pub mod_revision: u64,
    /// Number of changes to the key. The key's creation counts as the first change.
    pub version: u64,
    /// The consistency and durability guarantees that apply to this response.
    pub receipt: Receipt,
}

/// A part of a typed value. It has the fields that apply to the parameter `part`.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct ValuePart {
    /// Type of the value.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub kind: Option<String>,
    // Its form depends on `kind`, so it is parsed as one of the types that `Content` lists.
    /// The whole value, or the requested field.
    #[serde(default, deserialize_with = "given", skip_serializing_if = "Option::is_none")]
    pub value: Option<Value>,
    /// Token that identifies the siblings (concurrent values) that this read returned. To replace these siblings, send
    /// the token with a write.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub context: Option<String>,
    /// Whether the member exists.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub present: Option<bool>,
    /// The member's score; null if the member has none.
    #[serde(default, deserialize_with = "given", skip_serializing_if = "Option::is_none")]
    #[schemars(extend("nullable" = true))]
    pub score: Option<Option<f64>>,
    /// The member's rank in the sorted set; null if the member has no score. The member with the lowest score has
    /// rank 0.
    #[serde(default, deserialize_with = "given", skip_serializing_if = "Option::is_none")]
    #[schemars(extend("nullable" = true))]
    pub rank: Option<Option<u64>>,
    /// The members of the page.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub members: Option<Vec<Text>>,
    /// The members of the page with their scores.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub scores: Option<Vec<ScoredMember>>,
    /// Number of members in the set. With `part=scores`, only members whose score is between `min` and `max` are
    /// counted.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub total: Option<u64>,
    /// Time at which the key expires, in milliseconds since 1970; null if it does not expire.
    #[serde(default, deserialize_with = "given", skip_serializing_if = "Option::is_none")]
    #[schemars(extend("nullable" = true))]
    pub expires_ms: Option<Option<u64>>,
    /// Position at which the next page starts; null on the last page.
    #[serde(default, deserialize_with = "given", skip_serializing_if = "Option::is_none")]
    #[schemars(with = "Value")]
    pub next: Option<Option<PageStart>>,
}

/// Position at which a page of a set or a sorted set starts.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(untagged)]
pub enum PageStart {
    /// The value for the parameter `skip`.
    Skip(u64),
    /// The value for the parameter `start`.
    Member(Text),
}

/// A whole value. Its JSON does not name its kind, so a client parses the content of the variant that it expects.
#[derive(Clone, Debug, PartialEq, Serialize)]
#[serde(untagged)]
pub enum Content {
    /// A register's bytes, if it has any.
    Register(Option<Text>),
    /// A counter's sum.
    Counter(CounterSum),
    /// A set's members, in order.
    Set(Vec<Text>),
    /// A map's fields, in order.
    Map(Vec<MapField>),
    /// A sorted set's members, by score.
    SortedSet(Vec<ScoredMember>),
    /// The concurrent values of a key.
    Siblings(Vec<Sibling>),
}

impl From<Content> for Value {
    fn from(content: Content) -> Value {
        serde_json::to_value(content).expect("a value is plain data")
    }
}

/// The sum of a counter.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(untagged)]
pub enum CounterSum {
    /// A sum that fits 64 bits.
    Number(i64),
    /// A larger sum as a decimal string, since few JSON parsers support such numbers.
    Digits(String),
}

/// The content of a map's field. A field that was written concurrently with several kinds is listed once for each.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct MapField {
    /// Name of the field.
    pub field: Text,
    /// `register`, `counter` or `set`.
    pub kind: String,
    /// The [`Content`] of that kind.
    pub value: Value,
}

/// A member of a sorted set.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
#[schemars(inline)]
pub struct ScoredMember {
    /// The member.
    pub member: Text,
    /// The member's score.
    pub score: f64,
}

/// One of the concurrent values of a key.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Sibling {
    /// The value.
    pub value: Text,
    /// Time of the write, in milliseconds since 1970.
    pub written_ms: u64,
}
