//! The counters `entries-read` and `lag` of a group.
//!
//! Both count all entries that were ever added. An entry does not store its ordinal, so the counters are unknown while
//! a deletion hides how many entries precede the group's position.

use super::{group::Group, id::EntryId, stream::Stream};
use crate::{Failure, View};

/// The facts from which the ordinals of a stream's entries follow.
pub(super) struct Ordinals<'a> {
    stream: &'a Stream,
    pub first_id: Option<EntryId>,
}

impl<'a> Ordinals<'a> {
    pub fn of(view: &mut View<'_>, stream: &'a Stream) -> Result<Ordinals<'a>, Failure> {
        Ok(Ordinals { stream, first_id: stream.first_entry(view)?.as_ref().map(EntryId::of).transpose()? })
    }

    /// Moves the group to the next entry.
    pub fn advance(&self, group: &mut Group, id: EntryId) {
        let counted = group.entries_read.filter(|_| !self.has_gap_from(id));
        group.entries_read = counted.map(|read| read.saturating_add(1)).or_else(|| self.added_until(id));
        group.last_delivered_id = id;
    }

    /// Number of entries that were added after the group's position.
    pub fn lag(&self, group: &Group) -> Option<i64> {
        let (added, position) = (self.stream.entries_added, group.last_delivered_id);
        if added == 0 {
            return Some(0);
        }
        let counted = group.entries_read.filter(|_| !self.has_gap_from(position));
        Some(added.saturating_sub(counted.or_else(|| self.added_until(position))?))
    }

    /// Whether an entry after the first entry was deleted, at or after this ID.
    fn has_gap_from(&self, id: EntryId) -> bool {
        self.first_id.is_some_and(|first| first.max(id) <= self.stream.max_deleted_id)
    }

    /// Number of entries ever added up to an ID. It is known only at the stream's ends.
    fn added_until(&self, id: EntryId) -> Option<i64> {
        let Stream { last_id, entries_added, .. } = *self.stream;
        match self.first_id {
            Some(first) if id < last_id => {
                let removed = entries_added.saturating_sub_unsigned(self.stream.len());
                (id <= first && !self.has_gap_from(first)).then(|| removed + i64::from(id == first))
            }
            _ => (id <= last_id).then_some(entries_added),
        }
    }
}
