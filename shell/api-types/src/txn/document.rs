//! The types that contain a compare's target, a put or a commit. This file is a module of `txn`, `txn::v2` and
//! `txn::v3`, and takes those three types from its parent.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::{CompareTarget, TxnCommitOffset, TxnPut};
use crate::{
    binary::base64_schema,
    limits::TXN_LIST_MAX,
    streams::NewRecord,
    strict::{given, given_object, object, objects},
    txn::{GroupPartition, NumberOrText, Relation, TxnDelete, TxnGet, TxnIncrement, TxnRange, forms},
};

/// If all compares hold, `then` is applied, otherwise `else`. All compares, also those of nested transactions, use the
/// state before the transaction. Operations run in order. No key may be changed twice. Only the outermost transaction
/// can use streams.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct Txn {
    /// Conditions that decide whether `then` or `else` is applied.
    #[serde(default, deserialize_with = "objects")]
    #[schemars(length(max = TXN_LIST_MAX))]
    pub compares: Vec<TxnCompare>,
    /// Operations to apply if all conditions in `compares` are true.
    #[serde(default)]
    #[schemars(length(max = TXN_LIST_MAX))]
    pub then: Vec<TxnOp>,
    /// Operations to apply if any condition in `compares` is false.
    #[serde(default, rename = "else")]
    #[schemars(length(max = TXN_LIST_MAX))]
    pub otherwise: Vec<TxnOp>,
}

/// The compare of a range must hold for every key. The target `value` compares bytes, so "9" is greater than "100". The
/// target `number` compares decimal whole numbers, and counts a missing key as 0.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
#[schemars(transform = forms::compare)]
pub struct TxnCompare {
    /// The key.
    #[serde(default, deserialize_with = "given", skip_serializing_if = "Option::is_none")]
    pub key: Option<String>,
    /// The key's bytes, in base64.
    #[serde(default, deserialize_with = "given", skip_serializing_if = "Option::is_none")]
    #[schemars(schema_with = "base64_schema")]
    pub key_base64: Option<String>,
    /// Exclusive end of a range that starts at the key.
    #[serde(default, deserialize_with = "given", skip_serializing_if = "Option::is_none")]
    pub range_end: Option<String>,
    /// Exclusive end of a range that starts at the key, in base64.
    #[serde(default, deserialize_with = "given", skip_serializing_if = "Option::is_none")]
    #[schemars(schema_with = "base64_schema")]
    pub range_end_base64: Option<String>,
    /// The prefix.
    #[serde(default, deserialize_with = "given", skip_serializing_if = "Option::is_none")]
    pub prefix: Option<String>,
    /// The prefix's bytes, in base64.
    #[serde(default, deserialize_with = "given", skip_serializing_if = "Option::is_none")]
    #[schemars(schema_with = "base64_schema")]
    pub prefix_base64: Option<String>,
    /// The property of the keys that is compared.
    #[serde(default, deserialize_with = "given", skip_serializing_if = "Option::is_none")]
    pub target: Option<CompareTarget>,
    /// Compares a consumer group's committed offset instead of keys.
    #[serde(default, deserialize_with = "given_object", skip_serializing_if = "Option::is_none")]
    #[schemars(with = "GroupPartition")]
    pub committed_offset: Option<GroupPartition>,
    /// The required relation between the target and the value.
    pub result: Relation,
    /// The value with which the target is compared.
    #[serde(default, deserialize_with = "given", skip_serializing_if = "Option::is_none")]
    pub value: Option<NumberOrText>,
    /// The value with which the target is compared, in base64.
    #[serde(default, deserialize_with = "given", skip_serializing_if = "Option::is_none")]
    #[schemars(schema_with = "base64_schema")]
    pub value_base64: Option<String>,
}

/// An operation of a transaction.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
#[allow(clippy::large_enum_variant, reason = "the lists of operations are short")]
pub enum TxnOp {
    /// Sets a key.
    Put(#[serde(deserialize_with = "object")] TxnPut),
    /// Adds to the decimal number in a key.
    Increment(#[serde(deserialize_with = "object")] TxnIncrement),
    /// Reads a key.
    Get(#[serde(deserialize_with = "object")] TxnGet),
    /// Reads a range of keys.
    Range(#[serde(deserialize_with = "object")] TxnRange),
    /// Removes a key, or a range of keys.
    Delete(#[serde(deserialize_with = "object")] TxnDelete),
    /// Runs a nested transaction.
    Txn(#[serde(deserialize_with = "object")] Txn),
    /// Appends a record to a stream.
    Append(
        #[serde(deserialize_with = "object")]
        #[schemars(schema_with = "forms::append")]
        NewRecord,
    ),
    /// Commits a consumer group's offset.
    CommitOffset(#[serde(deserialize_with = "object")] TxnCommitOffset),
}
