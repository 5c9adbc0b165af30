//! The changes that clients make: delayed appends, puts, moves, cancellations, and those of schedules.

use super::schema::{DelayedRow, Label, NameRule, Slot, Totals, key};
use crate::{
    DelayResult, DelayedChange, Due, NewRecord, OwedTimes, RecordPosition, Refusal, RuleSet, Schedule,
    Stream, Timing, assigned_id, batch,
    limits::{DELAY_MS_MAX, DELAYED_BYTES_MAX, DELAYED_MAX, NAMED_MAX, SCHEDULE_BYTES_MAX, SCHEDULES_MAX},
    machine::{Machine, Step, append::check_key, catalog::place_of, log::check_size, schema::Place, within},
};

impl Machine<'_> {
    /// Stores the record of an append, whose time has not come.
    pub(in crate::machine) fn delay(
        &mut self,
        (stream, place): (&Stream, Place),
        record: &NewRecord,
        due_ms: u64,
        bytes_max: u64,
    ) -> Step<Option<DelayResult>> {
        let batch = batch::encode(&[record], due_ms);
        if !self.is_decided {
            self.check_delay(due_ms)?;
            within(self.head.delayed + 1, DELAYED_MAX, "delayed records of a keyspace")?;
            check_size(batch.len(), bytes_max.min(DELAYED_BYTES_MAX as u64))?;
        }
        let number = self.next_id();
        let label = self.assigned_label(place, number);
        let result = label.as_ref().map(|_| DelayResult::Assigned(number));
        let row = DelayedRow { due_ms, place, batch: batch.into(), label, rule: None };
        self.insert_delayed(stream, number, &row)?;
        Ok(result)
    }

    /// `None` under the rules that have no IDs.
    pub(super) fn assigned_label(&self, place: Place, number: u64) -> Option<Label> {
        (self.rules >= RuleSet::Fifth).then(|| Label { id: assigned_id(place.1, number), schedule: None })
    }

    fn check_delay(&self, due_ms: u64) -> Step {
        if !self.is_decided && due_ms.saturating_sub(self.wall_ms) > DELAY_MS_MAX {
            let message =
                format!("deliver_at_ms is more than a year after the current time, {}", self.wall_ms);
            let message =
                if self.rules >= RuleSet::Sixth { format!("delay_ms or {message}") } else { message };
            let refusal = Refusal::Invalid(message);
            return Err(if self.rules >= RuleSet::Fifth { refusal.about_delay() } else { refusal }.into());
        }
        Ok(())
    }

    pub(in crate::machine) fn change_delayed(
        &mut self,
        stream: &Stream,
        change: DelayedChange,
    ) -> Step<RecordPosition> {
        use DelayedChange::{
            Cancel, Debounce, DeleteSchedule, Expect, Move, MoveBy, Pause, Put, PutSchedule, Run,
        };
        let (kind, id) = change.subject();
        let old = self.rows.find_delayed(kind, stream.id, id)?;
        let mut result = DelayResult::Found(old.is_some());
        match (change, old) {
            (Put { name, record, replaces }, old) => {
                let is_unique = !replaces && self.rules >= RuleSet::Sixth;
                let row = self.record_row(stream, &name, &record, is_unique.then_some(NameRule::Unique))?;
                result = if !replaces && old.is_some() || is_unique && self.rows.job_waits(stream, &name)? {
                    DelayResult::Found(true)
                } else {
                    self.store_named(stream, old, row)?
                };
            }
            (Debounce { name, record, delay_max_ms }, old) => {
                let own_ms = self.wall_ms.saturating_add(delay_max_ms);
                let latest_ms = match old.as_ref().and_then(|(_, old)| old.rule) {
                    Some(NameRule::Latest(latest_ms)) => latest_ms.min(own_ms),
                    _ => own_ms,
                };
                let row = self.record_row(stream, &name, &record, Some(NameRule::Latest(latest_ms)))?;
                result = self.store_named(stream, old, row)?;
            }
            (PutSchedule { name, timing, record }, old) => {
                let (schedule, due_ms) = self.redefined(old.as_ref().map(|(_, row)| row), timing);
                let label = Label { id: name, schedule: Some(schedule) };
                // The timestamp is replaced in each record. A fixed one makes a repeated put recognizable.
                let record = NewRecord { timestamp_ms: Some(0), ..record };
                let row = named_row(stream, label, &record, due_ms, SCHEDULE_BYTES_MAX)?;
                if old.as_ref().is_none_or(|(_, old)| *old != row) {
                    self.replace_named(stream, old, &row)?;
                }
            }
            (Move { due_ms, .. }, old) => result = self.move_delayed(stream, old, Due::At(due_ms))?,
            (MoveBy { delay_ms, not_before_ms, .. }, old) => {
                result = self.move_delayed(stream, old, Due::After { delay_ms, not_before_ms })?;
            }
            (Expect { id, tag, .. }, old) => {
                if old.and_then(|(_, row)| row.into_item()).is_some_and(|item| item.tag() != tag) {
                    return Err(Refusal::Replaced(id).into());
                }
            }
            (Pause { is_paused, .. }, Some(old)) => self.pause(stream, old, is_paused)?,
            (Cancel { .. } | DeleteSchedule { .. }, Some((slot, row))) => {
                types::mark!("delayed_record_cancelled");
                self.remove_delayed(slot, &row)?;
                self.note_removal()?;
            }
            (Pause { .. } | Cancel { .. } | DeleteSchedule { .. }, None) | (Run { .. }, _) => {}
        }
        Ok(RecordPosition { partition: 0, offset: None, delay: Some(result) })
    }

    fn record_row(
        &self,
        stream: &Stream,
        name: &str,
        record: &NewRecord,
        rule: Option<NameRule>,
    ) -> Step<DelayedRow> {
        let mut due_ms = record.due.time_ms(self.wall_ms);
        self.check_delay(due_ms)?;
        if let Some(NameRule::Latest(latest_ms)) = rule {
            due_ms = due_ms.min(latest_ms);
        }
        let label = Label { id: name.to_owned(), schedule: None };
        Ok(DelayedRow { rule, ..named_row(stream, label, record, due_ms, DELAYED_BYTES_MAX)? })
    }

    fn is_due_now(&self, row: &DelayedRow) -> bool {
        self.rules >= RuleSet::Sixth && row.due_ms <= self.wall_ms
    }

    /// Stores a named record in the place of `old`, or appends it if it is due. With several shards, only a dispatch can
    /// reach every partition, and wait for its holds.
    fn store_named(
        &mut self,
        stream: &Stream,
        old: Option<(Slot, DelayedRow)>,
        row: DelayedRow,
    ) -> Step<DelayResult> {
        let (is_found, is_due) = (old.is_some(), self.is_due_now(&row));
        if !is_found && !self.is_consuming {
            self.rows.check_queue_room(stream, row.place.1)?;
        }
        if !is_due || self.rows.shard_row()?.shards > 1 {
            self.replace_named(stream, old, &row)?;
            return Ok(if is_due {
                DelayResult::Dispatching { is_found, due_ms: row.due_ms }
            } else {
                DelayResult::Found(is_found)
            });
        }
        if let Some((slot, old)) = old {
            self.remove_delayed(slot, &old)?;
            self.note_removal()?;
        }
        self.append_row(stream, row)?;
        Ok(DelayResult::Found(is_found))
    }

    /// Appends the record of a row that is not stored any more.
    pub(super) fn append_row(&mut self, stream: &Stream, row: DelayedRow) -> Step {
        types::mark!("delayed_record_appended");
        let mut log = self.rows.log(row.place)?;
        let offset = self.append_batch(&stream.contract, &mut log, row.batch.into())?.offset;
        match (row.rule, row.label) {
            (Some(NameRule::Unique), Some(label)) => {
                self.note_unique_job(stream, &label.id, row.place.1, offset)
            }
            _ => Ok(()),
        }
    }

    /// Stores a named row under a new number, so that a dispatch of the old row is refused.
    pub(super) fn replace_named(
        &mut self,
        stream: &Stream,
        old: Option<(Slot, DelayedRow)>,
        row: &DelayedRow,
    ) -> Step {
        if let Some((slot, old)) = old {
            self.remove_delayed(slot, &old)?;
        } else if row.label.as_ref().is_some_and(|label| label.schedule.is_some()) {
            within(self.rows.delayed_totals()?.schedules + 1, SCHEDULES_MAX, "schedules of a keyspace")?;
        } else {
            within(self.rows.delayed_totals()?.named + 1, NAMED_MAX, "named records of a keyspace")?;
        }
        let number = self.next_id();
        self.insert_delayed(stream, number, row)
    }

    fn move_delayed(
        &mut self,
        stream: &Stream,
        old: Option<(Slot, DelayedRow)>,
        due: Due,
    ) -> Step<DelayResult> {
        let due_ms = due.time_ms(self.wall_ms);
        self.check_delay(due_ms)?;
        let Some((slot, old)) = old else { return Ok(DelayResult::Found(false)) };
        let mut row = DelayedRow { due_ms, ..old.clone() };
        if let Some(record) = old.new_record().filter(|record| record.timestamp_ms == Some(old.due_ms)) {
            row.batch = batch::encode(&[&NewRecord { timestamp_ms: None, ..record }], due_ms).into();
        }
        if slot.shard.is_some() {
            return self.store_named(stream, Some((slot, old)), row);
        }
        self.remove_delayed(slot, &old)?;
        if self.is_due_now(&row) {
            self.append_row(stream, row)?;
        } else {
            self.insert_delayed(stream, slot.number, &row)?;
        }
        self.note_removal().map(|()| DelayResult::Found(true))
    }

    /// A schedule with this timing in the place of `old`, and the time of the leader's next look at it.
    fn redefined(&self, old: Option<&DelayedRow>, timing: Timing) -> (Schedule, u64) {
        match old.and_then(|row| Some((row.label.as_ref()?.schedule.clone()?, row.due_ms))) {
            Some((old, due_ms)) if old.timing == timing => (old, due_ms),
            Some((old, due_ms)) => self.restarted(Schedule { timing, ..self.with_owed(old, due_ms) }),
            None => self.restarted(Schedule {
                timing,
                is_paused: false,
                done_until_ms: 0,
                last_ms: None,
                owed: None,
            }),
        }
    }

    /// Notes the times up to now, if the leader's look at them is due. Earlier owed times stand for these too.
    fn with_owed(&self, mut schedule: Schedule, due_ms: u64) -> Schedule {
        if due_ms <= self.wall_ms && !schedule.is_paused && schedule.done_until_ms < self.wall_ms {
            let (timing, from_ms) = (schedule.timing.clone(), schedule.done_until_ms);
            schedule.owed.get_or_insert(OwedTimes { timing, from_ms, until_ms: self.wall_ms });
        }
        schedule
    }

    /// A schedule whose times begin after now, and the time of the leader's next look at it.
    pub(super) fn restarted(&self, schedule: Schedule) -> (Schedule, u64) {
        let due_ms = if schedule.is_paused && schedule.owed.is_none() { u64::MAX } else { self.wall_ms };
        (Schedule { done_until_ms: schedule.done_until_ms.max(self.wall_ms), ..schedule }, due_ms)
    }

    fn pause(&mut self, stream: &Stream, (slot, old): (Slot, DelayedRow), is_paused: bool) -> Step {
        let mut row = old.clone();
        if let Some(Label { schedule: Some(schedule), .. }) = &mut row.label
            && schedule.is_paused != is_paused
        {
            (*schedule, row.due_ms) =
                self.restarted(Schedule { is_paused, ..self.with_owed(schedule.clone(), old.due_ms) });
            self.replace_named(stream, Some((slot, old)), &row)?;
        }
        Ok(())
    }

    /// No row shows a removal, so the list of a recovery's losses can only say that there was one.
    fn note_removal(&mut self) -> Step {
        let totals = Totals { removal_id: self.next_id(), ..self.rows.delayed_totals()? };
        self.rows.put(key::totals(), &totals);
        Ok(())
    }
}

/// A record without a key or a partition goes where its name would, so a replacement keeps its partition.
fn named_row(
    stream: &Stream,
    label: Label,
    record: &NewRecord,
    due_ms: u64,
    bytes_max: usize,
) -> Step<DelayedRow> {
    check_key(stream, record, None)?;
    let partitions = stream.contract.partitions;
    let partition = record.partition_among(partitions);
    let place =
        place_of(stream, partition.unwrap_or_else(|| batch::partition_of(label.id.as_bytes(), partitions)))?;
    let batch = batch::encode(&[record], due_ms);
    check_size(batch.len(), stream.contract.batch_bytes_max.min(bytes_max as u64))?;
    Ok(DelayedRow { due_ms, place, batch: batch.into(), label: Some(label), rule: None })
}
