//! Reservations: parts of a counter that one node can spend for certain, even without a majority.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::{
    keys::ProvisionalAck,
    receipt::Receipt,
    shapes::exactly_one_field,
    strict::{given, given_whole},
};

/// A change of a node's reservation. It has exactly one field.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
#[schemars(transform = exactly_one_field)]
pub struct ReservationChange {
    /// Amount to move from the counter to the reservation.
    #[serde(default, deserialize_with = "given_whole", skip_serializing_if = "Option::is_none")]
    #[schemars(with = "u64", range(min = 1, max = i64::MAX))]
    pub reserve: Option<u64>,
    /// Amount of the reservation to spend.
    #[serde(default, deserialize_with = "given_whole", skip_serializing_if = "Option::is_none")]
    #[schemars(with = "u64", range(min = 1, max = i64::MAX))]
    pub spend: Option<u64>,
    /// Returns the rest of the reservation to the counter.
    #[serde(default, deserialize_with = "given", skip_serializing_if = "Option::is_none")]
    #[schemars(with = "bool", extend("const" = true))]
    pub release: Option<bool>,
}

/// Result of reserving an amount.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[cfg_attr(not(feature = "exhaustive"), non_exhaustive)]
pub struct Reserved {
    /// Number of the node.
    pub node: u64,
    /// The amount reserved for the node. If the node has spent part of this amount, that part is subtracted only once
    /// the spending is committed.
    pub remaining: u64,
    /// Revision of the keyspace after the change.
    pub revision: u64,
    /// The consistency and durability guarantees that apply to this response.
    pub receipt: Receipt,
}

/// Result of a spend or a release. It is final: reconciliation applies it, if one of its disks survives.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[schemars(inline)]
#[cfg_attr(not(feature = "exhaustive"), non_exhaustive)]
pub struct Drawn {
    /// Amount of the reservation that was spent, or that was released back to the counter.
    pub amount: u64,
    /// Amount that this node can still spend.
    pub remaining: u64,
    /// Identifies the provisional write. A provisional write is a write that a node accepted without a majority. The
    /// leader later reconciles the write with the committed data.
    #[serde(rename = "provisional")]
    pub write: ProvisionalAck,
    /// The consistency and durability guarantees that apply to this response.
    pub receipt: Receipt,
}

/// Result of a spend or a release, with the fields that tell it from other provisional writes.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "Drawn")]
pub struct DrawAnswer {
    /// The amounts and the write.
    #[serde(flatten)]
    pub drawn: Drawn,
    /// Always true. The amount was reserved in advance, so the write cannot be refused later.
    #[schemars(extend("const" = true))]
    pub reserved: bool,
    /// Always null, because the write is not committed yet.
    #[serde(default)]
    pub revision: (),
}

/// The reservations of a counter, as one node knows them.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[cfg_attr(not(feature = "exhaustive"), non_exhaustive)]
pub struct Reservations {
    /// The amount reserved for each node. If a node has spent part of its amount, that part is subtracted only once
    /// the spending is committed.
    #[serde(rename = "reservations")]
    pub holders: Vec<Holder>,
    /// Amount that this node can still spend.
    pub available: u64,
    /// The consistency and durability guarantees that apply to this response.
    pub receipt: Receipt,
}

/// A node with a reservation.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[schemars(inline)]
#[cfg_attr(not(feature = "exhaustive"), non_exhaustive)]
pub struct Holder {
    /// Number of the node.
    pub node: u64,
    /// The reserved amount, before spends that are not reconciled yet.
    pub remaining: u64,
}
