//! Delayed records and schedules in backups, and their restore.

use backup::stream_records::{DelayedRecord, ScheduleRecord};

use super::schema::{DelayedRow, Label, NameRule, UniqueJob, key};
use crate::{
    OwedTimes, Refusal, RuleSet, Schedule, Timing, assigned_partition,
    limits::DELAYED_BYTES_MAX,
    machine::{
        Machine, Step,
        catalog::place_of,
        restore::{check, intact_header},
        schema::RestoreRow,
    },
    validate::delayed_name,
};

/// Keeps the numbers of named rows apart from the others, which a reshard numbers anew.
const NAMED_NUMBERS_FROM: u64 = 1 << 63;

pub(in crate::machine) fn backup_record(stream: String, number: u64, row: DelayedRow) -> DelayedRecord {
    let (id, schedule) = row.label.map_or((String::new(), None), |label| (label.id, label.schedule));
    let schedule = schedule.map(|Schedule { timing, is_paused, done_until_ms, last_ms, owed }| {
        let owed = owed.map(|owed| Box::new(times_record(owed.timing, owed.from_ms, Some(owed.until_ms))));
        ScheduleRecord { is_paused, owed, ..times_record(timing, done_until_ms, last_ms) }
    });
    DelayedRecord {
        stream,
        partition: row.place.1,
        due_wall_ms: row.due_ms,
        number,
        batch: row.batch,
        id,
        schedule,
        is_unique: row.rule == Some(NameRule::Unique),
        latest_wall_ms: if let Some(NameRule::Latest(latest_ms)) = row.rule { Some(latest_ms) } else { None },
        job_offset: None,
    }
}

fn times_record(timing: Timing, done_until_ms: u64, last_ms: Option<u64>) -> ScheduleRecord {
    let record = ScheduleRecord { done_until_ms, last_ms, ..ScheduleRecord::default() };
    match timing {
        Timing::Every(every_ms) => ScheduleRecord { every_ms, ..record },
        Timing::Cron { expression, zone } => ScheduleRecord { cron: expression, zone, ..record },
    }
}

fn schedule_of(record: ScheduleRecord) -> Step<Schedule> {
    let ScheduleRecord { every_ms, cron, zone, is_paused, done_until_ms, last_ms, owed } = record;
    let timing =
        if cron.is_empty() { Timing::Every(every_ms) } else { Timing::Cron { expression: cron, zone } };
    timing.validate().map_err(Refusal::inconsistent)?;
    let owed =
        owed.map(|owed| schedule_of(ScheduleRecord { owed: None, ..*owed })).transpose()?.map(|owed| {
            OwedTimes {
                timing: owed.timing,
                from_ms: owed.done_until_ms,
                until_ms: owed.last_ms.unwrap_or(0).min(done_until_ms),
            }
        });
    Ok(Schedule { timing, is_paused, done_until_ms, last_ms, owed })
}

impl Machine<'_> {
    /// The record's row, without a label.
    fn restored_row(&self, record: &DelayedRecord) -> Step<DelayedRow> {
        let place = place_of(&self.rows.hidden(&record.stream)?.stream, record.partition)?;
        let header = intact_header(&record.batch)?;
        check(
            header.bytes == record.batch.len()
                && header.bytes <= DELAYED_BYTES_MAX
                && (header.records, header.last_offset_delta) == (1, 0)
                && !header.is_transactional()
                && !header.is_control(),
            "a delayed batch is not one plain record",
        )?;
        Ok(DelayedRow {
            due_ms: record.due_wall_ms,
            place,
            batch: record.batch.clone(),
            label: None,
            rule: None,
        })
    }

    pub(in crate::machine) fn restore_delayed(
        &mut self,
        restore: &mut RestoreRow,
        record: DelayedRecord,
    ) -> Step {
        let mut row = self.restored_row(&record)?;
        if !record.id.is_empty() {
            let is_own = assigned_partition(&record.id) == Some(record.partition);
            check(is_own, "the ID of a delayed record is not of its partition")?;
            row.label = Some(Label { id: record.id, schedule: None });
        }
        let key = key::hidden(restore.id, row.due_ms, record.number);
        restore.delayed += u64::from(self.rows.get(&key)?.is_none());
        self.rows.put(key, &row);
        Ok(())
    }

    pub(in crate::machine) fn restore_unique_job(&mut self, record: &DelayedRecord, offset: u64) -> Step {
        let stream = self.rows.hidden(&record.stream)?.stream;
        let job = UniqueJob { place: place_of(&stream, record.partition)?, offset };
        delayed_name(&record.id).map_err(Refusal::inconsistent)?;
        check(self.rows.has_appended(job)?, "a unique job is outside its partition")?;
        self.note_unique_job(&stream, &record.id, record.partition, offset)
    }

    /// The limits of named records and schedules stop only new ones, so that a restore beside other streams succeeds.
    pub(in crate::machine) fn restore_named(&mut self, restore: &RestoreRow, record: DelayedRecord) -> Step {
        let row = self.restored_row(&record)?;
        check(self.rows.shard() == 0, "a named record is in another shard than shard 0")?;
        let is_plain =
            intact_header(&row.batch)?.codec().is_ok_and(|codec| codec == crate::batch::Codec::None);
        check(is_plain && row.record().is_some(), "a named record cannot be decoded")?;
        delayed_name(&record.id).map_err(Refusal::inconsistent)?;
        let label = Label { id: record.id, schedule: record.schedule.map(schedule_of).transpose()? };
        let key = key::hidden(restore.id, row.due_ms, record.number | NAMED_NUMBERS_FROM);
        let rule =
            record.latest_wall_ms.map(NameRule::Latest).or(record.is_unique.then_some(NameRule::Unique));
        // Entries under earlier rules have ignored these fields.
        let rule = rule.filter(|_| self.rules >= RuleSet::Sixth);
        self.rows.put(key, &DelayedRow { label: Some(label), rule, ..row });
        Ok(())
    }

    /// Adds a row of a stream that has become visible, under a new number.
    pub(in crate::machine) fn adopt_delayed(&mut self, row: DelayedRow) -> Step {
        let number = self.next_id();
        let row = DelayedRow { label: row.label.or_else(|| self.assigned_label(row.place, number)), ..row };
        let Some(label) = &row.label else {
            self.insert_unindexed(number, &row);
            return Ok(());
        };
        let Some(stream) = self.rows.stream_by_id(row.place.0)? else { return Ok(()) };
        // Only a forged backup has an ID twice.
        if let Some((slot, twin)) = self.rows.find_delayed(label.kind(), stream.id, &label.id)? {
            self.remove_delayed(slot, &twin)?;
        }
        self.insert_delayed(&stream, number, &row)
    }
}
