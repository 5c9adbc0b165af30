//! Keys that one program created and deleted again. They leave no trace in the history, but fail a `WATCH`.

use std::{
    collections::BTreeMap,
    hash::{DefaultHasher, Hasher},
};

use bytes::Bytes;
use redis::Program;
use types::GroupId;

/// The transient keys of one leadership.
#[derive(Debug, Default)]
pub(super) struct TransientKeys {
    /// The index of the last entry with such a key, by 16 bits of the key's hash. That bounds the memory, and a
    /// collision only makes a client repeat its transaction.
    indexes: BTreeMap<u16, u64>,
    /// Index of the last entry that may have had any key, since an earlier leader ran its program.
    unknown_index: u64,
}

impl TransientKeys {
    pub fn after(unknown_index: u64) -> TransientKeys {
        TransientKeys { indexes: BTreeMap::new(), unknown_index }
    }

    pub fn note(&mut self, keys: &[Bytes], index: u64) {
        self.indexes.extend(keys.iter().map(|key| (bucket(key), index)));
    }

    /// Whether a key may have existed since the program's `WATCH` found it missing.
    pub fn fail_watch(&self, group: GroupId, program: &Program) -> bool {
        let last_index = |key: &[u8]| self.indexes.get(&bucket(key)).unwrap_or(&self.unknown_index);
        program
            .absent
            .iter()
            .any(|absent| absent.keys.iter().any(|key| Some(last_index(key)) > absent.indexes.get(&group.0)))
    }
}

fn bucket(key: &[u8]) -> u16 {
    let mut hasher = DefaultHasher::new();
    hasher.write(key);
    hasher.finish() as u16
}
