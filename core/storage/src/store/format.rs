//! The encodings that the parts of the state store share. See `core/storage/STORE.md`.

use types::GroupId;

use crate::{GroupState, RowMeta, StoreError, store::engine::corrupt};

/// Bytes of an encoded [`GroupState`], without checksum.
pub(crate) const STATE_BYTES: usize = 56;

/// A key in redb's tables: a group and two numbers, all big-endian.
pub(super) type TableKey = [u8; 24];

/// The name of a value that is not inline. New places ascend, and a value keeps its place when it is moved.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Place {
    /// The highest number, or a revision if release 0.7.0 has migrated the value from an earlier format.
    pub revision: u64,
    /// Distinguishes values of the same revision.
    pub number: u64,
}

impl Place {
    /// The lowest place that this release assigns. It is above all migrated places.
    pub const FIRST_NEW: Place = Place { revision: u64::MAX, number: 0 };

    /// An encoding that sorts like the places.
    pub fn encode(self) -> [u8; 16] {
        (u128::from(self.revision) << u64::BITS | u128::from(self.number)).to_be_bytes()
    }

    pub fn decode(bytes: &[u8]) -> Option<Place> {
        let both = u128::from_be_bytes(bytes.try_into().ok()?);
        Some(Place { revision: (both >> u64::BITS) as u64, number: both as u64 })
    }

    pub fn key(self, group: GroupId) -> TableKey {
        let mut key = [0; 24];
        key[..8].copy_from_slice(&group.0.to_be_bytes());
        key[8..].copy_from_slice(&self.encode());
        key
    }
}

/// The first and the last possible key of a group.
pub(super) fn keys_of(group: GroupId) -> [TableKey; 2] {
    [0, u64::MAX].map(|both| Place { revision: both, number: both }.key(group))
}

/// A row without its value.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Head {
    pub meta: RowMeta,
    /// `None` when the value is inline.
    pub place: Option<Place>,
}

impl Head {
    /// A checkpoint may yet give a place to a value above `inline_bytes_max`.
    pub fn may_have_place(self, inline_bytes_max: u64) -> bool {
        self.place.is_some() || self.meta.value_bytes > inline_bytes_max
    }
}

/// The error for a damaged row.
pub(super) fn corrupt_row(group: GroupId, key: &[u8], reason: &str) -> StoreError {
    corrupt(format!("row {} of group {group}: {reason}", key[..key.len().min(64)].escape_ascii()))
}

pub(super) fn checksum(row_key: &[u8], fields: &[u8]) -> u32 {
    let mut hasher = crc32fast::Hasher::new();
    hasher.update(row_key);
    hasher.update(fields);
    hasher.finalize()
}

/// A group state's fields, little-endian, in order of declaration.
pub(crate) fn encode_state(state: &GroupState) -> [u8; STATE_BYTES] {
    let mut bytes = [0; STATE_BYTES];
    bytes[..8].copy_from_slice(&state.applied_index.to_le_bytes());
    bytes[8..16].copy_from_slice(&state.applied_term.to_le_bytes());
    bytes[16..24].copy_from_slice(&state.revision.to_le_bytes());
    bytes[24..40].copy_from_slice(&state.state_hash.to_le_bytes());
    bytes[40..48].copy_from_slice(&state.keys.to_le_bytes());
    bytes[48..].copy_from_slice(&state.bytes.to_le_bytes());
    bytes
}

/// The reverse of [`encode_state`].
pub(crate) fn decode_state(bytes: &[u8; STATE_BYTES]) -> GroupState {
    GroupState {
        applied_index: u64_at(bytes, 0),
        applied_term: u64_at(bytes, 8),
        revision: u64_at(bytes, 16),
        state_hash: u128::from_le_bytes(array(bytes, 24)),
        keys: u64_at(bytes, 40),
        bytes: u64_at(bytes, 48),
    }
}

/// The little-endian number at `offset`.
///
/// # Panics
/// If `bytes` is shorter: callers have checked the length.
#[inline]
pub(crate) fn u64_at(bytes: &[u8], offset: usize) -> u64 {
    u64::from_le_bytes(array(bytes, offset))
}

/// The `N` bytes at `offset`.
///
/// # Panics
/// If `bytes` is shorter: callers have checked the length.
#[inline]
pub(crate) fn array<const N: usize>(bytes: &[u8], offset: usize) -> [u8; N] {
    bytes[offset..offset + N].try_into().expect("a slice of N bytes is an array of N bytes")
}
