//! Rows of a replica: one for each key that has a value, and a few for metadata. The keys of one leaf of the digest
//! tree have adjacent rows, which begin with the leaf's number.

use types::rows::LeaderlessRow;
use xxhash_rust::xxh3::xxh3_64;

/// Ordered rows of one replica. A change is visible to later reads immediately, and becomes durable with the log record
/// that caused it.
pub trait Rows {
    /// Why reading may fail.
    type Error;

    /// A row.
    ///
    /// # Errors
    /// When it cannot be read.
    fn get(&self, key: &[u8]) -> Result<Option<Vec<u8>>, Self::Error>;

    /// Visits the rows with `start <= key`, and `key < end` when there is an end, in key order, until `visit` returns
    /// false.
    ///
    /// # Errors
    /// When they cannot be read.
    fn range(
        &self,
        start: &[u8],
        end: Option<&[u8]>,
        visit: &mut dyn FnMut(&[u8], &[u8]) -> bool,
    ) -> Result<(), Self::Error>;

    /// Visits the keys with `start <= key < end` from the highest down, until `visit` returns false. The default reads
    /// the whole range first.
    ///
    /// # Errors
    /// When they cannot be read.
    fn keys_back(
        &self,
        start: &[u8],
        end: &[u8],
        visit: &mut dyn FnMut(&[u8]) -> bool,
    ) -> Result<(), Self::Error> {
        let mut keys = Vec::new();
        self.range(start, Some(end), &mut |key, _| {
            keys.push(key.to_vec());
            true
        })?;
        while keys.pop().is_some_and(|key| visit(&key)) {}
        Ok(())
    }

    /// Visits the rows whose keys begin with `prefix`, in key order, until `visit` returns false.
    ///
    /// # Errors
    /// When they cannot be read.
    fn scan(&self, prefix: &[u8], visit: &mut dyn FnMut(&[u8], &[u8]) -> bool) -> Result<(), Self::Error> {
        self.range(prefix, None, &mut |key, row| key.starts_with(prefix) && visit(key, row))
    }

    /// Sets a row.
    fn put(&mut self, key: &[u8], row: Vec<u8>);

    /// Removes a row, if it is there.
    fn delete(&mut self, key: &[u8]);
}

/// Why a replica cannot continue. Stop it. Its rows and log are unchanged.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ReplicaFailure<E> {
    /// A row could not be read.
    #[error("{0}")]
    Rows(E),
    /// A row or a log record cannot be decoded: it is damaged, or of a newer version.
    #[error("{what} cannot be decoded: {reason}")]
    Corrupt {
        /// The damaged part.
        what: &'static str,
        /// The reason.
        reason: String,
    },
}

/// Key of the empty row of a replica that joined the group later, and has copied its data.
pub(crate) const FILLED: &[u8] = &[LeaderlessRow::Own as u8, b'f'];

/// The leaf of the digest tree that a key belongs to.
pub(crate) fn leaf_of(key: &[u8]) -> u16 {
    (xxh3_64(key) >> 48) as u16
}

/// First bytes of the keys of rows with values, of one leaf or of all.
pub(crate) fn values_prefix(leaf: Option<u16>) -> Vec<u8> {
    let mut prefix = vec![LeaderlessRow::Value as u8];
    prefix.extend(leaf.into_iter().flat_map(u16::to_be_bytes));
    prefix
}

/// Exclusive end of the rows of all values.
pub(crate) fn values_end() -> Vec<u8> {
    vec![LeaderlessRow::Value as u8 + 1]
}

pub(crate) fn value_row(key: &[u8]) -> Vec<u8> {
    [&values_prefix(Some(leaf_of(key))), key].concat()
}

/// The key of a value's row.
pub(crate) fn key_of_row(row: &[u8]) -> &[u8] {
    &row[3..]
}

/// Key of the empty row by which a key is listed in key order.
pub(crate) fn key_row(key: &[u8]) -> Vec<u8> {
    [&[LeaderlessRow::Key as u8], key].concat()
}

/// Exclusive end of the rows that order the keys.
pub(crate) fn keys_end() -> Vec<u8> {
    vec![LeaderlessRow::Key as u8 + 1]
}
