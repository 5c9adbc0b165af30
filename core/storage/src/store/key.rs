//! A key in memory. Short keys are stored in place, which saves an allocation and a cache miss for each access.

use std::{
    borrow::Borrow,
    cmp::Ordering,
    ops::{Deref, Range},
    sync::Arc,
};

use types::{limits::RESERVED_KEY_PREFIX, rows::RaftRow};

/// Longest key that is stored in place, in bytes. The type then has 48 bytes.
const SHORT_BYTES_MAX: usize = 46;

/// Bytes that compare like a slice. Clones of a long key share its bytes.
#[derive(Clone, Debug)]
pub(super) enum Key {
    Short { len: u8, bytes: [u8; SHORT_BYTES_MAX] },
    Long(Arc<[u8]>),
}

/// Length of the prefix that two keys share.
#[inline]
pub(super) fn shared_bytes(one: &[u8], other: &[u8]) -> usize {
    let words = one.as_chunks::<8>().0.iter().zip(other.as_chunks::<8>().0);
    let whole = 8 * words.take_while(|(one, other)| one == other).count();
    whole + one[whole..].iter().zip(&other[whole..]).take_while(|(one, other)| one == other).count()
}

/// The part of the key order that a key is in: clients' keys, or one kind of reserved key.
#[inline]
pub(super) fn section(key: &[u8]) -> u16 {
    key.strip_prefix(&RESERVED_KEY_PREFIX).and_then(<[u8]>::first).map_or(0, |kind| 1 + u16::from(*kind))
}

/// Positions of the records of one kind among changes in key order.
pub(super) fn records_of<T>(kind: RaftRow, sorted: &[(&[u8], T)]) -> Range<usize> {
    let prefix = kind.key(&[]);
    let start = sorted.partition_point(|(key, _)| *key < &prefix[..]);
    start..start + sorted[start..].partition_point(|(key, _)| key.starts_with(&prefix))
}

impl Key {
    /// The lowest key above `key`.
    pub fn after(key: &[u8]) -> Key {
        [key, &[0]].concat()[..].into()
    }
}

impl From<&[u8]> for Key {
    #[inline]
    fn from(key: &[u8]) -> Key {
        let mut bytes = [0; SHORT_BYTES_MAX];
        let Some(own) = bytes.get_mut(..key.len()) else { return Key::Long(key.into()) };
        own.copy_from_slice(key);
        Key::Short { len: key.len() as u8, bytes }
    }
}

impl Deref for Key {
    type Target = [u8];

    #[inline]
    fn deref(&self) -> &[u8] {
        match self {
            Key::Short { len, bytes } => &bytes[..usize::from(*len)],
            Key::Long(bytes) => bytes,
        }
    }
}

impl Borrow<[u8]> for Key {
    fn borrow(&self) -> &[u8] {
        self
    }
}

impl Ord for Key {
    fn cmp(&self, other: &Key) -> Ordering {
        (**self).cmp(other)
    }
}

impl PartialOrd for Key {
    fn partial_cmp(&self, other: &Key) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

impl PartialEq for Key {
    fn eq(&self, other: &Key) -> bool {
        **self == **other
    }
}

impl Eq for Key {}
