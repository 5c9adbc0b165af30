//! Delayed records and schedules, with their indexes by ID and by stream. Only this file writes these rows.
//!
//! A record with an assigned ID lies in the shard of its partition, and a tick appends it. Named records and schedules
//! lie in shard 0, whose leader dispatches them.
//!
//! Guarantee G-SCHEDULE: a cancelled record never appears, and a schedule appends at most one record for each due time.
//!
//! Invariants:
//! - A row's key has the row's time. The row lies under a shard if and only if it has a name.
//! - The head counts the rows that ticks append, and none of them is due before the head's bound.
//! - The totals count the rows with labels, and know each shard's first named row.
//!
//! | module | work |
//! |---|---|
//! | `changes` | the changes that clients make |
//! | `ticks`, `dispatch` | the appends of due records, with assigned IDs and with names |
//! | `schedules` | firing, missed times, and corrections of the clock |
//! | `unique` | the names that jobs keep until they are taken |
//! | `queries`, `backups` | lists; backups, restores and reshards |

mod backups;
mod changes;
mod dispatch;
mod queries;
mod schedules;
mod schema;
mod ticks;
mod unique;

use super::base::{Entry, Head, Read, Rows, Step, corrupt, number_in};
use super::catalog;
use crate::{DelayedKind, Route, Stream};
use schema::{DelayedRow, Label, Slot, Totals, key, time_and_number};
pub use schema::{TAKEN_UNTIL, UNIQUE_JOB};
pub use {backups::*, changes::*, dispatch::*, queries::*, schedules::*, ticks::*, unique::*};

impl Totals {
    fn read(rows: &Rows<'_>) -> Read<Totals> {
        Ok(rows.get(&key::totals())?.unwrap_or_default())
    }

    fn save(&self, entry: &mut Entry<'_>) {
        entry.rows.put(key::totals(), self);
    }

    fn count_of(&mut self, label: &Label) -> &mut u64 {
        match label.kind() {
            DelayedKind::Schedule => &mut self.schedules,
            DelayedKind::Record if label.is_named() => &mut self.named,
            DelayedKind::Record => &mut self.assigned,
        }
    }
}

/// The row that an index names.
fn row_at(rows: &Rows<'_>, slot: Slot) -> Read<DelayedRow> {
    let missing = || corrupt(format!("the index of delayed records names a missing row: {slot:?}"));
    rows.get(&slot.key())?.filter(|row| row.label.is_some()).ok_or_else(missing)
}

fn find(rows: &Rows<'_>, kind: DelayedKind, stream: u64, id: &str) -> Read<Option<(Slot, DelayedRow)>> {
    let Some(slot) = rows.get(&key::by_id(kind, stream, id))? else { return Ok(None) };
    Ok(Some((slot, row_at(rows, slot)?)))
}

/// Adds a row that a tick appends, without its indexes.
fn insert_unindexed(entry: &mut Entry<'_>, number: u64, row: &DelayedRow) {
    entry.head.delayed += 1;
    entry.head.due_wall_ms = entry.head.due_wall_ms.min(row.due_ms);
    entry.rows.put(key::delayed(row.due_ms, number), row);
}

/// Adds a row of this stream. No other row may have its ID.
fn insert(entry: &mut Entry<'_>, stream: &Stream, number: u64, row: &DelayedRow) -> Read {
    insert_routed(entry, stream.route(catalog::shard_count(entry)?), number, row)
}

fn insert_routed(entry: &mut Entry<'_>, stream: Route, number: u64, row: &DelayedRow) -> Read {
    debug_assert_eq!(stream.id, row.place.0, "a row is indexed under its own stream");
    let Some(label) = &row.label else {
        insert_unindexed(entry, number, row);
        return Ok(());
    };
    let mut totals = Totals::read(entry)?;
    let handled_until_ms = label.schedule.as_ref().map_or(0, |schedule| schedule.handled_until_ms);
    let mut slot = Slot { shard: None, due_ms: row.due_ms, number, handled_until_ms };
    if label.is_named() {
        // Each shard has its own order, so that a stopped shard delays no other.
        let shard = stream.shard_of(row.place.1, catalog::shard_count(entry)?);
        let first = totals.firsts.entry(shard).or_insert((row.due_ms, number));
        *first = (row.due_ms, number).min(*first);
        slot.shard = Some(shard);
        entry.rows.put(slot.key(), row);
    } else {
        insert_unindexed(entry, number, row);
    }
    *totals.count_of(label) += 1;
    totals.handled_until_ms = totals.handled_until_ms.max(handled_until_ms);
    totals.save(entry);
    entry.rows.put(key::by_id(label.kind(), stream.id, &label.id), &slot);
    let mut counts = entry.get(&key::counts(stream.id))?.unwrap_or_default();
    if label.schedule.is_some() {
        counts.schedules += 1;
    } else {
        counts.records += 1;
        counts.first = counts.first.into_iter().chain([(row.due_ms, label.id.clone())]).min();
        entry.rows.put(key::by_time(stream.id, row.due_ms, &label.id), &(slot, label.id.clone()));
    }
    entry.rows.put(key::counts(stream.id), &counts);
    Ok(())
}

/// Removes the stored row of a slot, with its indexes.
fn remove(entry: &mut Entry<'_>, slot: Slot, row: &DelayedRow) -> Read {
    assert_eq!(slot.due_ms, row.due_ms, "a row's key has its time");
    assert_eq!(
        slot.shard.is_some(),
        row.label.as_ref().is_some_and(Label::is_named),
        "only a named row has a shard"
    );
    entry.rows.delete(slot.key());
    entry.head.delayed -= u64::from(slot.shard.is_none());
    let Some(label) = &row.label else { return Ok(()) };
    let (stream, _) = row.place;
    let mut totals = Totals::read(entry)?;
    *totals.count_of(label) -= 1;
    if let Some(shard) = slot.shard
        && totals.firsts.get(&shard) == Some(&(slot.due_ms, slot.number))
    {
        let next = entry.first_key(slot.key().onwards(1))?;
        totals.firsts.remove(&shard);
        totals.firsts.extend(next.map(|key| (shard, time_and_number(&key))));
    }
    totals.save(entry);
    entry.rows.delete(key::by_id(label.kind(), stream, &label.id));
    let mut counts = entry.get(&key::counts(stream))?.unwrap_or_default();
    if label.schedule.is_some() {
        counts.schedules -= 1;
    } else {
        counts.records -= 1;
        let own = key::by_time(stream, row.due_ms, &label.id);
        entry.rows.delete(own.clone());
        if counts.first.as_ref().is_some_and(|(due_ms, id)| (*due_ms, id) == (row.due_ms, &label.id)) {
            let next = if counts.records > 0 { entry.first(own.onwards(1))? } else { None };
            counts.first = next.map(|(next, id)| (next.due_ms, id));
        }
    }
    if counts.records + counts.schedules == 0 {
        entry.rows.delete(key::counts(stream));
    } else {
        entry.rows.put(key::counts(stream), &counts);
    }
    Ok(())
}

/// Removes up to `limit` rows of a deleted stream. Returns whether more may remain.
pub fn remove_of_stream(entry: &mut Entry<'_>, stream: u64, limit: usize) -> Step<bool> {
    entry.purge(key::taken_until((stream, 0)).onwards(2))?;
    let Some(counts) = entry.get(&key::counts(stream))? else { return Ok(false) };
    let slots = match &counts.first {
        Some((due_ms, id)) => {
            let records = entry.values(key::by_time(stream, *due_ms, id).onwards(1), limit)?;
            records.into_iter().map(|(slot, _)| slot).collect()
        }
        None => entry.values(key::by_id(DelayedKind::Schedule, stream, "").onwards(2), limit)?,
    };
    for &slot in &slots {
        remove(entry, slot, &row_at(entry, slot)?)?;
    }
    Ok(counts.records + counts.schedules > slots.len() as u64)
}

/// Asserts the invariants that span rows.
pub fn check_rows(rows: &Rows<'_>, head: &Head) -> Read {
    let unnamed = rows.all(key::delayed(0, 0).onwards(0))?;
    assert_eq!(head.delayed, unnamed.len() as u64, "the number of delayed records");
    assert!(unnamed.iter().all(|row| row.due_ms >= head.due_wall_ms), "no tick would append a record");
    let totals = Totals::read(rows)?;
    let mut found = Totals { assigned: 0, named: 0, schedules: 0, firsts: [].into(), ..totals };
    unnamed.iter().flat_map(|row| &row.label).for_each(|label| *found.count_of(label) += 1);
    rows.scan(key::named(0, 0, 0).onwards(0), |key, row| {
        found.firsts.entry(number_in(key, 0) as u32).or_insert(time_and_number(key));
        *found.count_of(&row.label.expect("a named row has a label")) += 1;
        true
    })?;
    assert_eq!(totals, found, "the totals of delayed records");
    Ok(())
}
