//! Encoding of rows and group states in the state store. See `docs/internals/state-format.md`.
//!
//! All data is verified when it is read: a row's header by its crc32, which also covers group and key, and the
//! value by the length and hash in the header. Malformed bytes are errors.

use types::{
    GroupId,
    limits::{is_commit_key, is_journal_key, is_page_key},
};

use crate::{
    GroupState, RowMeta, StoreError,
    rows::{RECORD_BYTES_MAX, lease_number, lease_of_number},
    segments::is_stream_key,
    store::{engine::corrupt, history::is_event_key},
};

/// Version of the state file's layout.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Format {
    /// The layout of commit b7708da. A new file has it.
    First = 1,
    /// Adds the packed history. Rows that format 1 wrote stay where they are.
    PackedHistory = 2,
    /// Adds the levels of scattered changes, and the usage of each group. No row moves.
    Levels = 3,
}

impl Format {
    /// All formats that this build reads, the newest last.
    pub(super) const ALL: [Format; 3] = [Format::First, Format::PackedHistory, Format::Levels];
}

/// Longest value that is stored in the row itself.
pub(super) const INLINE_BYTES_MAX: u64 = RECORD_BYTES_MAX as u64;
/// Bytes of a row before an inline value.
pub(super) const HEAD_BYTES: usize = 64;
/// Bytes of an encoded [`GroupState`], without checksum.
pub(crate) const STATE_BYTES: usize = 56;

/// Key in the `values` table: group, revision, number, all big-endian.
pub(super) type ValueKey = [u8; 24];

/// Place of a value that is not inline. Places of new values only grow, so that they are inserted at the end of
/// their group.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Place {
    /// Revision that wrote the value, or that of the snapshot that contained it.
    pub revision: u64,
    /// Distinguishes values of the same revision.
    pub number: u64,
}

impl Place {
    pub(super) fn key(self, group: GroupId) -> ValueKey {
        let mut key = [0; 24];
        key[..8].copy_from_slice(&group.0.to_be_bytes());
        key[8..16].copy_from_slice(&self.revision.to_be_bytes());
        key[16..].copy_from_slice(&self.number.to_be_bytes());
        key
    }
}

/// A row without its value.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Head {
    pub meta: RowMeta,
    /// `None` when the value is inline.
    pub place: Option<Place>,
}

/// Whether a value of this length is stored in its row.
pub(super) fn is_inline(row_key: &[u8], value_bytes: u64) -> bool {
    value_bytes <= INLINE_BYTES_MAX
        || row_key.get(8..).is_some_and(|key| {
            is_stream_key(key) || is_page_key(key) || is_journal_key(key) || is_commit_key(key)
        })
}

/// Whether a value of this length is stored in its block of the packed history.
pub(super) fn is_inline_in_block(key: &[u8], value_bytes: u64) -> bool {
    value_bytes <= INLINE_BYTES_MAX || is_event_key(key)
}

/// Key in the `rows` table: the group big-endian, then the key.
pub(super) fn row_key(group: GroupId, key: &[u8]) -> Vec<u8> {
    let mut bytes = Vec::with_capacity(8 + key.len());
    bytes.extend_from_slice(&group.0.to_be_bytes());
    bytes.extend_from_slice(key);
    bytes
}

/// Encodes a row; `value` is stored only if it is inline.
pub(super) fn encode_row(row_key: &[u8], head: &Head, value: &[u8]) -> Vec<u8> {
    let inline = is_inline(row_key, head.meta.value_bytes);
    assert_eq!(inline, head.place.is_none(), "a value is either inline or has a place");
    let place = head.place.unwrap_or(Place { revision: 0, number: 0 });
    let value_bytes = u32::try_from(head.meta.value_bytes).expect("values are shorter than 4 GiB");
    let mut bytes = Vec::with_capacity(HEAD_BYTES + if inline { value.len() } else { 0 });
    bytes.extend_from_slice(&head.meta.create_revision.to_le_bytes());
    bytes.extend_from_slice(&head.meta.mod_revision.to_le_bytes());
    bytes.extend_from_slice(&head.meta.version.to_le_bytes());
    bytes.extend_from_slice(&value_bytes.to_le_bytes());
    bytes.extend_from_slice(&head.meta.value_hash.to_le_bytes());
    bytes.extend_from_slice(&place.revision.to_le_bytes());
    bytes.extend_from_slice(&place.number.to_le_bytes());
    bytes.extend_from_slice(&lease_number(head.meta.lease).to_le_bytes());
    bytes.extend_from_slice(&checksum(row_key, &bytes).to_le_bytes());
    if inline {
        bytes.extend_from_slice(value);
    }
    bytes
}

/// Decodes a row and its inline value, which is empty if the value is stored elsewhere. It does not verify the
/// value.
pub(super) fn decode_row<'a>(row_key: &[u8], bytes: &'a [u8]) -> Result<(Head, &'a [u8]), StoreError> {
    let Some((head, value)) = bytes.split_at_checked(HEAD_BYTES) else {
        return Err(corrupt_row(row_key, "it is too short"));
    };
    let (fields, stored) = head.split_at(HEAD_BYTES - 4);
    if checksum(row_key, fields).to_le_bytes() != stored {
        return Err(corrupt_row(row_key, "its checksum does not match"));
    }
    let value_bytes = u64::from(u32::from_le_bytes(array(fields, 24)));
    let inline = is_inline(row_key, value_bytes);
    if value.len() as u64 != if inline { value_bytes } else { 0 } {
        return Err(corrupt_row(row_key, "its length does not match"));
    }
    let meta = RowMeta {
        create_revision: u64_at(fields, 0),
        mod_revision: u64_at(fields, 8),
        version: u64_at(fields, 16),
        lease: lease_of_number(u64_at(fields, 52)),
        value_bytes,
        value_hash: u64_at(fields, 28),
    };
    let place = Place { revision: u64_at(fields, 36), number: u64_at(fields, 44) };
    Ok((Head { meta, place: (!inline).then_some(place) }, value))
}

/// The error for a damaged row.
pub(super) fn corrupt_row(row_key: &[u8], reason: &str) -> StoreError {
    let (group, key) = row_key.split_at_checked(8).unwrap_or((&[], row_key));
    let shown = &key[..key.len().min(64)];
    corrupt(format!("row {} of group {}: {reason}", shown.escape_ascii(), group_text(group)))
}

fn group_text(bytes: &[u8]) -> String {
    match bytes.try_into() {
        Ok(bytes) => u64::from_be_bytes(bytes).to_string(),
        Err(_) => "unknown".to_owned(),
    }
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

/// Encodes a group state for the `groups` table: followed by a crc32 over the group and the state.
pub(super) fn encode_stored_state(group: GroupId, state: &GroupState) -> [u8; STATE_BYTES + 4] {
    let mut bytes = [0; STATE_BYTES + 4];
    let encoded = encode_state(state);
    bytes[..STATE_BYTES].copy_from_slice(&encoded);
    bytes[STATE_BYTES..].copy_from_slice(&checksum(&group.0.to_be_bytes(), &encoded).to_le_bytes());
    bytes
}

/// The reverse of [`encode_stored_state`].
pub(super) fn decode_stored_state(group: GroupId, bytes: &[u8]) -> Result<GroupState, StoreError> {
    let Some((fields, stored)) = bytes.split_first_chunk::<STATE_BYTES>() else {
        return Err(corrupt(format!("state of group {group}: it is too short")));
    };
    if checksum(&group.0.to_be_bytes(), fields).to_le_bytes() != stored {
        return Err(corrupt(format!("state of group {group}: its checksum does not match")));
    }
    Ok(decode_state(fields))
}

/// The little-endian number at `offset`.
///
/// # Panics
/// If `bytes` is shorter: callers have checked the length.
pub(crate) fn u64_at(bytes: &[u8], offset: usize) -> u64 {
    u64::from_le_bytes(array(bytes, offset))
}

/// The `N` bytes at `offset`.
///
/// # Panics
/// If `bytes` is shorter: callers have checked the length.
pub(crate) fn array<const N: usize>(bytes: &[u8], offset: usize) -> [u8; N] {
    bytes[offset..offset + N].try_into().expect("a slice of N bytes is an array of N bytes")
}
