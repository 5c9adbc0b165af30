//! Direct reads of a replica's rows, bypassing the replica. Backups and the search for large keys use them.

use types::{clock::VersionVector, rows::LeaderlessRow};
use values::codec::{CodecError, Reader, decode_value, encode_value};

use crate::{
    parts::{Head, is_head, read_value},
    record::read_vector,
    rows::{ReplicaFailure, Rows, key_of_row, value_row, values_end, values_prefix},
    state::corrupt,
    superseded::{self, SupersededRecord},
};

/// Changes on which values may depend although the replica has not seen them: none, unless it was taking values from
/// another replica.
///
/// # Errors
/// When rows cannot be read or understood.
pub fn missing<R: Rows>(rows: &R) -> Result<VersionVector, ReplicaFailure<R::Error>> {
    let after = |own: &[u8]| -> Result<VersionVector, CodecError> {
        let mut from = Reader(own);
        from.option(Reader::number)?;
        from.fixed()?;
        read_vector(&mut from)?;
        read_vector(&mut from)
    };
    let own = rows.get(&[LeaderlessRow::Own as u8]).map_err(ReplicaFailure::Rows)?;
    own.map_or(Ok(VersionVector::default()), |own| after(&own).map_err(corrupt("the replica's own row")))
}

/// The list of superseded writes, the earliest first.
///
/// # Errors
/// When rows cannot be read or understood.
pub fn superseded<R: Rows>(rows: &R) -> Result<Vec<SupersededRecord>, ReplicaFailure<R::Error>> {
    let mut writes = Vec::new();
    superseded::visit(rows, &mut |_, _, write| {
        writes.push(write);
        true
    })?;
    Ok(writes)
}

/// Visits the existing keys with their whole encoded values in row order, starting at `from` (`None`: the first row),
/// until `visit` returns false. Returns the position to continue at, or `None` after the last row.
///
/// # Errors
/// When rows cannot be read or understood.
pub fn values<R: Rows>(
    rows: &R,
    from: Option<&[u8]>,
    visit: &mut dyn FnMut(&[u8], &[u8]) -> bool,
) -> Result<Option<Vec<u8>>, ReplicaFailure<R::Error>> {
    let (first, mut next) = (values_prefix(None), Ok(None));
    rows.range(from.unwrap_or(&first), Some(&values_end()), &mut |row_key, row| {
        let key = key_of_row(row_key);
        next = read_value(rows, key, row, None).map(|(value, _)| {
            let continues = value.is_empty() || visit(key, &encode_value(&value));
            (!continues).then(|| [row_key, &[0]].concat())
        });
        matches!(next, Ok(None))
    })
    .map_err(ReplicaFailure::Rows)?;
    next
}

/// Like [`values()`], for all keys or only one, and without reading the members of large values. `visit` gets the key,
/// the size of its value unless that is empty, and the number of bytes that were read.
///
/// # Errors
/// When rows cannot be read or understood.
pub fn sizes<R: Rows>(
    rows: &R,
    from: Option<Vec<u8>>,
    only_key: Option<&[u8]>,
    visit: &mut impl FnMut(&[u8], Option<u64>, u64) -> bool,
) -> Result<Option<Vec<u8>>, ReplicaFailure<R::Error>> {
    let after = |row_key: &[u8]| [row_key, &[0]].concat();
    let (only, mut next) = (only_key.map(value_row), Ok(None));
    let end = only.as_deref().map_or_else(values_end, after);
    rows.range(&from.or(only).unwrap_or_else(|| values_prefix(None)), Some(&end), &mut |row_key, row| {
        let row_bytes = row.len() as u64;
        let size = match is_head(row) {
            true => Head::decode(row).map(|head| head.has_content().then_some(head.bytes)),
            false => decode_value(row).map(|value| (!value.is_empty()).then_some(row_bytes)),
        };
        next = size.map(|size| (!visit(key_of_row(row_key), size, row_bytes)).then(|| after(row_key)));
        matches!(next, Ok(None))
    })
    .map_err(ReplicaFailure::Rows)?;
    next.map_err(corrupt("a value's row"))
}
