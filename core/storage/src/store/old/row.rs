//! Encoding of the tables `rows` and `groups`.
//!
//! A row's head is verified by its crc32, which also covers group and key, and the value by the length and hash in the
//! head. Malformed bytes are errors.

use types::{
    GroupId,
    limits::{is_commit_key, is_journal_key, is_page_key},
};
use xxhash_rust::xxh3::xxh3_64;

use super::history::is_event_key;
use crate::{
    GroupState, RowMeta, StoreError,
    rows::{RECORD_BYTES_MAX, lease_number, lease_of_number},
    segments::is_stream_key,
    store::{
        engine::corrupt,
        format::{
            Head, Place, STATE_BYTES, array, checksum, corrupt_row, decode_state, encode_state, u64_at,
        },
        memtable::{StoredRow, Value},
    },
};

/// Longest value that is stored in the row itself.
const INLINE_BYTES_MAX: u64 = RECORD_BYTES_MAX as u64;
/// Bytes of a row before an inline value.
const HEAD_BYTES: usize = 64;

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

/// Like [`decode_row`], and verifies an inline value.
pub(super) fn verify_row(row_key: &[u8], bytes: &[u8]) -> Result<StoredRow, StoreError> {
    let (head, inline) = decode_row(row_key, bytes)?;
    if head.place.is_none() && xxh3_64(inline) != head.meta.value_hash {
        return Err(corrupt_row(row_key, "its value does not match its hash"));
    }
    Ok(stored_row((head, inline.to_vec())))
}

pub(super) fn stored_row((Head { meta, place }, inline): (Head, Vec<u8>)) -> StoredRow {
    StoredRow { meta, value: place.map_or_else(|| Value::Held(inline.into()), Value::Placed) }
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
