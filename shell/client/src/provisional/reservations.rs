//! Reservations: parts of a counter that one node can spend for certain, even without a majority.

use super::{Drawn, Reservations, Reserved};
use crate::{
    Error, Keyspace, ReadCall, WriteCall, answers, api::provisional::ReservationChange, outgoing::encode,
};

/// One node's reservation of a counter. Its calls go to this node alone, and never fail over.
#[derive(Clone, Debug)]
pub struct Reservation {
    keyspace: Keyspace,
    path: String,
}

impl Keyspace {
    /// Reads the reservations of a counter, as the responding node knows them.
    pub fn reservations(&self, key: impl AsRef<[u8]>) -> ReadCall<Reservations> {
        self.query(&path(key.as_ref()), None)
    }
}

fn path(key: &[u8]) -> String {
    format!("reservations/{}", encode(key))
}

impl Reservation {
    pub(crate) fn new(keyspace: &Keyspace, key: &[u8], endpoint: &str) -> Result<Reservation, Error> {
        let mut keyspace = keyspace.clone();
        keyspace.client = keyspace.client.pinned(endpoint)?;
        Ok(Reservation { keyspace, path: path(key) })
    }

    /// Moves an amount from the counter to the reservation. It needs a majority.
    pub fn reserve(&self, amount: u64) -> WriteCall<Reserved> {
        self.keyspace.post(
            &self.path,
            &ReservationChange { reserve: Some(amount), ..Default::default() },
            answers::json,
        )
    }

    /// Spends an amount, with or without a majority. The call fails with [`Code::Conflict`](crate::Code::Conflict)
    /// if less is reserved.
    pub fn spend(&self, amount: u64) -> WriteCall<Drawn> {
        self.keyspace.post(
            &self.path,
            &ReservationChange { spend: Some(amount), ..Default::default() },
            answers::json,
        )
    }

    /// Returns the rest of the reservation to the counter.
    pub fn release(&self) -> WriteCall<Drawn> {
        self.keyspace.post(
            &self.path,
            &ReservationChange { release: Some(true), ..Default::default() },
            answers::json,
        )
    }

    /// Reads the amount that this node can spend, and the reservations of all nodes.
    ///
    /// # Errors
    /// If the node does not respond.
    pub async fn get(&self) -> Result<Reservations, Error> {
        self.keyspace.query(&self.path, None).await
    }
}
