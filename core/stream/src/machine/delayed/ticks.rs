//! A tick's work: it appends due records with assigned IDs, indexes older records, and follows a corrected clock.

use super::{
    schema::{DelayedRow, Label, Slot, Totals, key},
    time_and_number,
};
use crate::{
    DelayedKind, RuleSet, Schedule,
    machine::{Machine, Step, holds},
};

/// Most delayed records, and most of their bytes, that one tick appends. It indexes as many.
const ROWS_PER_TICK: (usize, usize) = (1_024, 2 * 1024 * 1024);
/// Time by which a due record is put off while a transaction across shards may cancel or move it, in milliseconds.
const HELD_PAUSE_MS: u64 = 1_000;
/// A longer step back of the leader's clock is a correction, as in Vixie cron, in milliseconds.
const CORRECTION_MS: u64 = 3 * 60 * 60 * 1_000;
/// After a step back of up to this length, every schedule waits for the clock, in milliseconds. A change of the leader
/// causes shorter steps, and must repeat no time.
const SETBACK_MS: u64 = 60 * 1_000;
/// Most schedules that one tick sets back: about 4 MiB at their largest.
const CORRECTED_PER_TICK: usize = 64;

fn slot_of(key: &[u8]) -> Slot {
    let (due_ms, number) = time_and_number(key);
    Slot { shard: None, due_ms, number, done_until_ms: 0 }
}

impl Machine<'_> {
    pub(in crate::machine) fn tick_delayed(&mut self) -> Step {
        self.release_due()?;
        if self.rules < RuleSet::Fifth {
            return Ok(());
        }
        let totals = self.rows.delayed_totals()?;
        let is_unindexed = totals.assigned < self.head.delayed;
        let is_corrected = totals.done_until_ms > self.wall_ms.saturating_add(self.patience_ms(0));
        if is_unindexed {
            self.index_older(totals.unindexed_from)?;
        }
        if is_corrected {
            self.follow_correction()?;
        }
        // The next tick follows at once, and continues.
        if is_unindexed || is_corrected {
            self.head.due_wall_ms = self.head.due_wall_ms.min(self.wall_ms);
        }
        Ok(())
    }

    fn release_due(&mut self) -> Step {
        let (mut records, mut bytes) = ROWS_PER_TICK;
        let mut from = key::delayed(self.head.due_wall_ms, 0);
        while self.head.due_wall_ms <= self.wall_ms && records > 0 && bytes > 0 {
            let first = self.rows.take(from.onwards(0), 1)?.pop();
            self.head.due_wall_ms = first.as_ref().map_or(u64::MAX, |(_, row)| row.due_ms);
            let Some((key, row)) = first.filter(|_| self.head.due_wall_ms <= self.wall_ms) else { break };
            let slot = slot_of(&key.into_bytes());
            from = slot.key();
            self.remove_delayed(slot, &row)?;
            (records, bytes) = (records - 1, bytes.saturating_sub(row.batch.len()));
            let Some(stream) = self.rows.stream_by_id(row.place.0)? else { continue };
            let is_held =
                |label: &Label| (self.is_held)(&holds::delayed(&stream.name, &label.id).into_bytes());
            if row.label.as_ref().is_some_and(is_held) {
                types::mark!("held_record_put_off");
                let due_ms = self.wall_ms.saturating_add(HELD_PAUSE_MS);
                self.insert_delayed(&stream, slot.number, &DelayedRow { due_ms, ..row })?;
            } else {
                self.append_row(&stream, row)?;
            }
        }
        Ok(())
    }

    /// Gives IDs to the records from before the fifth set of rules, and removes those of deleted streams. A search that
    /// reaches the end begins again, since a new leader may use the earlier rules until it knows the cluster's version.
    fn index_older(&mut self, mut from: (u64, u64)) -> Step {
        let (mut records, mut bytes) = ROWS_PER_TICK;
        while records > 0 && bytes > 0 {
            let Some((key, row)) = self.rows.take(key::delayed(from.0, from.1).onwards(0), 1)?.pop() else {
                from = (0, 0);
                break;
            };
            let slot = slot_of(&key.into_bytes());
            from = (slot.due_ms, slot.number + 1);
            (records, bytes) = (records - 1, bytes.saturating_sub(row.batch.len()));
            if row.label.is_none() {
                self.remove_delayed(slot, &row)?;
                if let Some(stream) = self.rows.stream_by_id(row.place.0)? {
                    let label = self.assigned_label(row.place, slot.number);
                    self.insert_delayed(&stream, slot.number, &DelayedRow { label, ..row })?;
                }
            }
        }
        self.rows.put(key::totals(), &Totals { unindexed_from: from, ..self.rows.delayed_totals()? });
        Ok(())
    }

    /// The longest step back of the clock for which a schedule with this interval waits. So it repeats a time only where
    /// it would otherwise be silent for more than an interval.
    fn patience_ms(&self, interval_ms: u64) -> u64 {
        if self.rules >= RuleSet::Sixth {
            interval_ms.clamp(SETBACK_MS, CORRECTION_MS)
        } else {
            CORRECTION_MS
        }
    }

    /// Lets the schedules continue from now that have followed a clock too far into the future.
    fn follow_correction(&mut self) -> Step {
        let (least_ms, mut ahead, mut done_until_ms) = (self.patience_ms(0), Vec::new(), 0);
        let is_ahead = |time_ms: u64| time_ms > self.wall_ms.saturating_add(least_ms);
        for (_, slot) in self.rows.take(key::by_id(DelayedKind::Schedule, 0, "").onwards(1), usize::MAX)? {
            let mut time_ms = slot.done_until_ms;
            if is_ahead(time_ms) && ahead.len() < CORRECTED_PER_TICK {
                let row = self.rows.delayed_at(slot)?;
                let schedule = row.label.as_ref().and_then(|label| label.schedule.as_ref());
                let interval_ms =
                    schedule.and_then(|schedule| schedule.timing.interval_ms()).unwrap_or(CORRECTION_MS);
                // The schedule counts with the time at which a further step back concerns it.
                time_ms = time_ms.saturating_sub(self.patience_ms(interval_ms) - least_ms);
                if is_ahead(time_ms) {
                    ahead.push((slot, row));
                    continue;
                }
            }
            done_until_ms = time_ms.max(done_until_ms);
        }
        self.rows.put(key::totals(), &Totals { done_until_ms, ..self.rows.delayed_totals()? });
        for (slot, old) in ahead {
            let mut row = old.clone();
            if let Some(Label { schedule: Some(schedule), .. }) = &mut row.label {
                (*schedule, row.due_ms) =
                    self.restarted(Schedule { done_until_ms: 0, owed: None, ..schedule.clone() });
            }
            match self.rows.stream_by_id(old.place.0)? {
                Some(stream) => self.replace_named(&stream, Some((slot, old)), &row)?,
                None => self.remove_delayed(slot, &old)?,
            }
        }
        Ok(())
    }
}
