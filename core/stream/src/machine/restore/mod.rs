//! The restore of streams from the records of a backup.
//!
//! A stream is *hidden* until the restore ends. It has an ID and partitions, but no row under its name and no timers,
//! so nothing appends to it, reads it or removes its records. The records may be forged: each step checks everything
//! that later entries rely on.

mod clients;
mod partitions;

pub(super) use partitions::intact_header;

use super::{
    Machine, Step, delayed,
    export::last_number,
    require,
    rows::Rows,
    schema::{HiddenStream, RestorePhase, RestoreRow, STRAY_IDS_FROM, SpreadRow, key},
    within,
};
use crate::{
    ChangeResult, Refusal, RestoreStep, RuleSet, Stream,
    limits::{DELAYED_MAX, NAME_BYTES_MAX},
    validate_name,
};

/// Distance by which IDs and fencing tokens jump, since clients may have some from after the backup.
pub(super) const IDS_SKIPPED: u64 = 1_000_000_000;
/// Highest ID, version, offset or clock reading in a backup. Sums of such numbers fit into an `i64`.
pub(super) const NUMBER_MAX: u64 = 1 << 60;
/// Number of changed rows after which a `Finish` stops.
const FINISH_ROWS: usize = 2_048;
/// Most bytes of delayed records that one `Finish` moves.
const FINISH_BYTES: usize = 2 * 1024 * 1024;

/// Refuses a record that no export writes.
pub(super) fn check(holds: bool, problem: &str) -> Step {
    if holds { Ok(()) } else { Err(Refusal::inconsistent(problem).into()) }
}

impl Rows<'_> {
    /// The answer to [`crate::Query::RestoredId`]. The new ID selects the same shards as the old ID.
    pub(super) fn restored_id(&self, id: u64) -> Step<u64> {
        check(id <= NUMBER_MAX, "a stream's ID is too high")?;
        let (restore, mut found) = (self.get(&key::restore())?.ok_or(Refusal::NoRestore)?, None);
        self.scan(key::spread(restore.id).onwards(0), |key, row| {
            found = (row.backup_id == Some(id)).then(|| last_number(key));
            found.is_none()
        })?;
        if found.is_none() && self.get(&key::spread(id))?.is_some_and(|row| row.backup_id == Some(id)) {
            let name = self.get(&key::stream_name(id))?.unwrap_or_default();
            // A visible stream with this ID is from an earlier restore, unless this restore has made it visible.
            let is_kept =
                restore.phase == RestorePhase::Finishing || self.get(&key::hidden(&name))?.is_some();
            found = is_kept.then_some(id);
        }
        let shards = u64::from(self.shard_row()?.shards);
        Ok(found.unwrap_or((STRAY_IDS_FROM + restore.id).next_multiple_of(shards) + id))
    }

    pub(super) fn hidden(&self, name: &str) -> Step<HiddenStream> {
        let missing = || Refusal::Inconsistent(format!("the restore has not created the stream {name:?}"));
        validate_name(name).map_err(Refusal::inconsistent)?;
        Ok(self.get(&key::hidden(name))?.ok_or_else(missing)?)
    }
}

impl Machine<'_> {
    pub(super) fn restore(&mut self, backup: String, step: RestoreStep) -> Step<ChangeResult> {
        let last = self.rows.get(&key::restore())?;
        let mut restore = match (last, &step) {
            (Some(last), RestoreStep::Begin { run, .. }) if (&last.backup, last.run) == (&backup, *run) => {
                last
            }
            (last, &RestoreStep::Begin { run, last_id, producer_base, clock_ms }) => {
                check(backup.len() <= NAME_BYTES_MAX, "the backup's ID is too long")?;
                check(last_id.max(producer_base).max(clock_ms) <= NUMBER_MAX, "a counter is too high")?;
                self.discard_restore(last)?;
                // Ages cannot exceed the clock. A jump of the clock would also age the records of existing streams.
                if self.head.streams == 0 {
                    self.head.clock_ms = self.head.clock_ms.max(clock_ms);
                }
                let free_ids = (self.head.last_id + 1, last_id);
                // A jump beyond the shard's own IDs would put them ahead of its revisions, above which a later keyspace
                // begins.
                let own_jump = if self.rules >= RuleSet::Sixth { 0 } else { IDS_SKIPPED };
                self.head.last_id = (self.head.last_id + own_jump).max(last_id + IDS_SKIPPED);
                self.head.producer_base = self.head.producer_base.max(producer_base);
                let (id, clock_ms, phase) = (self.next_id(), self.head.clock_ms, RestorePhase::Receiving);
                RestoreRow { backup, run, id, phase, clock_ms, free_ids, delayed: 0 }
            }
            (Some(last), _) if last.backup == backup => last,
            _ => return Err(Refusal::NoRestore.into()),
        };
        let mut result = ChangeResult::Done;
        match step {
            RestoreStep::Finish => result = self.finish_restore(&mut restore, false)?,
            RestoreStep::FinishWithGaps => result = self.finish_restore(&mut restore, true)?,
            _ if restore.phase != RestorePhase::Receiving => {}
            RestoreStep::Begin { .. } => {}
            RestoreStep::Defaults(defaults) => {
                if self.rows.shard() == 0 && self.rows.get(&key::defaults())?.is_none() {
                    self.rows.put(key::defaults(), &defaults);
                }
            }
            RestoreStep::Stream { stream, replaces } => {
                self.restore_stream(&mut restore, *stream, replaces, false)?
            }
            RestoreStep::KeptStream(stream) => {
                // Every creation and removal of a stream counts in the version, so no row has this ID.
                let keeps_id = self.head.version == 0 && (1..=restore.free_ids.1).contains(&stream.id);
                self.restore_stream(&mut restore, *stream, false, keeps_id)?;
                if keeps_id {
                    self.rows.put(key::reshard(), &restore.id);
                }
            }
            RestoreStep::Partitions(records) => {
                records.into_iter().try_for_each(|record| self.restore_partition(record))?;
            }
            RestoreStep::Segments(records) => {
                records.into_iter().try_for_each(|record| self.restore_segment(restore.clock_ms, record))?;
            }
            RestoreStep::Blocks(run) => self.restore_blocks(run)?,
            RestoreStep::Aborted(records) => {
                records.into_iter().try_for_each(|record| self.restore_aborted(record))?;
            }
            RestoreStep::Delayed(records) => {
                for record in records {
                    self.restore_delayed(&mut restore, record)?;
                    within(
                        self.head.delayed + restore.delayed,
                        DELAYED_MAX,
                        "delayed records of a keyspace",
                    )?;
                }
            }
            RestoreStep::AllDelayed(records) => {
                records.into_iter().try_for_each(|record| match record.job_offset {
                    Some(offset) => self.restore_unique_job(&record, offset),
                    None => self.restore_delayed(&mut restore, record),
                })?;
            }
            RestoreStep::Named(records) => {
                records.into_iter().try_for_each(|record| self.restore_named(&restore, record))?;
            }
            RestoreStep::Producers(records) => {
                records.into_iter().try_for_each(|record| self.restore_producer(record))?;
            }
            RestoreStep::Groups(records) => {
                records.into_iter().try_for_each(|record| self.restore_group(record))?;
            }
            RestoreStep::Offsets(records) => {
                records.into_iter().try_for_each(|record| self.restore_offset(record))?;
            }
        }
        self.rows.put(key::restore(), &restore);
        Ok(result)
    }

    /// Removes the hidden streams and delayed records that the last restore has left.
    fn discard_restore(&mut self, last: Option<RestoreRow>) -> Step {
        let Some(last) = last else { return Ok(()) };
        for (_, hidden) in self.rows.take(key::hidden("").onwards(0), usize::MAX)? {
            self.remove_hidden(&hidden.stream)?;
        }
        self.purge(delayed::schema::key::hidden(last.id, 0, 0).onwards(1))
    }

    pub(super) fn remove_hidden(&mut self, stream: &Stream) -> Step {
        self.rows.delete(key::hidden(&stream.name));
        self.purge(key::hidden_partition((stream.id, 0)).onwards(1))?;
        self.remove_stream(stream)
    }

    fn restore_stream(
        &mut self,
        restore: &mut RestoreRow,
        mut stream: Stream,
        replaces: bool,
        keeps_id: bool,
    ) -> Step {
        validate_name(&stream.name).and(stream.contract.validate()).map_err(Refusal::inconsistent)?;
        check(
            self.rules >= RuleSet::Sixth || !stream.contract.has_groups_without_consumed(),
            "a stream has groups without cleanup = consumed",
        )?;
        check((1..=NUMBER_MAX).contains(&stream.version), "the version of a contract is out of range")?;
        check(
            stream.contract.dead_letter.as_ref() != Some(&stream.name),
            "a stream takes its own dead letters",
        )?;
        let (is_spread, is_copy) = (self.rows.is_spread(&stream)?, self.rows.shard() > 0);
        let may_spread = self.rules >= RuleSet::Third || stream.contract.setting_of_one_shard().is_none();
        let fits = if is_spread { may_spread } else { !is_copy };
        check(fits, "a stream that needs one shard is in several")?;
        if self.rows.get(&key::hidden(&stream.name))?.is_some() {
            return Ok(());
        }
        if let Some(existing) = self.rows.get(&key::stream(&stream.name))? {
            // Shard 0 has decided about a copy: it has given the name to a stream with a higher ID.
            let replaces =
                if is_copy { existing.id < stream.id && stream.id < STRAY_IDS_FROM } else { replaces };
            require(replaces, Refusal::Exists(stream.name.clone()))?;
            self.remove_stream(&existing)?;
        }
        self.head.streams += 1;
        within(self.head.streams, self.rules.limits().streams, "streams of a keyspace")?;
        let partitions = u64::from(stream.contract.partitions);
        self.head.partitions += partitions;
        within(self.head.partitions, self.rules.limits().partitions, "partitions of a keyspace")?;
        let (lowest, highest) = restore.free_ids;
        if is_copy || keeps_id {
            check(self.rows.get(&key::stream_name(stream.id))?.is_none(), "two streams have the same ID")?;
            if !is_copy {
                restore.free_ids.0 = lowest.max(stream.id + 1);
            }
            if !is_copy && is_spread {
                self.rows.put(
                    key::spread(stream.id),
                    &SpreadRow { backup_id: Some(stream.id), ..SpreadRow::default() },
                );
            }
        } else if is_spread {
            let (shards, backup_id) = (u64::from(self.rows.shard_row()?.shards), Some(stream.id));
            stream.id = self.next_id().next_multiple_of(shards) + stream.id % shards;
            self.head.last_id = stream.id;
            self.rows.put(key::spread(stream.id), &SpreadRow { backup_id, ..SpreadRow::default() });
        } else if (lowest..=highest).contains(&stream.id) {
            restore.free_ids = (stream.id + 1, highest);
        } else {
            stream.id = self.next_id();
        }
        self.rows.put(key::stream_name(stream.id), &stream.name);
        self.save_hidden(&HiddenStream { stream, missing: partitions });
        Ok(())
    }

    fn save_hidden(&mut self, hidden: &HiddenStream) {
        self.rows.put(key::hidden(&hidden.stream.name), hidden);
    }

    fn finish_restore(&mut self, restore: &mut RestoreRow, has_gaps: bool) -> Step<ChangeResult> {
        if restore.phase == RestorePhase::Receiving {
            if let Some(hidden) = self.rows.find(key::hidden("").onwards(0), |hidden| hidden.missing > 0)? {
                let problem =
                    format!("partitions or batches of the stream {:?} are missing", hidden.stream.name);
                return Err(Refusal::Inconsistent(problem).into());
            }
            restore.phase = RestorePhase::Finishing;
        }
        while let Some(HiddenStream { stream, .. }) = self.rows.first(key::hidden("").onwards(0))? {
            if self.rows.changes() >= FINISH_ROWS {
                return Ok(ChangeResult::Unfinished);
            }
            self.rows.delete(key::hidden(&stream.name));
            self.rows.put(key::stream(&stream.name), &stream);
            self.count_change(&stream)?;
            self.open_partitions(&stream, has_gaps)?;
            self.review_elsewhere(&stream)?;
        }
        // Delayed records come last, because a tick drops those whose stream is not visible.
        let (mut from, mut bytes) = (delayed::schema::key::hidden(restore.id, 0, 0), 0);
        while let Some((key, row)) = self.rows.take(from.onwards(1), 1)?.pop() {
            if self.rows.changes() >= FINISH_ROWS || bytes >= FINISH_BYTES {
                return Ok(ChangeResult::Unfinished);
            }
            bytes += row.batch.len();
            self.rows.delete(key.clone());
            from = key;
            self.adopt_delayed(row)?;
        }
        self.declare_earlier_groups();
        Ok(ChangeResult::Done)
    }
}
