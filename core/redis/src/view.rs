//! The keys that were read for a sequence of commands, and the transaction that their changes make.
//!
//! Commands run here one after the other, each on the result of those before it. The transaction then commits all
//! changes at once if none of the keys read has changed since. Otherwise the commands run again on the new values.
//! So every command, and every sequence of commands, is one linearizable step.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use keyspace::{Command, Expect, Keys, PutLease, PutValue, Txn, TxnOp};
use storage::Row;
use types::LeaseId;

use super::{
    Failure,
    content::Content,
    reading::{compares, packed},
};

/// Expiry of a key.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Expiry {
    /// The key does not expire.
    Never,
    /// The key has this lease. The number is the lease's remaining time in milliseconds, if it was read.
    Bound(LeaseId, Option<u64>),
    /// The key expires after this number of milliseconds, with a lease that must still be granted.
    In(u64),
}

/// An existing key.
#[derive(Clone, Debug)]
struct KeyState {
    content: Content,
    expiry: Expiry,
}

#[derive(Clone, Debug, Default)]
struct Slot {
    /// The revision at which the key was read, and its lease; `None` if it was only written.
    read: Option<(u64, Option<LeaseId>)>,
    now: Option<KeyState>,
    /// Whether the key was changed, and whether more than its expiry was.
    changed: bool,
    value_changed: bool,
}

/// Keys with the changes of the commands so far.
#[derive(Clone, Debug, Default)]
pub struct View {
    slots: BTreeMap<Bytes, Slot>,
    now_ms: u64,
    dice: u64,
}

/// Changes that commands made.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Changes {
    /// Revisions that the keys must still have; 0 means that the key must not exist.
    pub unchanged: Vec<(Bytes, u64)>,
    /// Keys to set, with a new value or with their current one (`None`).
    pub puts: Vec<(Bytes, Option<Bytes>, Expiry)>,
    /// Keys to delete.
    pub deletes: Vec<Bytes>,
    /// Leases that none of these keys has any more.
    pub freed: Vec<LeaseId>,
    /// Wall-clock time from which expiries count, in milliseconds since the Unix epoch.
    pub now_ms: u64,
}

impl View {
    /// A view without keys, at this wall-clock time, with this seed for random choices.
    pub fn new(now_ms: u64, seed: u64) -> View {
        View { slots: BTreeMap::new(), now_ms, dice: seed }
    }

    /// Wall-clock time in milliseconds since the Unix epoch.
    pub fn now_ms(&self) -> u64 {
        self.now_ms
    }

    /// A random number below `end` (splitmix64); 0 if `end` is 0.
    pub fn chance(&mut self, end: usize) -> usize {
        self.dice = self.dice.wrapping_add(0x9e37_79b9_7f4a_7c15);
        let mut drawn = (self.dice ^ (self.dice >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
        drawn = (drawn ^ (drawn >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
        ((drawn ^ (drawn >> 31)) % (end.max(1) as u64)) as usize
    }

    /// Adds a key as it was read, with the remaining time of its lease if that was read.
    pub fn read(&mut self, key: Bytes, row: Option<Row>, left_ms: Option<u64>) {
        let read = row.as_ref().map_or((0, None), |row| (row.mod_revision, row.lease));
        let now = row.map(|row| KeyState {
            content: Content::of(Bytes::from(row.value)),
            expiry: row.lease.map_or(Expiry::Never, |lease| Expiry::Bound(lease, left_ms)),
        });
        self.slots.insert(key, Slot { read: Some(read), now, ..Slot::default() });
    }

    /// Adds the content of a key in a keyspace without revisions, for read-only commands.
    pub fn note(&mut self, key: Bytes, content: Option<Content>) {
        let now = content.map(|content| KeyState { content, expiry: Expiry::Never });
        self.slots.insert(key, Slot { read: None, now, ..Slot::default() });
    }

    /// Adds only the expiry time of a key; `None`: the key does not exist.
    pub fn note_time(&mut self, key: Bytes, ends_ms: Option<Option<u64>>) {
        let left = |ends_ms: u64| Expiry::In(ends_ms.saturating_sub(self.now_ms));
        let now = ends_ms.map(|ends_ms| KeyState {
            content: Content::String(Bytes::new()),
            expiry: ends_ms.map_or(Expiry::Never, left),
        });
        self.slots.insert(key, Slot { read: None, now, ..Slot::default() });
    }

    /// The revision at which a key was read; 0 if it did not exist.
    pub fn revision(&self, key: &Bytes) -> u64 {
        self.slots.get(key).and_then(|slot| slot.read).map_or(0, |(revision, _)| revision)
    }

    /// Whether the key exists.
    pub(super) fn exists(&self, key: &Bytes) -> bool {
        self.held(key).is_some()
    }

    /// The expiry of a key; `None` if the key does not exist.
    pub(super) fn expiry(&self, key: &Bytes) -> Option<Expiry> {
        self.held(key).map(|held| held.expiry)
    }

    /// The content of a key.
    pub(super) fn content(&self, key: &Bytes) -> Option<Content> {
        self.held(key).map(|held| held.content.clone())
    }

    /// The string in a key.
    pub(super) fn string(&self, key: &Bytes) -> Result<Option<Bytes>, Failure> {
        match self.content(key) {
            None => Ok(None),
            Some(Content::String(string)) => Ok(Some(string)),
            Some(_) => Err(Failure::WRONG_TYPE),
        }
    }

    /// The fields of a hash; none if the key does not exist.
    pub(super) fn hash(&self, key: &Bytes) -> Result<BTreeMap<Bytes, Bytes>, Failure> {
        match self.content(key) {
            None => Ok(BTreeMap::new()),
            Some(Content::Hash(fields)) => Ok(fields),
            Some(_) => Err(Failure::WRONG_TYPE),
        }
    }

    /// The members of a set; none if the key does not exist.
    pub(super) fn members(&self, key: &Bytes) -> Result<BTreeSet<Bytes>, Failure> {
        match self.content(key) {
            None => Ok(BTreeSet::new()),
            Some(Content::Set(members)) => Ok(members),
            Some(_) => Err(Failure::WRONG_TYPE),
        }
    }

    /// The members of a sorted set with their scores; none if the key does not exist.
    pub(super) fn sorted(&self, key: &Bytes) -> Result<BTreeMap<Bytes, f64>, Failure> {
        match self.content(key) {
            None => Ok(BTreeMap::new()),
            Some(Content::SortedSet(members)) => Ok(members),
            Some(_) => Err(Failure::WRONG_TYPE),
        }
    }

    /// Sets a key, and replaces its previous content and expiry.
    pub(super) fn set(&mut self, key: &Bytes, content: Content, expiry: Expiry) {
        let slot = self.slots.entry(key.clone()).or_default();
        (slot.changed, slot.value_changed) = (true, true);
        let gone = content.is_empty() || expiry == Expiry::In(0);
        slot.now = (!gone).then(|| KeyState { content, expiry });
    }

    /// Sets the content of a key, and keeps its expiry.
    pub(super) fn update(&mut self, key: &Bytes, content: Content) {
        let expiry = self.expiry(key).unwrap_or(Expiry::Never);
        self.set(key, content, expiry);
    }

    /// Sets the expiry of a key, if it exists.
    pub(super) fn expire(&mut self, key: &Bytes, expiry: Expiry) {
        if expiry == Expiry::In(0) {
            self.remove(key);
        } else if let Some(slot) = self.slots.get_mut(key)
            && let Some(held) = &mut slot.now
        {
            held.expiry = expiry;
            slot.changed = true;
        }
    }

    /// Removes a key, and returns whether it existed.
    pub(super) fn remove(&mut self, key: &Bytes) -> bool {
        let existed = self.exists(key);
        if let Some(slot) = self.slots.get_mut(key).filter(|_| existed) {
            (slot.changed, slot.value_changed, slot.now) = (true, true, None);
        }
        existed
    }

    fn held(&self, key: &Bytes) -> Option<&KeyState> {
        self.slots.get(key)?.now.as_ref()
    }

    /// The changes of the commands; empty if they only read.
    pub fn into_changes(self) -> Changes {
        let mut changes = Changes { now_ms: self.now_ms, ..Changes::default() };
        let mut bound = BTreeSet::new();
        if !self.slots.values().any(|slot| slot.changed) {
            return changes;
        }
        for (key, slot) in self.slots {
            let before = slot.read.unwrap_or_default();
            if let Some((revision, _)) = slot.read {
                changes.unchanged.push((key.clone(), revision));
            }
            let expiry = slot.now.as_ref().map(|held| held.expiry);
            if let Some(Expiry::Bound(lease, _)) = expiry {
                bound.insert(lease);
            }
            match slot.now {
                _ if !slot.changed => {}
                Some(held) => {
                    let value = (slot.value_changed || before.0 == 0).then(|| held.content.into_value());
                    changes.puts.push((key, value, held.expiry));
                }
                // The key was created and removed again, so nothing changes.
                None if before.0 == 0 => {}
                None => changes.deletes.push(key),
            }
            changes.freed.extend(before.1);
        }
        changes.freed.retain(|lease| !bound.contains(lease));
        changes
    }
}

impl Changes {
    /// Whether there are no changes.
    pub fn is_empty(&self) -> bool {
        self.puts.is_empty() && self.deletes.is_empty()
    }

    /// Size of the keys and values to write, in bytes.
    pub fn bytes(&self) -> usize {
        let puts = self.puts.iter().map(|(key, value, _)| key.len() + value.as_ref().map_or(0, Bytes::len));
        let names = self.unchanged.iter().map(|(key, _)| key).chain(&self.deletes);
        puts.chain(names.map(Bytes::len)).sum()
    }

    /// Keys that need a lease of their own, with its time to live in milliseconds.
    pub fn wanted_leases(&self) -> impl Iterator<Item = (&Bytes, u64)> {
        self.puts.iter().filter_map(|(key, _, expiry)| match expiry {
            Expiry::In(ttl_ms) => Some((key, *ttl_ms)),
            _ => None,
        })
    }

    /// The command that makes the changes. `granted` has a lease for each key in [`Changes::wanted_leases`], in the
    /// same order. A single key that is set without a condition becomes a plain put, since a contract may allow
    /// early acknowledgement only for those.
    pub fn command(&self, granted: &[LeaseId]) -> Command {
        match (&self.unchanged[..], &self.puts[..], &self.deletes[..]) {
            ([], [(key, Some(value), Expiry::Never)], []) => {
                let (key, value) = (key.to_vec(), value.to_vec());
                Command::Put { key, value, expect: Expect::Anything, lease: None }
            }
            _ => Command::Txn(self.txn(granted)),
        }
    }

    fn txn(&self, granted: &[LeaseId]) -> Txn {
        let mut granted = granted.iter().copied();
        let puts = self.puts.iter().map(|(key, value, expiry)| TxnOp::Put {
            key: key.to_vec(),
            value: value.as_ref().map_or(PutValue::Keep, |value| PutValue::Given(value.to_vec())),
            lease: PutLease::Given(match expiry {
                Expiry::Never => None,
                Expiry::Bound(lease, _) => Some(*lease),
                Expiry::In(_) => granted.next(),
            }),
            prev: false,
        });
        let deletes = self.deletes.iter().map(|key| TxnOp::delete(Keys::One(key.to_vec())));
        let then = packed(puts.chain(deletes).collect());
        Txn { compares: compares(self.unchanged.iter().cloned()), then, otherwise: Vec::new() }
    }
}
