//! The memory of one run of a function: its reads with their compares, and its writes.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use bytes::Bytes;

use super::{range::Bounds, turns::Footprint};
use crate::{
    Error, Item,
    api::limits::TXN_LIST_MAX,
    txn::{self, Compare, Operation},
};

#[derive(Clone, Copy, Debug)]
pub(super) enum Expiry {
    Never,
    After(Duration),
    Kept,
}

#[derive(Debug)]
pub(super) enum Write {
    Put(Bytes, Expiry),
    Delete,
    Increment(i64),
}

#[derive(Debug, Default)]
pub(super) struct ReadsAndWrites {
    /// The value of each key at its first read.
    pub reads: BTreeMap<Bytes, Option<Bytes>>,
    pub listed: Vec<Bounds>,
    pub requests: u32,
    pub guards: Vec<Compare>,
    pub offset_guards: Vec<Compare>,
    pub writes: BTreeMap<Bytes, Write>,
    pub on_streams: Vec<Operation>,
    /// The error of a read. That read has no guard, so the run fails even if the function ignores the error.
    pub failure: Option<Error>,
}

impl ReadsAndWrites {
    pub fn knows(&self, key: &[u8]) -> bool {
        self.reads.contains_key(key) || matches!(self.writes.get(key), Some(Write::Put(..) | Write::Delete))
    }

    /// The value of a key that is known, or in a listed range.
    pub fn value(&self, key: &[u8]) -> Result<Option<Bytes>, Error> {
        let stored = self.reads.get(key).and_then(Option::as_ref);
        Ok(match self.writes.get(key) {
            None => stored.cloned(),
            Some(Write::Put(value, _)) => Some(value.clone()),
            Some(Write::Delete) => None,
            Some(Write::Increment(by)) => Some(added(stored, *by)?),
        })
    }

    /// The effect of the run's writes on a key's expiry.
    pub fn expiry(&self, key: &[u8]) -> Expiry {
        match self.writes.get(key) {
            Some(Write::Put(_, expiry)) => *expiry,
            Some(Write::Delete) => Expiry::Never,
            Some(Write::Increment(_)) | None => Expiry::Kept,
        }
    }

    /// The keys of a listed range, in ascending order.
    pub fn items(&self, bounds: &Bounds) -> Result<Vec<(Bytes, Bytes)>, Error> {
        let keys: BTreeSet<_> =
            self.reads.keys().chain(self.writes.keys()).filter(|key| bounds.contains(key)).collect();
        let mut items = Vec::new();
        for key in keys {
            items.extend(self.value(key)?.map(|value| (key.clone(), value)));
        }
        Ok(items)
    }

    pub fn deletes_in(&self, bounds: &Bounds) -> usize {
        self.writes
            .iter()
            .filter(|(key, write)| matches!(write, Write::Delete) && bounds.contains(key))
            .count()
    }

    pub fn note(&mut self, key: Bytes, value: Option<Bytes>, mod_revision: u64) {
        self.reads.entry(key).or_insert_with_key(|key| {
            self.guards.push(txn::unchanged(key, mod_revision));
            value
        });
    }

    /// Records all keys of a range.
    pub fn note_range(&mut self, bounds: Bounds, items: Vec<Item>, digest: String) {
        self.guards.push(txn::unchanged_range(&bounds.start, &bounds.end, digest));
        self.listed.push(bounds);
        for item in items {
            self.reads.entry(item.key).or_insert(item.value);
        }
    }

    /// Combines a write with the earlier write of its key, since a transaction changes a key only once.
    pub fn write(&mut self, key: &[u8], write: Write) -> Result<(), Error> {
        let combined = match (self.writes.get(key), write) {
            (Some(Write::Put(_, expiry)), Write::Put(value, Expiry::Kept)) => Write::Put(value, *expiry),
            (Some(Write::Delete), Write::Put(value, Expiry::Kept)) => Write::Put(value, Expiry::Never),
            (Some(Write::Put(value, expiry)), Write::Increment(by)) => {
                Write::Put(added(Some(value), by)?, *expiry)
            }
            (Some(Write::Delete), Write::Increment(by)) => Write::Put(added(None, by)?, Expiry::Never),
            (Some(Write::Increment(earlier)), Write::Increment(by)) => {
                Write::Increment(earlier.checked_add(by).ok_or_else(no_number)?)
            }
            (_, write) => write,
        };
        self.writes.insert(Bytes::copy_from_slice(key), combined);
        Ok(())
    }

    pub fn operations(&self) -> Vec<Operation> {
        let on_keys = self.writes.iter().map(|(key, write)| match write {
            Write::Put(value, Expiry::Never) => txn::put(key, value),
            Write::Put(value, Expiry::After(ttl)) => txn::put_for(key, value, *ttl),
            Write::Put(value, Expiry::Kept) => txn::put_keeping_ttl(key, value),
            Write::Delete => txn::delete(key),
            Write::Increment(by) => txn::increment(key, *by),
        });
        on_keys.chain(self.on_streams.iter().cloned()).collect()
    }

    pub fn footprint(&self) -> Footprint {
        Footprint {
            reads: self.reads.keys().cloned().collect(),
            ranges: self.listed.clone(),
            writes: self.writes.keys().cloned().collect(),
        }
    }

    pub fn check(&self) -> Result<(), Error> {
        if let Some(failure) = &self.failure {
            return Err(failure.clone());
        }
        if self.guards.len() <= TXN_LIST_MAX {
            return Ok(());
        }
        let detail = format!("the transaction's reads need more than {TXN_LIST_MAX} compares");
        Err(Error::invalid(detail, "read fewer keys, or list them: a list needs only one compare"))
    }
}

fn added(value: Option<&Bytes>, by: i64) -> Result<Bytes, Error> {
    let text =
        value.map_or(Ok("0"), |value| std::str::from_utf8(value)).ok().filter(|text| !text.starts_with('+'));
    let sum = text.and_then(|text| text.parse::<i64>().ok()?.checked_add(by));
    Ok(sum.ok_or_else(no_number)?.to_string().into())
}

fn no_number() -> Error {
    let detail = "an incremented key, or its sum, is no decimal number of 64 bits";
    Error::invalid(detail, "put such a number, or use another key")
}
