//! Delayed records and schedules, with their indexes by ID and by stream. Only this file writes their rows.
//!
//! Guarantee G-SCHEDULE: a cancelled record never appears, and a schedule appends at most one record for each due time.

mod changes;
mod copies;
mod dispatch;
mod queries;
pub(super) mod schema;
mod ticks;
mod unique;

pub(super) use copies::backup_record;
pub use dispatch::{DispatchPage, dispatch_page, dispatch_times};

use schema::{DelayedRow, Label, Slot, Totals, key};
use storage::{STATE_FILE, StoreError};

use super::{Machine, Step, rows::Rows};
use crate::{DelayedKind, Route, Stream};

impl Rows<'_> {
    pub(super) fn delayed_totals(&self) -> Result<Totals, StoreError> {
        Ok(self.get(&key::totals())?.unwrap_or_default())
    }

    /// The row that an index names.
    fn delayed_at(&self, slot: Slot) -> Result<DelayedRow, StoreError> {
        self.get(&slot.key())?.filter(|row| row.label.is_some()).ok_or_else(|| StoreError::Corrupt {
            file: STATE_FILE.to_owned(),
            reason: format!("the index of delayed records names a missing row: {slot:?}"),
        })
    }

    pub(super) fn find_delayed(
        &self,
        kind: DelayedKind,
        stream: u64,
        id: &str,
    ) -> Step<Option<(Slot, DelayedRow)>> {
        let Some(slot) = self.get(&key::by_id(kind, stream, id))? else { return Ok(None) };
        Ok(Some((slot, self.delayed_at(slot)?)))
    }
}

impl Totals {
    fn count_of(&mut self, label: &Label) -> &mut u64 {
        match label.kind() {
            DelayedKind::Schedule => &mut self.schedules,
            DelayedKind::Record if label.is_named() => &mut self.named,
            DelayedKind::Record => &mut self.assigned,
        }
    }
}

impl Machine<'_> {
    /// Adds a row without a label.
    fn insert_unindexed(&mut self, number: u64, row: &DelayedRow) {
        self.head.delayed += 1;
        self.head.due_wall_ms = self.head.due_wall_ms.min(row.due_ms);
        self.rows.put(key::delayed(row.due_ms, number), row);
    }

    /// Adds a row of this stream. No other row may have its ID.
    fn insert_delayed(&mut self, stream: &Stream, number: u64, row: &DelayedRow) -> Step {
        self.insert_routed(stream.route(self.rows.shard_row()?.shards), number, row)
    }

    pub(super) fn insert_routed(&mut self, stream: Route, number: u64, row: &DelayedRow) -> Step {
        let Some(label) = &row.label else {
            self.insert_unindexed(number, row);
            return Ok(());
        };
        let mut totals = self.rows.delayed_totals()?;
        let done_until_ms = label.schedule.as_ref().map_or(0, |schedule| schedule.done_until_ms);
        let mut slot = Slot { shard: None, due_ms: row.due_ms, number, done_until_ms };
        if label.is_named() {
            let shard = stream.shard_of(row.place.1, self.rows.shard_row()?.shards);
            let first = totals.firsts.entry(shard).or_insert((row.due_ms, number));
            (*first, slot.shard) = ((row.due_ms, number).min(*first), Some(shard));
            self.rows.put(slot.key(), row);
        } else {
            self.insert_unindexed(number, row);
        }
        *totals.count_of(label) += 1;
        totals.done_until_ms = totals.done_until_ms.max(done_until_ms);
        self.rows.put(key::totals(), &totals);
        self.rows.put(key::by_id(label.kind(), stream.id, &label.id), &slot);
        let mut counts = self.rows.get(&key::counts(stream.id))?.unwrap_or_default();
        if label.schedule.is_some() {
            counts.schedules += 1;
        } else {
            counts.records += 1;
            counts.first = counts.first.into_iter().chain([(row.due_ms, label.id.clone())]).min();
            self.rows.put(key::by_time(stream.id, row.due_ms, &label.id), &(slot, label.id.clone()));
        }
        self.rows.put(key::counts(stream.id), &counts);
        Ok(())
    }

    pub(super) fn remove_delayed(&mut self, slot: Slot, row: &DelayedRow) -> Step {
        self.rows.delete(slot.key());
        self.head.delayed -= u64::from(slot.shard.is_none());
        let Some(label) = &row.label else { return Ok(()) };
        let (stream, mut totals) = (row.place.0, self.rows.delayed_totals()?);
        *totals.count_of(label) -= 1;
        if let Some(shard) = slot.shard
            && totals.firsts.get(&shard) == Some(&(slot.due_ms, slot.number))
        {
            let next = self.rows.first_key(slot.key().onwards(1))?;
            totals.firsts.remove(&shard);
            totals.firsts.extend(next.map(|key| (shard, time_and_number(&key))));
        }
        self.rows.put(key::totals(), &totals);
        self.rows.delete(key::by_id(label.kind(), stream, &label.id));
        let mut counts = self.rows.get(&key::counts(stream))?.unwrap_or_default();
        if label.schedule.is_some() {
            counts.schedules -= 1;
        } else {
            counts.records -= 1;
            let own = key::by_time(stream, row.due_ms, &label.id);
            self.rows.delete(own.clone());
            if counts.first.as_ref().is_some_and(|(due_ms, id)| (*due_ms, id) == (row.due_ms, &label.id)) {
                let next = if counts.records > 0 { self.rows.first(own.onwards(1))? } else { None };
                counts.first = next.map(|(next, id)| (next.due_ms, id));
            }
        }
        if counts.records + counts.schedules == 0 {
            self.rows.delete(key::counts(stream));
        } else {
            self.rows.put(key::counts(stream), &counts);
        }
        Ok(())
    }

    /// Removes up to `limit` rows of a deleted stream. Returns whether more may remain.
    pub(super) fn dismantle_delayed(&mut self, stream: u64, limit: usize) -> Step<bool> {
        self.purge(key::untaken_from((stream, 0)).onwards(2))?;
        let Some(counts) = self.rows.get(&key::counts(stream))? else { return Ok(false) };
        let slots: Vec<Slot> = match &counts.first {
            Some((due_ms, id)) => {
                let records = self.rows.take(key::by_time(stream, *due_ms, id).onwards(1), limit)?;
                records.into_iter().map(|(_, (slot, _))| slot).collect()
            }
            None => {
                let schedules =
                    self.rows.take(key::by_id(DelayedKind::Schedule, stream, "").onwards(2), limit)?;
                schedules.into_iter().map(|(_, slot)| slot).collect()
            }
        };
        for slot in &slots {
            self.remove_delayed(*slot, &self.rows.delayed_at(*slot)?)?;
        }
        Ok(counts.records + counts.schedules > slots.len() as u64)
    }
}

/// The two numbers with which the key of a [`DelayedRow`] ends.
pub(super) fn time_and_number(key: &[u8]) -> (u64, u64) {
    let both = u128::from_be_bytes(*key.last_chunk().expect("the key ends with two numbers"));
    ((both >> 64) as u64, both as u64)
}
