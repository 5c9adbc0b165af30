//! The keys that were read for a sequence of commands, and the transaction that their changes make.
//!
//! Commands run here one after the other, each on the result of those before it. The transaction then commits all
//! changes at once if none of the keys read has changed since. Otherwise the commands run again on the new values.
//! So every command, and every sequence of commands, is one linearizable step.
//!
//! Snapshots serve the cases in which no leader runs a program: in keyspaces without a leader, for degraded reads, and
//! beyond the limits of a program.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use keyspace::{Command, Expect, Keys, PutLease, PutValue, Txn, TxnOp};
use storage::Row;
use types::LeaseId;

use super::{
    Expiry, View,
    keys::{KeySlot, KeyState, StoredKey},
};
use crate::{Answer, Content, Run, Value, reading::compares};

/// Keys that were read in advance, with the changes of the commands so far.
#[derive(Clone, Debug, Default)]
pub struct KeySnapshot {
    slots: BTreeMap<Bytes, KeySlot>,
    now_ms: u64,
    dice: u64,
    epoch: u64,
}

/// Changes that commands made.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Changes {
    /// Revisions that the keys must still have; 0 means that the key must not exist.
    pub unchanged: Vec<(Bytes, u64)>,
    /// Keys to set, each with its value and its expiry. `None` keeps the current value or deadline.
    pub puts: Vec<(Bytes, Option<Bytes>, Option<Expiry>)>,
    /// Keys to delete.
    pub deletes: Vec<Bytes>,
    /// Leases that none of these keys has any more.
    pub freed: Vec<LeaseId>,
    /// Wall-clock time from which expiries count, in milliseconds since the Unix epoch.
    pub now_ms: u64,
}

impl KeySnapshot {
    /// A snapshot without keys, at this wall-clock time, with this seed for random choices.
    pub fn new(now_ms: u64, seed: u64) -> KeySnapshot {
        KeySnapshot { now_ms, dice: seed, ..KeySnapshot::default() }
    }

    /// Adds a key as it was read, with the remaining time of its lease or deadline if that was read.
    pub fn read(&mut self, key: Bytes, row: Option<Row>, left_ms: Option<u64>) {
        let (revision, lease) = row.as_ref().map_or((0, None), |row| (row.mod_revision, row.lease));
        let deadline = left_ms.filter(|_| lease.is_none()).map(|left_ms| Expiry::In(left_ms.max(1)));
        let expiry = lease.map(|lease| Expiry::Bound(lease, left_ms)).or(deadline).unwrap_or(Expiry::Never);
        let now = row.map(|row| KeyState::of_row(row.value.into(), expiry));
        let stored = Some(StoredKey { revision, lease, deadline, value_bytes: 0 });
        self.slots.insert(key, KeySlot { stored, now, ..KeySlot::default() });
    }

    /// Adds the content of a key in a keyspace without revisions, for read-only commands.
    pub fn note(&mut self, key: Bytes, content: Option<Content>) {
        let now = content.map(|content| KeyState {
            value: Some(content.into()),
            collection: None,
            fields: None,
            expiry: Expiry::Never,
        });
        self.slots.insert(key, KeySlot { now, ..KeySlot::default() });
    }

    /// Adds only the expiry time of a key; `None`: the key does not exist.
    pub fn note_time(&mut self, key: Bytes, ends_ms: Option<Option<u64>>) {
        let left = |ends_ms: u64| Expiry::In(ends_ms.saturating_sub(self.now_ms));
        let now = ends_ms.map(|ends_ms| KeyState::of_row(Bytes::new(), ends_ms.map_or(Expiry::Never, left)));
        self.slots.insert(key, KeySlot { now, ..KeySlot::default() });
    }

    /// The revision at which a key was read; 0 if it did not exist.
    pub fn revision(&self, key: &Bytes) -> u64 {
        self.slots.get(key).and_then(|slot| slot.stored).map_or(0, |stored| stored.revision)
    }

    /// Whether a key exists now.
    pub fn has(&self, key: &Bytes) -> bool {
        self.slots.get(key).is_some_and(|slot| slot.now.is_some())
    }

    /// Whether the commands have created a key and deleted it again. Their changes do not show that.
    pub fn has_transient_key(&self) -> bool {
        self.slots.values().any(KeySlot::is_transient)
    }

    /// Runs a command on the keys.
    ///
    /// # Errors
    /// The command's error. The command has changed nothing then.
    pub fn run(&mut self, run: Run, arguments: &[Bytes]) -> Answer {
        let mut view = View::new(self.now_ms, self.dice);
        (view.keys, view.journal.epoch) = (std::mem::take(&mut self.slots), self.epoch);
        let start = view.begin();
        let answer = view.attempt(start, run, arguments);
        (self.slots, self.dice, self.epoch) = (view.keys, view.dice, view.journal.epoch);
        answer
    }

    /// The changes of the commands; empty if they only read.
    pub fn into_changes(self) -> Changes {
        let mut changes = Changes { now_ms: self.now_ms, ..Changes::default() };
        let mut bound = BTreeSet::new();
        if !self.slots.values().any(|slot| slot.changed) {
            return changes;
        }
        for (key, slot) in self.slots {
            let before = slot.stored.unwrap_or_default();
            if let Some(StoredKey { revision, .. }) = slot.stored {
                changes.unchanged.push((key.clone(), revision));
            }
            let expiry = slot.now.as_ref().map(|held| held.expiry);
            if let Some(Expiry::Bound(lease, _)) = expiry {
                bound.insert(lease);
            }
            match slot.now {
                _ if !slot.changed => {}
                Some(held) => {
                    let value = held.value.as_ref().filter(|_| slot.value_changed).map(Value::stored);
                    changes.puts.push((key, value, expiry.filter(|_| expiry != before.deadline)));
                }
                // The key was created and removed again, so nothing changes.
                None if before.revision == 0 => {}
                None => changes.deletes.push(key),
            }
            changes.freed.extend(before.lease);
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

    /// Keys with a new expiry, each with its time to live in milliseconds.
    pub fn wanted_leases(&self) -> impl Iterator<Item = (&Bytes, u64)> {
        self.puts.iter().filter_map(|(key, _, expiry)| match expiry {
            Some(Expiry::In(ttl_ms)) => Some((key, *ttl_ms)),
            _ => None,
        })
    }

    /// The command that makes the changes. `granted` has a lease for each key in [`Changes::wanted_leases`], in the
    /// same order. Without leases, these keys get deadlines. A single key that is set without a condition becomes a
    /// plain put, since a contract may allow early acknowledgement only for those.
    pub fn command(&self, granted: &[LeaseId]) -> Command {
        match (&self.unchanged[..], &self.puts[..], &self.deletes[..]) {
            ([], [(key, Some(value), Some(Expiry::Never))], []) => {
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
            lease: match expiry {
                None => PutLease::Keep,
                Some(Expiry::Never | Expiry::At(_)) => PutLease::Given(None),
                Some(Expiry::Bound(lease, _)) => PutLease::Given(Some(*lease)),
                Some(Expiry::In(ttl_ms)) => match granted.next() {
                    Some(lease) => PutLease::Given(Some(lease)),
                    None => PutLease::Ttl((*ttl_ms).max(1)),
                },
            },
            prev: false,
        });
        let deletes = self.deletes.iter().map(|key| TxnOp::delete(Keys::One(key.to_vec())));
        let then = puts.chain(deletes).collect();
        Txn { compares: compares(self.unchanged.iter().cloned()), then, otherwise: Vec::new() }
    }
}
