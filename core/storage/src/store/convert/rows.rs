//! Decoding of the tables `rows` and `groups`. Malformed bytes are errors.

use std::collections::BTreeMap;

use bytes::Bytes;
use redb::{ReadTransaction, ReadableTable, TableDefinition};
use types::{
    GroupId,
    limits::{is_commit_key, is_journal_key, is_page_key},
};
use xxhash_rust::xxh3::xxh3_64;

use super::source::{ByteTable, Layer};
use crate::{
    GroupState, RowMeta, StoreError,
    rows::lease_of_number,
    segments::is_stream_key,
    store::{
        engine::{corrupt, engine_error},
        format::{Place, STATE_BYTES, array, checksum, corrupt_row, decode_state, u64_at},
        memtable::{StoredRow, Value},
    },
};

/// Table from a group to its state.
const GROUPS: TableDefinition<'_, u64, &[u8]> = TableDefinition::new("groups");
/// Longest value of any key that is stored in the row itself.
const INLINE_BYTES_MAX: u64 = 64;
/// Bytes of a row's fields, which its checksum and an inline value follow.
const FIELDS_BYTES: usize = 60;

/// A key in a table, and its bytes.
type TableEntry = (Vec<u8>, Vec<u8>);

pub(super) fn read_states(read: &ReadTransaction) -> Result<BTreeMap<GroupId, GroupState>, StoreError> {
    let mut states = BTreeMap::new();
    for entry in read.open_table(GROUPS).map_err(engine_error)?.iter().map_err(engine_error)? {
        let (group, stored) = entry.map_err(engine_error)?;
        let group = GroupId(group.value());
        let (fields, _) = stored
            .value()
            .split_first_chunk::<STATE_BYTES>()
            .filter(|(fields, sum)| {
                checksum(&group.0.to_be_bytes(), &fields[..]).to_le_bytes()[..] == sum[..]
            })
            .ok_or_else(|| corrupt(format!("state of group {group}: its checksum does not match")))?;
        states.insert(group, decode_state(fields));
    }
    Ok(states)
}

/// The entries of a table whose keys begin with a prefix.
pub(super) fn with_prefix(
    table: &ByteTable,
    prefix: Vec<u8>,
) -> Result<impl Iterator<Item = Result<TableEntry, StoreError>> + use<>, StoreError> {
    let entries = table.range_owned(prefix.as_slice()..).map_err(engine_error)?;
    let copies = entries.map(|entry| {
        entry.map(|(key, value)| (key.value().to_vec(), value.value().to_vec())).map_err(engine_error)
    });
    Ok(copies.take_while(move |entry| entry.as_ref().ok().is_none_or(|(key, _)| key.starts_with(&prefix))))
}

/// A group's rows in the table `rows`.
pub(super) fn layer(table: &ByteTable, group: GroupId) -> Result<Layer, StoreError> {
    let entries = with_prefix(table, group.0.to_be_bytes().to_vec())?;
    Ok(Box::new(entries.map(move |entry| {
        let (row_key, bytes) = entry?;
        let key = row_key[size_of::<GroupId>()..].to_vec();
        match decode(&row_key, &key, &bytes) {
            Some(row) => Ok((key, Some(row))),
            None => Err(corrupt_row(group, &key, "it does not match its checksums")),
        }
    })))
}

/// The checksum covers the group, the key and the fields, and these have the length and the hash of the value.
fn decode(row_key: &[u8], key: &[u8], bytes: &[u8]) -> Option<StoredRow> {
    let (fields, rest) = bytes.split_at_checked(FIELDS_BYTES)?;
    let inline = rest.strip_prefix(&checksum(row_key, fields).to_le_bytes())?;
    let meta = RowMeta {
        create_revision: u64_at(fields, 0),
        mod_revision: u64_at(fields, 8),
        version: u64_at(fields, 16),
        value_bytes: u32::from_le_bytes(array(fields, 24)).into(),
        value_hash: u64_at(fields, 28),
        lease: lease_of_number(u64_at(fields, 52)),
    };
    let is_inline = meta.value_bytes <= INLINE_BYTES_MAX
        || is_stream_key(key)
        || is_page_key(key)
        || is_journal_key(key)
        || is_commit_key(key);
    if !is_inline {
        let place = Place { revision: u64_at(fields, 36), number: u64_at(fields, 44) };
        return Some(StoredRow { meta, value: Value::Placed(place) });
    }
    (inline.len() as u64 == meta.value_bytes && xxh3_64(inline) == meta.value_hash)
        .then(|| StoredRow { meta, value: Value::Held(Bytes::copy_from_slice(inline)) })
}
