//! IDs of entries: their syntax, and their place in trees.

use std::{fmt, ops::Range};

use bytes::Bytes;

use crate::{
    Failure, Reply, View,
    tree::{DAMAGED, Item, Tree},
};

const INVALID: Failure = Failure::known("ERR Invalid stream ID specified as stream command argument");

/// Longest text of an ID, with leading zeros.
const TEXT_BYTES_MAX: usize = 127;

/// ID of an entry. In a tree, the time is the item's number, and the big-endian sequence number is its name.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct EntryId {
    pub ms: u64,
    pub sequence: u64,
}

impl EntryId {
    /// No entry has this ID.
    pub const ZERO: EntryId = EntryId::new(0, 0);
    pub const MAX: EntryId = EntryId::new(u64::MAX, u64::MAX);

    pub const fn new(ms: u64, sequence: u64) -> EntryId {
        EntryId { ms, sequence }
    }

    /// Parses `ms` or `ms-sequence`.
    pub fn parse(text: &[u8]) -> Result<EntryId, Failure> {
        EntryId::parse_numbers(text, 0)
    }

    pub fn parse_all(texts: &[Bytes]) -> Result<Vec<EntryId>, Failure> {
        texts.iter().map(|text| EntryId::parse(text)).collect()
    }

    /// Parses an ID, `-` or `+`.
    pub fn parse_bound(text: &[u8], default_sequence: u64) -> Result<EntryId, Failure> {
        match text {
            b"-" => Ok(EntryId::ZERO),
            b"+" => Ok(EntryId::MAX),
            _ => EntryId::parse_numbers(text, default_sequence),
        }
    }

    /// Parses the start of a range, and returns the first included ID.
    pub fn parse_start(text: &[u8]) -> Result<EntryId, Failure> {
        let Some(excluded) = text.strip_prefix(b"(") else { return EntryId::parse_bound(text, 0) };
        EntryId::parse(excluded)?.offset(1).ok_or(Failure::known("ERR invalid start ID for the interval"))
    }

    /// Parses the end of a range, and returns the last included ID.
    pub fn parse_end(text: &[u8]) -> Result<EntryId, Failure> {
        let Some(excluded) = text.strip_prefix(b"(") else { return EntryId::parse_bound(text, u64::MAX) };
        let excluded = EntryId::parse_numbers(excluded, u64::MAX)?;
        excluded.offset(-1).ok_or(Failure::known("ERR invalid end ID for the interval"))
    }

    fn parse_numbers(text: &[u8], default_sequence: u64) -> Result<EntryId, Failure> {
        let text =
            std::str::from_utf8(text).ok().filter(|text| text.len() <= TEXT_BYTES_MAX).ok_or(INVALID)?;
        let number = |digits: &str| digits.parse().map_err(|_| INVALID);
        Ok(match text.split_once('-') {
            Some((ms, sequence)) => EntryId::new(number(ms)?, number(sequence)?),
            None => EntryId::new(number(text)?, default_sequence),
        })
    }

    /// The ID at this distance in the order of all IDs.
    pub fn offset(self, distance: i128) -> Option<EntryId> {
        let both = (u128::from(self.ms) << 64 | u128::from(self.sequence)).checked_add_signed(distance)?;
        Some(EntryId::new((both >> 64) as u64, both as u64))
    }

    pub fn of(item: &Item) -> Result<EntryId, Failure> {
        Ok(EntryId::new(item.number, u64::from_be_bytes(item.name[..].try_into().map_err(|_| DAMAGED)?)))
    }

    pub fn item(self, value: Bytes) -> Item {
        Item { number: self.ms, name: Bytes::copy_from_slice(&self.sequence.to_be_bytes()), value }
    }

    pub fn find_in(self, view: &mut View<'_>, tree: Tree) -> Result<Option<Item>, Failure> {
        tree.find(view, self.ms, &self.sequence.to_be_bytes())
    }

    pub fn delete_from(self, view: &mut View<'_>, tree: Tree) -> Result<Option<Item>, Failure> {
        tree.delete(view, self.ms, &self.sequence.to_be_bytes())
    }

    /// Number of items with a lower ID.
    pub fn rank_in(self, view: &mut View<'_>, tree: Tree) -> Result<u64, Failure> {
        tree.rank(view, self.ms, &self.sequence.to_be_bytes())
    }

    /// Number of items with this ID or a lower one.
    pub fn rank_after(self, view: &mut View<'_>, tree: Tree) -> Result<u64, Failure> {
        match self.offset(1) {
            Some(next) => next.rank_in(view, tree),
            None => tree.len(view),
        }
    }

    /// Ranks of the items from this ID up to and including `last`.
    pub fn ranks_until(self, view: &mut View<'_>, tree: Tree, last: EntryId) -> Result<Range<u64>, Failure> {
        let start = self.rank_in(view, tree)?;
        Ok(start..last.rank_after(view, tree)?.max(start))
    }

    /// The first `count` items with a higher ID.
    pub fn items_after(self, view: &mut View<'_>, tree: Tree, count: u64) -> Result<Vec<Item>, Failure> {
        let start = self.rank_after(view, tree)?;
        tree.range(view, start..start.saturating_add(count), false)
    }
}

impl fmt::Display for EntryId {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(out, "{}-{}", self.ms, self.sequence)
    }
}

impl From<EntryId> for Reply {
    fn from(id: EntryId) -> Reply {
        Reply::text(id.to_string())
    }
}
