//! Translation of etcd's keys and range ends.

use keyspace::{KeyRange, Keys};

/// End of a range that extends to the last key.
pub(crate) const TO_THE_LAST: &[u8] = &[0];

/// The keys that `key` and `range_end` select together. Without an end it is one key. If the end is one zero byte,
/// it is all keys from `key` on. Otherwise it is the keys before the end, which are none if the end is not after
/// `key`.
pub fn keys(key: &[u8], range_end: &[u8]) -> Keys {
    match range_end {
        [] => Keys::One(key.to_vec()),
        end => Keys::Range(range(key, end)),
    }
}

/// Like [`keys`], but always as a range.
pub fn range(key: &[u8], range_end: &[u8]) -> KeyRange {
    let start = key.to_vec();
    let end = match range_end {
        [] => Some([key, &[0]].concat()),
        TO_THE_LAST => None,
        // An end that is not after the start selects no key. The keyspace's ranges must not be reversed.
        end => Some(end.max(key).to_vec()),
    };
    KeyRange { start, end }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ends() {
        assert_eq!(keys(b"a", b""), Keys::One(b"a".to_vec()));
        assert_eq!(range(b"a", b"\0"), KeyRange { start: b"a".to_vec(), end: None });
        assert_eq!(range(b"a", b"b").end, Some(b"b".to_vec()));
        assert_eq!(range(b"b", b"a").end, Some(b"b".to_vec()));
        assert_eq!(range(b"a", b"").end, Some(b"a\0".to_vec()));
    }
}
