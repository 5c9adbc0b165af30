//! Reservations: parts of a counter that one node can spend for certain, even without a majority.

use serde::{Deserialize, Serialize};
use serde_json::json;

use super::Provisional;
use crate::{Error, Keyspace, Receipt, WriteCall, answers};

/// One node's reservation of a counter. Its calls go to this node alone, and never fail over.
#[derive(Clone, Debug)]
pub struct Reservation {
    keyspace: Keyspace,
    path: String,
}

/// Result of reserving an amount.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Reserved {
    /// The node that holds the reservation.
    pub node: u64,
    /// The node's whole reservation.
    pub remaining: u64,
    /// Revision at which the amount left the counter.
    pub revision: u64,
    /// Guarantees of the response.
    pub receipt: Receipt,
}

/// Result of a spend or a release. It is final: reconciliation applies it, if one of its disks survives.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Drawn {
    /// The amount that left the reservation.
    pub amount: u64,
    /// The amount that the node can still spend.
    pub remaining: u64,
    /// The entry in the node's provisional log.
    #[serde(rename = "provisional")]
    pub write: Provisional,
    /// Guarantees of the response.
    pub receipt: Receipt,
}

/// The reservations of a counter, as one node knows them.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Reservations {
    /// The nodes with a reservation.
    #[serde(rename = "reservations")]
    pub holders: Vec<Holder>,
    /// The amount that the responding node can spend now.
    pub available: u64,
    /// Guarantees of the response.
    pub receipt: Receipt,
}

/// A node with a reservation.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Holder {
    /// The node.
    pub node: u64,
    /// The reserved amount, before spends that are not reconciled yet.
    pub remaining: u64,
}

impl Reservation {
    /// `key` is percent-encoded.
    pub(crate) fn new(keyspace: &Keyspace, key: &str, endpoint: &str) -> Result<Reservation, Error> {
        let mut keyspace = keyspace.clone();
        keyspace.client = keyspace.client.pinned(endpoint)?;
        Ok(Reservation { keyspace, path: format!("reservations/{key}") })
    }

    /// Moves an amount from the counter to the reservation. It needs a majority.
    pub fn reserve(&self, amount: u64) -> WriteCall<Reserved> {
        self.keyspace.post(&self.path, &json!({ "reserve": amount }), answers::json)
    }

    /// Spends an amount, with or without a majority. The call fails with [`Code::Conflict`](crate::Code::Conflict)
    /// if less is reserved.
    pub fn spend(&self, amount: u64) -> WriteCall<Drawn> {
        self.keyspace.post(&self.path, &json!({ "spend": amount }), answers::json)
    }

    /// Returns the rest of the reservation to the counter.
    pub fn release(&self) -> WriteCall<Drawn> {
        self.keyspace.post(&self.path, &json!({ "release": true }), answers::json)
    }

    /// Reads the amount that this node can spend, and the reservations of all nodes.
    ///
    /// # Errors
    /// If the node does not respond.
    pub async fn get(&self) -> Result<Reservations, Error> {
        self.keyspace.query(&self.path, None).await
    }
}
