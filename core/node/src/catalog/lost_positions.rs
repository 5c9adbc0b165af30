//! The log positions that recoveries have skipped. A session token with such a position names writes that are lost.
//!
//! The list is the value of a fact, so that every node can tell its own clients, also without a replica of the shard.

use std::{collections::BTreeMap, ops::Range};

use keyspace::restore::REVISIONS_SKIPPED;
use prost::Message;
use storage::{ReadRows, StoreError};
use types::{GroupId, SessionToken, limits::GROUPS_MAX};

use super::facts::{self, Fact};

const NAME: &str = "recovery/lost-positions";
/// Number of ranges that the list keeps: those of four recoveries of the largest cluster. Every node has it in memory.
const RANGES_MAX: usize = 4 * GROUPS_MAX as usize;

#[derive(Clone, PartialEq, Message)]
struct LostRanges {
    /// Newest first.
    #[prost(message, repeated, tag = "1")]
    items: Vec<LostRange>,
}

#[derive(Clone, Copy, PartialEq, Message)]
struct LostRange {
    #[prost(uint64, tag = "1")]
    group: u64,
    #[prost(uint64, tag = "2")]
    start: u64,
    #[prost(uint64, tag = "3")]
    end: u64,
}

/// The key and the value of the list in the meta group, with the indexes that a further recovery skips.
pub(crate) fn row(
    rows: &dyn ReadRows,
    skipped: impl Iterator<Item = (GroupId, Range<u64>)>,
) -> Result<(Vec<u8>, Vec<u8>), StoreError> {
    let key = facts::key(NAME);
    let earlier =
        rows.get(GroupId::META, &key)?.and_then(|row| LostRanges::decode(row.value.as_slice()).ok());
    let new = skipped.map(|(group, Range { start, end })| LostRange { group: group.0, start, end });
    let items = new.chain(earlier.unwrap_or_default().items).take(RANGES_MAX).collect();
    Ok((key, LostRanges { items }.encode_to_vec()))
}

/// Whether a response has moved a session so far that a recovery may lie between. It spares all others the list.
pub fn has_jumped(sent: &SessionToken, returned: &SessionToken) -> bool {
    sent.iter().any(|(group, index)| returned.seen(group).saturating_sub(index) >= REVISIONS_SKIPPED)
}

/// Whether a response has moved a session past a position that a recovery has lost.
pub fn passes_lost(facts: &BTreeMap<String, Fact>, sent: &SessionToken, returned: &SessionToken) -> bool {
    let list = facts.get(NAME).and_then(|fact| LostRanges::decode(fact.value.as_slice()).ok());
    list.unwrap_or_default().items.into_iter().any(|LostRange { group, start, end }| {
        (start..end).contains(&sent.seen(GroupId(group))) && returned.seen(GroupId(group)) >= end
    })
}
