//! Strings that fit into a row, and get pages and a journal because they change in place.
//!
//! A whole string moves to the history with each change. With pages, a change costs a part and a few bytes of the
//! journal, and the other APIs still read each version. A string stays whole, or becomes whole again, in a program that
//! changes much of it. An entry is thus never much larger than the string.

use bytes::Bytes;
use keyspace::program::{
    FIRST_PART_PAGE, Journal, STRING_PART_BYTES, put_overwrite, string_journal, string_journal_bytes,
    string_part,
};

use super::{
    Expiry, View,
    budget::APPLY_NS,
    changes::{BLOCK_BYTES, splices},
    pages::PageSlot,
};
use crate::{
    Context, Failure, MARK, Value,
    value::{CollectionKind, Head},
};

/// A program's overwrites of a string with a journal take at most one part in this number of the string's length.
const OVERWRITTEN_SHARE: usize = 4;
/// Most bytes that the journal adds to an overwrite: a block at each end, the framing, and the new length.
const OVERWRITE_FRAMING_BYTES: usize = 4 * BLOCK_BYTES;
/// Bytes of a split string that take as long to apply as one row, since its journal has short rows.
const BYTES_PER_ROW: usize = 4_000;

impl View<'_> {
    /// The pages for an overwrite of `part_bytes` that leaves a string with a length which fits into a row. `None` if the
    /// string is written whole.
    pub(super) fn pages_for_overwrite(
        &mut self,
        key: &Bytes,
        length: usize,
        part_bytes: usize,
    ) -> Result<Option<Head>, Failure> {
        let (logged, logged_max) = (part_bytes + OVERWRITE_FRAMING_BYTES, length / OVERWRITTEN_SHARE);
        let head = match self.value(key)? {
            Some(Value::Paged(head @ Head { journal: None, .. })) => return Ok(Some(head)),
            Some(Value::Paged(head)) => Some(head),
            _ if length <= STRING_PART_BYTES || logged > logged_max => None,
            Some(_) => self.split(key)?,
            None => self.new_string_with_journal()?,
        };
        let Some(head) = head else { return Ok(None) };
        let all_logged = self.edits.overwritten_bytes.entry(head.collection).or_default();
        *all_logged += logged;
        Ok((*all_logged <= logged_max).then_some(head))
    }

    /// Splits a long string whose deadline changes. A string that only gets its first deadline stays whole.
    pub(super) fn split_for_renewal(&mut self, key: &Bytes) -> Result<Option<Head>, Failure> {
        let is_renewed = matches!(self.expiry(key), Some(Expiry::At(_)));
        let stored = self.keys.get(key).and_then(|slot| slot.stored);
        if is_renewed && stored.is_some_and(|stored| stored.value_bytes > STRING_PART_BYTES as u64) {
            return self.split(key);
        }
        Ok(None)
    }

    /// Whether strings get journals. The pages of a replaced string count towards a quota until they are removed, so a
    /// shard needs room for all its data twice.
    fn splits_strings(&mut self) -> Result<bool, Failure> {
        let Some(Context { rows, group, quota_bytes, .. }) = self.context else { return Ok(false) };
        Ok(quota_bytes.is_none_or(|quota_bytes| rows.state(group).bytes <= quota_bytes / 2)
            && self.shows_records()?)
    }

    fn new_string_with_journal(&mut self) -> Result<Option<Head>, Failure> {
        if !self.splits_strings()? {
            return Ok(None);
        }
        let collection = self.new_collection()?;
        let journal = Some(self.start_journal(collection, string_journal(&[]).into()));
        Ok(Some(Head { journal, ..Head::empty(CollectionKind::String, collection) }))
    }

    /// The head for the stored string of a key, if it can be split. The view then has the pages that the entry makes of
    /// the key's row.
    fn split(&mut self, key: &Bytes) -> Result<Option<Head>, Failure> {
        let stored = self.keys.get(key).filter(|slot| !slot.value_changed).and_then(|slot| slot.stored);
        let Some(value_bytes) = stored.map(|stored| stored.value_bytes) else { return Ok(None) };
        if !self.edits.has_room_for(value_bytes as usize) || !self.splits_strings()? {
            return Ok(None);
        }
        // The row of a string that begins with the mark has other bytes than the string.
        let string = match self.value(key)? {
            Some(Value::String(string))
                if string.len() as u64 == value_bytes && !string.starts_with(MARK) =>
            {
                string
            }
            _ => return Ok(None),
        };
        let collection = self.new_collection()?;
        for (index, part) in string.chunks(STRING_PART_BYTES).enumerate() {
            let part = Some(string.slice_ref(part));
            let slot = PageSlot { is_loaded: true, stored: part.clone(), now: part, ..PageSlot::default() };
            self.pages.insert(string_part(collection, index), slot);
        }
        self.edits.note_split(collection, key, string.len());
        self.budget.written_bytes += string.len();
        self.spend(APPLY_NS * string.len().div_ceil(BYTES_PER_ROW) as u64);
        let length = string_journal_bytes(value_bytes);
        let journal = Some(Journal { collection, generation: 0, length, value_bytes });
        Ok(Some(Head { count: value_bytes, journal, ..Head::empty(CollectionKind::String, collection) }))
    }

    /// Appends the overwrites that lead from the stored parts of a string to its present parts.
    pub(super) fn put_overwrites(&self, head: Head, journal: &mut Vec<u8>) {
        let parts = self.pages.range(string_part(head.collection, 0)..string_part(head.collection + 1, 0));
        for (id, slot) in parts.filter(|(id, slot)| id.collection == head.collection && slot.epoch > 0) {
            let start = (id.number - FIRST_PART_PAGE) as usize * STRING_PART_BYTES;
            let (mut old, new) =
                (slot.stored.clone().unwrap_or_default().to_vec(), slot.now.clone().unwrap_or_default());
            if old.len() < new.len() {
                old.resize(new.len(), 0);
                put_overwrite(journal, start + new.len(), &[]);
            }
            for splice in splices(&old, &new) {
                put_overwrite(journal, start + splice.at as usize, &splice.inserted);
            }
        }
    }
}
