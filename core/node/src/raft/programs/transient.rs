//! Keys that one program created and deleted again. They leave no trace in the history, but fail a `WATCH`.

use std::{
    collections::BTreeMap,
    hash::{DefaultHasher, Hasher},
};

use bytes::Bytes;
use redis::Program;
use types::GroupId;

/// The index of the leader's last entry with such a key, by 16 bits of the key's hash. That bounds the memory, and a
/// collision only makes a client repeat its transaction.
#[derive(Debug, Default)]
pub(super) struct TransientKeys(BTreeMap<u16, u64>);

impl TransientKeys {
    pub fn note(&mut self, keys: &[Bytes], index: u64) {
        self.0.extend(keys.iter().map(|key| (bucket(key), index)));
    }

    /// Whether a key has existed since the program's `WATCH` found it missing.
    pub fn fail_watch(&self, group: GroupId, program: &Program) -> bool {
        program.absent.iter().any(|absent| {
            absent.keys.iter().any(|key| self.0.get(&bucket(key)) > absent.indexes.get(&group.0))
        })
    }
}

fn bucket(key: &[u8]) -> u16 {
    let mut hasher = DefaultHasher::new();
    hasher.write(key);
    hasher.finish() as u16
}
