//! The index of spent floors.
//!
//! A removal of another replica's increments leaves a *floor* in the value: the total that it removed. The floor is
//! subtracted from the total that the other replica may send with a concurrent increment. Once that replica has seen
//! the removal, the floor has no further use, and the replica drops it with a change of its own. The index has one row
//! for each actor, key and member or field with such a floor, so a replica finds its floors without reading values.

use std::collections::{BTreeMap, BTreeSet};

use types::rows::LeaderlessRow;
use values::{
    Value,
    codec::{Reader, Writer},
};
use xxhash_rust::xxh3::xxh3_128;

use crate::{
    rows::{ReplicaFailure, Rows},
    state::corrupt,
};

/// Most members or fields whose floors are dropped in one batch.
const NAMES_AT_ONCE: usize = 1_024;

/// Members or fields by their keys.
pub(crate) type NamesByKey = BTreeMap<Vec<u8>, BTreeSet<Vec<u8>>>;

/// The rows of the index for a value, or for a part of it.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct FloorRows(BTreeMap<Vec<u8>, Vec<u8>>);

fn prefix(actor: u64) -> Vec<u8> {
    [&[LeaderlessRow::Floor as u8][..], &actor.to_be_bytes()].concat()
}

impl FloorRows {
    pub fn of(key: &[u8], value: &Value) -> FloorRows {
        let row = |(actor, name): (u64, &[u8])| {
            let mut to = Writer::default();
            to.bytes(key);
            to.bytes(name);
            // Key and name are hashed, because each may be as long as a row's key can be.
            let hashes = [key, name].map(|bytes| xxh3_128(bytes).to_be_bytes());
            ([&prefix(actor), hashes.as_flattened()].concat(), to.0)
        };
        FloorRows(value.spent_floors().into_iter().map(row).collect())
    }

    /// Writes these rows in place of the rows that the value had before.
    pub fn replace<R: Rows>(self, before: &FloorRows, rows: &mut R) {
        before.0.keys().filter(|row| !self.0.contains_key(*row)).for_each(|row| rows.delete(row));
        let new = self.0.into_iter().filter(|(row, _)| !before.0.contains_key(row));
        new.for_each(|(row, stored)| rows.put(&row, stored));
    }
}

/// A batch of the places in which an actor has spent floors.
///
/// # Errors
/// When rows cannot be read or understood.
pub(crate) fn spent<R: Rows>(rows: &R, actor: u64) -> Result<NamesByKey, ReplicaFailure<R::Error>> {
    let mut found = Vec::new();
    let mut take = |_: &[u8], stored: &[u8]| {
        found.push(stored.to_vec());
        found.len() < NAMES_AT_ONCE
    };
    rows.scan(&prefix(actor), &mut take).map_err(ReplicaFailure::Rows)?;
    let mut all = NamesByKey::new();
    for stored in &found {
        let mut from = Reader(stored);
        let mut next = || from.bytes().map(<[u8]>::to_vec).map_err(corrupt("the index of floors"));
        let (key, name) = (next()?, next()?);
        all.entry(key).or_default().insert(name);
    }
    Ok(all)
}
