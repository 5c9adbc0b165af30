//! Direct reads of a replica's rows, bypassing the replica. Backups of leaderless keyspaces use them.

use types::{clock::VersionVector, rows::LeaderlessRow};
use values::codec::{CodecError, Reader, encode_value};

use crate::{
    parts::read_value,
    record::read_vector,
    rows::{ReplicaFailure, Rows, key_of_row, values_end, values_prefix},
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
