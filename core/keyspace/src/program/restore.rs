//! Restores pages, and then the keys that have pages or a deadline.
//!
//! Clients may write during a restore, and each step may be applied twice. A restored collection is therefore marked as
//! *incoming* until the step with its key either gives it to the key or drops it. The first step with keys closes the
//! restore of pages, so that a repeated step cannot bring back a page that a client has changed.

use storage::{GroupState, ReadRows, StoreError, WriteRows};
use types::{GroupId, rows::RaftRow};

use super::{
    Deadline, FieldCheck, Journal, KeyRecord, journal::JournalWrite, rows::page_key, writer::Writer,
};
use crate::restore::{self, RestoredKey, RestoredPage};

fn incoming_key(collection: u64) -> Vec<u8> {
    RaftRow::Incoming.key(&[&collection.to_be_bytes()])
}

fn closed_key() -> Vec<u8> {
    RaftRow::Incoming.key(&[])
}

/// Writes pages, unless keys were restored already.
pub(crate) fn pages(
    rows: &mut dyn WriteRows,
    group: GroupId,
    state: &mut GroupState,
    pages: Vec<RestoredPage>,
) -> Result<(), StoreError> {
    if rows.meta(group, &closed_key())?.is_some() {
        return Ok(());
    }
    let (mut writer, mut marked) = (Writer::new(rows, group, state)?, None);
    for RestoredPage { page, bytes } in pages {
        if marked.replace(page.collection) != Some(page.collection) {
            writer.put(&incoming_key(page.collection), Vec::new())?;
            writer.totals.collections_end =
                writer.totals.collections_end.max(page.collection.saturating_add(1));
        }
        let key = page_key(page);
        let old = writer.rows.meta(group, &key)?;
        writer.set_page(&key, old, Some(bytes));
    }
    writer.finish()
}

/// Writes keys with their records. Their remaining times begin at `clock_ms`.
pub(crate) fn keys(
    rows: &mut dyn WriteRows,
    group: GroupId,
    state: &mut GroupState,
    keys: Vec<RestoredKey>,
    clock_ms: u64,
) -> Result<(), StoreError> {
    let clock_ms = crate::clock::of_deadlines(rows, group, clock_ms)?;
    let mut writer = Writer::new(rows, group, state)?;
    writer.put(&closed_key(), Vec::new())?;
    for RestoredKey { mut row, collection, expiry, mut fields } in keys {
        if let Some(collection) = collection
            && !writer.delete(&incoming_key(collection))?
        {
            continue;
        }
        let key = row.key.clone();
        let whole_value = fields.as_mut().map(|fields| std::mem::take(&mut fields.whole_value));
        let shown = collection.zip(whole_value.filter(|value| !value.is_empty()));
        if let Some((collection, value)) = &shown {
            let length = value.len() as u64;
            let journal = Journal { collection: *collection, generation: 0, length, value_bytes: length };
            row.row.value = journal.replace_in(&row.row.value);
        }
        if restore::put(writer.rows, group, writer.state, row)? {
            let deadline = expiry.map(|expiry| Deadline {
                clock_ms: clock_ms.saturating_add(expiry.remaining_ms),
                wall_ms: expiry.wall_ms,
            });
            let fields = fields.map(|fields| FieldCheck {
                clock_ms: clock_ms.saturating_add(fields.remaining_ms),
                hash_ms: fields.hash_ms,
            });
            writer.set_record(&key, KeyRecord::default(), KeyRecord { collection, deadline, fields })?;
            if let Some((collection, value)) = shown {
                writer.write_journal(collection, JournalWrite::first(0, value))?;
            }
        } else if let Some(collection) = collection {
            writer.drop_collection(collection)?;
        }
    }
    writer.finish()
}

/// The first collections that no step has given to a key or dropped.
pub(super) fn incoming(rows: &dyn ReadRows, group: GroupId, most: usize) -> Result<Vec<u64>, StoreError> {
    let mut found = Vec::new();
    rows.scan_meta(group, &incoming_key(0), Some(&RaftRow::Incoming.end()), &mut |key, _| {
        found.extend(key.last_chunk().copied().map(u64::from_be_bytes));
        found.len() < most
    })?;
    Ok(found)
}

/// Drops some of the collections whose keys an interrupted restore has not sent. Returns whether none is left.
pub(crate) fn end(
    rows: &mut dyn WriteRows,
    group: GroupId,
    state: &mut GroupState,
) -> Result<bool, StoreError> {
    let left = incoming(rows, group, restore::RECORDS_MAX)?;
    let is_done = left.len() < restore::RECORDS_MAX;
    let mut writer = Writer::new(rows, group, state)?;
    for collection in left {
        writer.delete(&incoming_key(collection))?;
        writer.drop_collection(collection)?;
    }
    if is_done {
        writer.delete(&closed_key())?;
    } else {
        writer.put(&closed_key(), Vec::new())?;
    }
    writer.finish().map(|()| is_done)
}
