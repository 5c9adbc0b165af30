//! Decoding of the packed history and of the levels. Both are runs of blocks, and a block has consecutive rows, each
//! relative to the row before it. Malformed bytes are errors.

use bytes::Bytes;
use types::GroupId;
use xxhash_rust::xxh3::xxh3_64;

use super::{
    rows::with_prefix,
    source::{ByteTable, Layer, LayerRow},
};
use crate::{
    RowMeta, StoreError,
    rows::lease_of_number,
    store::{
        engine::{corrupt, engine_error},
        format::{Place, checksum},
        memtable::{StoredRow, Value},
        varint::{length, number},
    },
};

/// The start of the keys of a run's blocks. The last key of the block follows.
type RunId = [u8; 16];

/// The runs of a group's history, of which no two have the same key.
pub(super) fn history(table: &ByteTable, group: GroupId) -> Result<Vec<Layer>, StoreError> {
    let first = u128::from(group.0) << u64::BITS;
    runs(table, first, first | u128::from(u64::MAX))?.into_iter().map(|run| layer(table, run, &[])).collect()
}

/// A group's part of each level, the newest level first.
pub(super) fn levels(table: &ByteTable, group: GroupId) -> Result<Vec<Layer>, StoreError> {
    runs(table, 0, u8::MAX.into())?
        .into_iter()
        .rev()
        .map(|run| layer(table, run, &group.0.to_be_bytes()))
        .collect()
}

/// The runs with numbers from `first` to `last` that have blocks.
fn runs(table: &ByteTable, mut first: u128, last: u128) -> Result<Vec<RunId>, StoreError> {
    let mut found = Vec::new();
    loop {
        let start = first.to_be_bytes();
        let next = table.range_owned(start.as_slice()..).map_err(engine_error)?.next();
        let next = next.transpose().map_err(engine_error)?;
        let run: Option<RunId> = next.and_then(|(key, _)| key.value().first_chunk().copied());
        let Some(run) = run.filter(|run| (first..=last).contains(&u128::from_be_bytes(*run))) else {
            return Ok(found);
        };
        found.push(run);
        let Some(after) = u128::from_be_bytes(run).checked_add(1) else { return Ok(found) };
        first = after;
    }
}

/// The rows of a run whose keys begin with a prefix, without that prefix. No block has keys of two prefixes.
fn layer(table: &ByteTable, run: RunId, prefix: &[u8]) -> Result<Layer, StoreError> {
    let (blocks, prefix_bytes) = (with_prefix(table, [&run[..], prefix].concat())?, prefix.len());
    Ok(Box::new(blocks.flat_map(move |block| {
        let rows = block.and_then(|(key, bytes)| {
            decode(&key, &bytes, prefix_bytes).ok_or_else(|| {
                corrupt(format!("the block at {} is damaged", key[..key.len().min(64)].escape_ascii()))
            })
        });
        match rows {
            Ok(rows) => Vec::from_iter(rows.into_iter().map(Ok)),
            Err(error) => vec![Err(error)],
        }
    })))
}

/// The checksum also covers the block's key in its table. The first row's key is relative to the last key.
fn decode(block_key: &[u8], block: &[u8], prefix_bytes: usize) -> Option<Vec<LayerRow>> {
    let (mut bytes, sum) = block.split_last_chunk::<4>()?;
    if checksum(block_key, bytes).to_le_bytes() != *sum {
        return None;
    }
    let (rest, mut key) = (&mut bytes, block_key.get(size_of::<RunId>()..)?.to_vec());
    let (mut rows, mut mod_revision) = (Vec::new(), 0);
    while !rest.is_empty() {
        let (shared, own) = (length(rest)?, length(rest)?);
        key = [key.get(..shared)?, rest.split_off(..own)?].concat();
        mod_revision = add_difference(mod_revision, number(rest)?);
        let (create_revision, version, lease) =
            (number(rest)?, number(rest)?, lease_of_number(number(rest)?));
        let form = length(rest)?;
        let (value, value_hash) = if form & 1 == 0 {
            let inline = rest.split_off(..form >> 1)?;
            (Value::Held(Bytes::copy_from_slice(inline)), xxh3_64(inline))
        } else {
            let place =
                Place { revision: add_difference(mod_revision, number(rest)?), number: number(rest)? };
            (Value::Placed(place), u64::from_le_bytes(rest.split_off(..8)?.try_into().ok()?))
        };
        let meta = RowMeta {
            create_revision,
            mod_revision,
            version,
            lease,
            value_bytes: form as u64 >> 1,
            value_hash,
        };
        // Only a deletion has a place for an empty value.
        rows.push((key.get(prefix_bytes..)?.to_vec(), (form != 1).then_some(StoredRow { meta, value })));
    }
    Some(rows)
}

/// Adds a signed difference in zigzag encoding.
fn add_difference(from: u64, difference: u64) -> u64 {
    from.wrapping_add((difference >> 1) ^ (difference & 1).wrapping_neg())
}

#[cfg(test)]
mod tests {
    use proptest::{collection::vec, prelude::*};

    use super::*;

    const KEY: &[u8] = b"\0\0\0\0\0\0\0\x07\0\0\0\0\0\0\0\x09ac";

    fn sealed(rows: &[u8]) -> Vec<u8> {
        [rows, &checksum(KEY, rows).to_le_bytes()].concat()
    }

    #[test]
    fn a_block_of_format_2_is_read_unless_a_bit_is_flipped() {
        let block = sealed(
            b"\x01\x01b\xd8\x04\x02\x03\0\x02x\x01\x01c\x01\x02\x03\0\x83\x01\x03\x05\x01\0\0\0\0\0\0\0",
        );
        let rows = decode(KEY, &block, 0).unwrap();
        let [(first_key, Some(first)), (last_key, Some(last))] = &rows[..] else { panic!("{rows:?}") };
        assert_eq!(
            (&first_key[..], first.meta.mod_revision, first.value.held()),
            (&b"ab"[..], 300, &b"x"[..])
        );
        assert_eq!((&last_key[..], last.meta.mod_revision, last.meta.value_bytes), (&b"ac"[..], 299, 65));
        assert_eq!(last.value.place(), Some(Place { revision: 297, number: 5 }));
        for bit in 0..8 * block.len() {
            let mut damaged = block.clone();
            damaged[bit / 8] ^= 1 << (bit % 8);
            assert!(decode(KEY, &damaged, 0).is_none());
        }
    }

    proptest! {
        #[test]
        fn any_bytes_with_a_valid_checksum_are_rows_or_refused(
            bytes in vec(prop_oneof![3 => 0..4_u8, 1 => any::<u8>()], 0..80),
        ) {
            let rows = decode(KEY, &sealed(&bytes), 0).unwrap_or_default();
            prop_assert!(rows.len() * 7 <= bytes.len(), "a row has at least 7 bytes");
        }
    }
}
