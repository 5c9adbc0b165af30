//! Direct reads of a replica's rows, bypassing the replica. Backups of leaderless keyspaces use them.

use types::clock::VersionVector;
use values::codec::{CodecError, Reader};

use crate::{
    record::read_vector,
    rows::{Failed, OWN, Rows, key_of_row, values_end, values_prefix},
    state::corrupt,
};

/// Changes on which values may depend although the replica has not seen them: none, unless it was taking values from
/// another replica.
///
/// # Errors
/// When rows cannot be read or understood.
pub fn missing<R: Rows>(rows: &R) -> Result<VersionVector, Failed<R::Error>> {
    let after = |own: &[u8]| -> Result<VersionVector, CodecError> {
        let mut from = Reader(own);
        from.option(Reader::number)?;
        from.fixed()?;
        read_vector(&mut from)?;
        read_vector(&mut from)
    };
    let own = rows.get(OWN).map_err(Failed::Rows)?;
    own.map_or(Ok(VersionVector::default()), |own| after(&own).map_err(corrupt("the replica's own row")))
}

/// Visits keys with their encoded values in row order, starting at `from` (`None`: the first row), until `visit`
/// returns false. Returns the position to continue at, or `None` after the last row. A value may belong to a key that
/// no longer exists.
///
/// # Errors
/// When rows cannot be read.
pub fn values<R: Rows>(
    rows: &R,
    from: Option<&[u8]>,
    visit: &mut dyn FnMut(&[u8], &[u8]) -> bool,
) -> Result<Option<Vec<u8>>, Failed<R::Error>> {
    let (first, mut next) = (values_prefix(None), None);
    rows.range(from.unwrap_or(&first), Some(&values_end()), &mut |row, value| {
        let goes_on = visit(key_of_row(row), value);
        next = (!goes_on).then(|| [row, &[0]].concat());
        goes_on
    })
    .map_err(Failed::Rows)?;
    Ok(next)
}
