//! Commands on Redis' streams.
//!
//! A stream is a paged collection. Its key exists also without entries.
//!
//! | part | key of an item | value |
//! |---|---|---|
//! | header | | last ID, highest deleted ID, number of entries ever added |
//! | tree 0 | entry's ID | fields and values, each after its length in 32 bits |
//! | tree 1 | group's name | last delivered ID, entries read or -1, tree of consumers, tree of pending entries |
//! | a group's consumers | consumer's name | time of the last activity, tree of its pending IDs |
//! | a group's pending entries | entry's ID | time of the last delivery, number of deliveries, consumer's name |
//! | a consumer's pending IDs | entry's ID | empty |
//!
//! Numbers in values are little-endian, and have 64 bits unless the table says otherwise. Times are milliseconds of
//! the leader's wall clock.

mod claims;
mod dump;
mod entries;
mod group;
mod id;
mod lag;
mod pending;
mod reads;
mod stream;
mod subcommands;
mod trim;
mod xgroup;
mod xinfo;

use bytes::Bytes;
pub(crate) use claims::{xautoclaim, xclaim};
pub(crate) use dump::{dump, restore};
pub(crate) use entries::{xadd, xdel, xlen, xrange, xrevrange, xsetid, xtrim};
pub(crate) use pending::{xack, xpending};
pub(crate) use reads::{read_keys, servable, xread, xreadgroup};
pub(crate) use xgroup::xgroup;
pub(crate) use xinfo::xinfo;

use crate::{Failure, number::whole, tree::DAMAGED};

/// A stored value of numbers, followed by bytes.
fn encode(numbers: &[u64], rest: &[u8]) -> Bytes {
    numbers.iter().flat_map(|number| number.to_le_bytes()).chain(rest.iter().copied()).collect()
}

/// The inverse of [`encode`].
fn decode<const N: usize>(value: &Bytes) -> Result<([u64; N], Bytes), Failure> {
    let numbers = value.as_chunks::<8>().0.first_chunk::<N>().ok_or(DAMAGED)?;
    Ok((numbers.map(u64::from_le_bytes), value.slice(8 * N..)))
}

/// Parses an integer. A negative one counts as 0.
fn clamped(text: &[u8]) -> Result<u64, Failure> {
    Ok(u64::try_from(whole(text)?).unwrap_or(0))
}

/// Parses an integer. A negative one has this error.
fn not_negative(text: &[u8], error: &'static str) -> Result<u64, Failure> {
    u64::try_from(whole(text)?).map_err(|_| Failure::known(error))
}

/// The limit for a `COUNT` or `LIMIT` for which 0 means all.
fn unlimited_if_zero(limit: u64) -> u64 {
    if limit == 0 { u64::MAX } else { limit }
}
