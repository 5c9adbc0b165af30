//! Keys in order, a page at a time.
//!
//! The rows of values are ordered by a hash of the key, so that the keys of one leaf of the digest tree are adjacent.
//! In addition, every key that has a value has an empty row, and these rows are in key order.

use types::limits::RANGE_BYTES_MAX;
use values::{Value, codec::encode_value};

use crate::{
    rows::{ReplicaFailure, Rows, key_row, keys_end},
    state::State,
};

/// Keys at or after `start`, and before `end` if there is one.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Span {
    /// Inclusive start.
    pub start: Vec<u8>,
    /// Exclusive end.
    pub end: Option<Vec<u8>>,
}

impl Span {
    /// Calls `visit` with each key that has a value, in order, until it returns false.
    fn walk<R: Rows>(
        &self,
        rows: &R,
        descending: bool,
        visit: &mut dyn FnMut(&[u8]) -> bool,
    ) -> Result<(), ReplicaFailure<R::Error>> {
        let (start, end) = (key_row(&self.start), self.end.as_deref().map_or_else(keys_end, key_row));
        if start >= end {
            return Ok(());
        }
        if descending {
            return rows.keys_back(&start, &end, &mut |row| visit(&row[1..])).map_err(ReplicaFailure::Rows);
        }
        rows.range(&start, Some(&end), &mut |row, _| visit(&row[1..])).map_err(ReplicaFailure::Rows)
    }
}

/// A page of keys with their values, and the start of the next page, or its end if it descends; `None` after the last.
pub(crate) type Page = (Vec<(Vec<u8>, Value)>, Option<Vec<u8>>);
/// Number of keys, and the key at which counting continues; `None` after the last.
pub(crate) type Count = (u64, Option<Vec<u8>>);

impl State {
    /// A page of at most `keys_max` keys and [`RANGE_BYTES_MAX`] bytes, or of a single longer key.
    pub fn list<R: Rows>(
        &self,
        rows: &R,
        span: &Span,
        keys_max: usize,
        descending: bool,
    ) -> Result<Page, ReplicaFailure<R::Error>> {
        let (mut items, mut next, mut bytes, mut failed) = (Vec::new(), None, 0, None);
        span.walk(rows, descending, &mut |key| {
            let value = if items.len() < keys_max { self.value(rows, key) } else { Ok(None) };
            match value {
                Ok(Some(value)) => {
                    bytes += key.len() + encode_value(&value).len();
                    if items.is_empty() || bytes <= RANGE_BYTES_MAX {
                        items.push((key.to_vec(), value));
                        return true;
                    }
                }
                Ok(None) if items.len() < keys_max => return true,
                Ok(None) => {}
                Err(error) => failed = Some(error),
            }
            next = Some(if descending { [key, &[0]].concat() } else { key.to_vec() });
            false
        })?;
        failed.map_or(Ok((items, next)), Err)
    }

    /// Number of keys, counted up to a maximum, and the key to continue at.
    pub fn count<R: Rows>(
        &self,
        rows: &R,
        span: &Span,
        keys_max: u64,
    ) -> Result<Count, ReplicaFailure<R::Error>> {
        let (mut count, mut next) = (0, None);
        span.walk(rows, false, &mut |key| {
            if count == keys_max {
                next = Some(key.to_vec());
                return false;
            }
            count += 1;
            true
        })?;
        Ok((count, next))
    }
}
