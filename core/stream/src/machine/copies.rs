//! The copies of spread streams. The leader of shard 0 asks a shard for its copies, and sends the difference to its
//! own list, until there is none. The same comparison mends the lists after a restore or a recovery. A shard that
//! has passed a comparison gets later changes from the [journal](super::journal).
//!
//! Guarantee G-STREAM-SPREAD: once a creation, change or deletion is acknowledged, every shard has it, and no late copy
//! undoes it.

use std::collections::{BTreeMap, BTreeSet};

use storage::{ReadRows, StoreError};
use types::GroupId;

use super::{
    Machine, Step, require,
    rows::Rows,
    schema::{Head, ListChange, Place, STRAY_IDS_FROM, ShardRow, SpreadRow, key},
};
use crate::{Change, Copies, LogStart, Refusal, Stream, StreamCopy};

/// Most streams that one `Copy` removes, and most that it changes. Each can change a row for each partition.
const STREAMS_PER_COPY: usize = 16;

/// The part of shard 0's state that says whether other shards need copies.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ListState {
    /// Version of the list at the last change of a spread stream.
    pub version: u64,
    /// Whether a change waits for [`Change::Copied`].
    pub has_uncopied: bool,
}

/// The state of the list in shard 0; `None` unless the keyspace has several shards, and has used streams.
pub fn list_state(rows: &dyn ReadRows, group: GroupId) -> Result<Option<ListState>, StoreError> {
    let row = Rows::new(rows, group).get(&key::shard())?;
    Ok(row.map(|row| ListState { version: row.version, has_uncopied: row.uncopied > 0 }))
}

/// The next [`Change::Copy`] for a shard with these copies, from the rows of shard 0; `None` if the shard is current.
pub fn next_copy(rows: &dyn ReadRows, group: GroupId, copies: &Copies) -> Result<Option<Change>, StoreError> {
    let rows = Rows::new(rows, group);
    let (Some(head), Some(shard)) = (rows.get(&key::head())?, rows.get(&key::shard())?) else {
        return Ok(None);
    };
    let (mut removed, mut streams) = (Vec::new(), Vec::new());
    for &(id, _) in &copies.streams {
        // A restore may have assigned an ID that this replica has not applied yet.
        let is_decided = id <= head.last_id || id >= STRAY_IDS_FROM;
        if removed.len() < STREAMS_PER_COPY && is_decided && rows.get(&key::stream_name(id))?.is_none() {
            removed.push(id);
        }
    }
    // A stream that is not removed yet may have the name of a new stream.
    if removed.len() == STREAMS_PER_COPY {
        return Ok(Some(Change::Copy { version: head.version, removed, changed: Vec::new() }));
    }
    let versions: BTreeMap<u64, u64> = copies.streams.iter().copied().collect();
    rows.scan(key::stream("").onwards(0), |_, stream| {
        if stream.is_spread(shard.shards) && versions.get(&stream.id) != Some(&stream.version) {
            streams.push(stream);
        }
        streams.len() < STREAMS_PER_COPY
    })?;
    let changed: Vec<_> =
        streams.into_iter().map(|stream| rows.copy_of(stream, &head)).collect::<Result<_, _>>()?;
    // Even a shard with the right streams needs the version, by which it refuses late copies.
    let is_current = removed.is_empty() && changed.is_empty() && copies.version >= shard.version;
    Ok((!is_current).then_some(Change::Copy { version: head.version, removed, changed }))
}

/// The [`Change::Copy`] for a shard that has the list of version `known`, and the version that the shard has afterwards.
/// `None` if the journal lacks a change.
pub fn copy_of_changes(
    rows: &dyn ReadRows,
    group: GroupId,
    mut known: u64,
) -> Result<Option<(Change, u64)>, StoreError> {
    let rows = Rows::new(rows, group);
    let (Some(head), Some(shard)) = (rows.get(&key::head())?, rows.get(&key::shard())?) else {
        return Ok(None);
    };
    let (mut seen, mut removed, mut changed) = (BTreeSet::new(), Vec::new(), Vec::new());
    while known < shard.version && removed.len().max(changed.len()) < STREAMS_PER_COPY {
        known += 1;
        let Some(ListChange { id, name, .. }) = rows.list_change(known)? else { return Ok(None) };
        if !seen.insert(id) {
            continue;
        }
        match rows.get(&key::stream(&name))?.filter(|stream| stream.id == id) {
            Some(stream) if stream.is_spread(shard.shards) => changed.push(rows.copy_of(stream, &head)?),
            None if !has_bug!(JournalOmitsDeletion) => removed.push(id),
            _ => {}
        }
    }
    Ok(Some((Change::Copy { version: head.version, removed, changed }, known)))
}

/// The [`Change::NoteStarts`] with the starts that shard 0 does not know; `None` if it knows all.
pub fn new_starts(
    rows: &dyn ReadRows,
    group: GroupId,
    copies: &Copies,
) -> Result<Option<Change>, StoreError> {
    let (rows, mut starts) = (Rows::new(rows, group), Vec::new());
    for &(place, start) in &copies.starts {
        if rows.get(&key::start(place))?.unwrap_or_default() != start {
            starts.push((place, start));
        }
    }
    Ok((!starts.is_empty()).then_some(Change::NoteStarts { starts }))
}

impl Rows<'_> {
    pub(super) fn copy_of(&self, stream: Stream, head: &Head) -> Result<StreamCopy, StoreError> {
        let deleted = self.get(&key::deleted(&stream.name))?;
        let continues_below = deleted.map_or(0, |number| (head.producer_base + number.min(stream.id)) as i64);
        let is_confirmed = self.get(&key::uncopied(&stream.name))?.is_none();
        Ok(StreamCopy { stream, continues_below, is_confirmed })
    }

    pub fn copies(&self, with_starts: bool) -> Step<Copies> {
        let mut copies =
            Copies { version: self.shard_row()?.version, streams: Vec::new(), starts: Vec::new() };
        for (_, stream) in self.take(key::stream("").onwards(0), usize::MAX)? {
            copies
                .streams
                .push((stream.id, self.get(&key::spread(stream.id))?.map_or(0, |_| stream.version)));
        }
        // A stray stream stays until its restore ends, since further sections name it.
        self.scan(key::hidden("").onwards(0), |_, hidden| {
            copies.streams.extend((hidden.stream.id < STRAY_IDS_FROM).then_some((hidden.stream.id, 0)));
            true
        })?;
        if with_starts {
            self.scan(key::log((0, 0)).onwards(0), |_, log| {
                copies
                    .starts
                    .push((log.place, LogStart { offset: log.start, has_records: log.start < log.end }));
                true
            })?;
        }
        Ok(copies)
    }
}

impl Machine<'_> {
    pub(super) fn copy(&mut self, version: u64, removed: &[u64], changed: Vec<StreamCopy>) -> Step {
        require(self.rows.shard() > 0, Refusal::OtherShard)?;
        let shard = self.rows.shard_row()?;
        if version < shard.version && !has_bug!(LateCopyRevivesStream) {
            types::mark!("late_copy_refused");
            return Err(Refusal::Taken.into());
        }
        self.rows.put(key::shard(), &ShardRow { version, ..shard });
        for id in removed {
            if let Some(name) = self.rows.get(&key::stream_name(*id))? {
                self.delete(&name, None)?;
            }
        }
        changed.into_iter().try_for_each(|copy| self.store_copy(copy))
    }

    fn store_copy(&mut self, StreamCopy { stream, continues_below, is_confirmed }: StreamCopy) -> Step {
        if let Some(hidden) = self.rows.get(&key::hidden(&stream.name))? {
            let is_abandoned = !(stream.id..STRAY_IDS_FROM).contains(&hidden.stream.id);
            require(is_abandoned, Refusal::Restoring(stream.name.clone()))?;
            self.remove_hidden(&hidden.stream)?;
        }
        let mut old = self.rows.get(&key::stream(&stream.name))?;
        if let Some(other) = old.take_if(|old| old.id != stream.id) {
            // A restore has replaced the stream since this copy was sent.
            require(!(stream.id..STRAY_IDS_FROM).contains(&other.id), Refusal::Taken)?;
            self.remove_stream(&other)?;
        }
        if is_confirmed {
            self.reopen_lost(&stream, old.as_ref().map_or(0, |old| old.contract.partitions))?;
        }
        match old {
            Some(old) => {
                self.head.partitions -= u64::from(old.contract.partitions);
                self.review_partitions(old.id)?;
            }
            None => self.head.streams += 1,
        }
        self.head.partitions += u64::from(stream.contract.partitions);
        self.rows.put(key::stream_name(stream.id), &stream.name);
        self.rows.put(key::spread(stream.id), &SpreadRow { continues_below, ..SpreadRow::default() });
        self.rows.put(key::stream(&stream.name), &stream);
        self.count_change(&stream)
    }

    pub(super) fn note_starts(&mut self, starts: &[(Place, LogStart)]) -> Step {
        for (place, start) in starts {
            if self.rows.get(&key::stream_name(place.0))?.is_some() {
                self.rows.put(key::start(*place), start);
            }
        }
        Ok(())
    }
}
