//! The ranges of keys that a transaction's function reads.

/// The keys for [`Transaction::range`](crate::Transaction::range). The default is all keys.
#[derive(Clone, Debug, Default)]
#[must_use]
pub struct KeyRange {
    pub(super) prefix: Vec<u8>,
    pub(super) bounds: Bounds,
    pub(super) limit: Option<usize>,
    pub(super) is_descending: bool,
}

impl KeyRange {
    /// The keys with this prefix.
    pub fn prefix(prefix: impl AsRef<[u8]>) -> KeyRange {
        let prefix = prefix.as_ref().to_vec();
        let last = prefix.iter().rposition(|byte| *byte != u8::MAX);
        let end = last.map_or_else(Vec::new, |last| [&prefix[..last], &[prefix[last] + 1]].concat());
        KeyRange { bounds: Bounds { start: prefix.clone(), end }, prefix, ..KeyRange::default() }
    }

    /// Omits the keys below this key.
    pub fn start(mut self, key: impl AsRef<[u8]>) -> KeyRange {
        self.bounds.start = self.bounds.start.max(key.as_ref().to_vec());
        self
    }

    /// Omits this key and all higher keys. An empty key is no bound.
    pub fn end(mut self, key: impl AsRef<[u8]>) -> KeyRange {
        if !key.as_ref().is_empty() && self.bounds.ends_after(key.as_ref()) {
            self.bounds.end = key.as_ref().to_vec();
        }
        self
    }

    /// Reads at most this number of keys, from 1. A change beyond them is no conflict.
    pub fn limit(self, limit: usize) -> KeyRange {
        KeyRange { limit: Some(limit), ..self }
    }

    /// Begins with the highest key.
    pub fn descending(self) -> KeyRange {
        KeyRange { is_descending: true, ..self }
    }
}

/// The keys from `start` up to `end`. An empty `end` is no limit.
#[derive(Clone, Debug, Default)]
pub(super) struct Bounds {
    pub start: Vec<u8>,
    pub end: Vec<u8>,
}

impl Bounds {
    pub fn is_empty(&self) -> bool {
        !self.ends_after(&self.start)
    }

    pub fn contains(&self, key: &[u8]) -> bool {
        self.start.as_slice() <= key && self.ends_after(key)
    }

    pub fn covers(&self, other: &Bounds) -> bool {
        self.start <= other.start && (self.end.is_empty() || !other.ends_after(&self.end))
    }

    fn ends_after(&self, key: &[u8]) -> bool {
        self.end.is_empty() || key < self.end.as_slice()
    }
}

/// The lowest key above this key.
pub(super) fn successor(key: &[u8]) -> Vec<u8> {
    [key, &[0]].concat()
}
