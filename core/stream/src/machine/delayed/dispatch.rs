//! The way of named records and schedules from shard 0 to their partitions.
//!
//! The leader reads the due rows, and makes a transaction that changes them and appends their records. The transaction
//! is refused if a row has changed meanwhile, so neither a repetition nor a deposed leader appends twice.

use std::collections::BTreeMap;

use storage::{ReadRows, StoreError};
use types::GroupId;

use super::{
    schema::{Label, NameRule, key},
    time_and_number,
};
use crate::{
    DelayedItem, DelayedKind, Dispatch, NewRecord, Partition, PartitionAction, Refusal, Schedule, Stream,
    TxnStep,
    limits::PAGE_BYTES_MAX,
    machine::{Machine, Step, require, rows::Rows, split},
};

/// Time after which the leader looks again at a schedule without a next time, in milliseconds. A later release may know
/// its zone.
const UNPLANNED_PAUSE_MS: u64 = 60 * 1_000;

/// For each shard, the wall time from which [`dispatch_page`] has work for its partitions.
pub fn dispatch_times(rows: &dyn ReadRows, first: GroupId) -> Result<BTreeMap<u32, u64>, StoreError> {
    let firsts = Rows::new(rows, first).delayed_totals()?.firsts;
    Ok(firsts.into_iter().map(|(shard, (due_ms, _))| (shard, due_ms)).collect())
}

/// The due rows that one transaction dispatches.
#[derive(Clone, Copy, Debug)]
pub struct DispatchPage {
    /// The shard of their partitions.
    pub shard: u32,
    /// The leader's wall time.
    pub now_ms: u64,
    /// Most rows, from 1.
    pub rows_max: usize,
}

/// The steps of a page's transaction. There are none while the first rows belong to a deleted stream.
pub fn dispatch_page(
    rows: &dyn ReadRows,
    first: GroupId,
    page: DispatchPage,
) -> Result<Vec<TxnStep>, StoreError> {
    Ok(split(Rows::new(rows, first).dispatch_page(page))?.unwrap_or_default())
}

impl Rows<'_> {
    fn dispatch_page(&self, DispatchPage { shard, now_ms, rows_max }: DispatchPage) -> Step<Vec<TxnStep>> {
        let Some(&(due_ms, number)) = self.delayed_totals()?.firsts.get(&shard) else {
            return Ok(Vec::new());
        };
        let (mut due, mut bytes) = (Vec::new(), 0);
        self.scan(
            key::named(shard, due_ms, number).until(key::named(shard, now_ms, u64::MAX)),
            |key, row| {
                bytes += row.batch.len();
                due.push((time_and_number(key).1, row));
                due.len() < rows_max && bytes < PAGE_BYTES_MAX
            },
        )?;
        let (shards, mut streams, mut steps) = (self.shard_row()?.shards, BTreeMap::new(), Vec::new());
        for (number, row) in due {
            let (place, rule) = (row.place, row.rule);
            let stream = match streams.get(&place.0) {
                Some(known) => known,
                None => streams.entry(place.0).or_insert(self.stream_by_id(place.0)?),
            };
            let (Some(stream), Some(mut item)) = (stream, row.into_item()) else { continue };
            let (dispatch, append) = match item.schedule.take() {
                Some(schedule) => {
                    types::planted!(let schedule = self.with_forgotten_time(schedule, place)?);
                    let (dispatch, record) = turn_of(item, number, &schedule, now_ms);
                    (dispatch, record.map(PartitionAction::AppendDue))
                }
                None if rule == Some(NameRule::Unique) => {
                    // The put may have come before shard 0 knew the offset of the last job. That job then stands for it.
                    let (name, untaken_from) = (item.id.clone(), self.untaken_from(stream, place)?);
                    let append = PartitionAction::AppendUnique { name, record: item.record, untaken_from };
                    let append = (!self.job_waits(stream, &item.id)?).then_some(append);
                    (Dispatch::Record { name: item.id, number }, append)
                }
                None => (
                    Dispatch::Record { name: item.id, number },
                    Some(PartitionAction::AppendDue(item.record)),
                ),
            };
            let actions = [Some(PartitionAction::Dispatch(dispatch)), append];
            let step =
                |action| TxnStep::routed(Partition::new(&stream.name, place.1), stream.route(shards), action);
            steps.extend(actions.into_iter().flatten().map(step));
        }
        Ok(steps)
    }
}

#[cfg(feature = "planted")]
impl Rows<'_> {
    fn with_forgotten_time(
        &self,
        mut schedule: Schedule,
        place: crate::machine::schema::Place,
    ) -> Step<Schedule> {
        let term = self.get(&crate::machine::schema::key::head())?.map(|head| head.term);
        if has_bug!(NewLeaderFiresAgain) && term != Some(self.log(place)?.term) {
            let timing = schedule.timing.clone();
            let again = |until_ms: u64| crate::OwedTimes { timing, from_ms: until_ms - 1, until_ms };
            schedule.owed = schedule.last_ms.map(again).or(schedule.owed);
        }
        Ok(schedule)
    }
}

/// The turn of a schedule, with its record if a time has come.
fn turn_of(
    item: DelayedItem,
    number: u64,
    schedule: &Schedule,
    now_ms: u64,
) -> (Dispatch, Option<NewRecord>) {
    // An owed time is not above `done_until_ms`, but may be above the time of a leader whose clock is behind.
    let now_ms = now_ms.max(schedule.done_until_ms);
    let mut times = schedule.upcoming(now_ms).peekable();
    let due_ms = times.next_if(|due_ms| *due_ms <= now_ms);
    let unplanned_ms = if schedule.is_paused { u64::MAX } else { now_ms.saturating_add(UNPLANNED_PAUSE_MS) };
    let dispatch = Dispatch::Schedule {
        name: item.id.clone(),
        number,
        done_until_ms: schedule.done_until_ms,
        has_owed: schedule.owed.is_some(),
        fired: due_ms.map(|due_ms| (due_ms, now_ms)),
        wake_ms: times.next().unwrap_or(unplanned_ms),
    };
    (dispatch, due_ms.map(|due_ms| item.into_run(Some(due_ms))))
}

impl Machine<'_> {
    pub(in crate::machine) fn dispatch(
        &mut self,
        stream: &Stream,
        partition: u32,
        dispatch: Dispatch,
    ) -> Step {
        let (kind, name, expected) = match &dispatch {
            Dispatch::Record { name, number } => (DelayedKind::Record, name, (*number, 0)),
            Dispatch::Schedule { name, number, done_until_ms, .. } => {
                (DelayedKind::Schedule, name, (*number, *done_until_ms))
            }
            Dispatch::Appended { name, offset } => {
                return self.note_unique_job(stream, name, partition, *offset);
            }
        };
        let found = self.rows.find_delayed(kind, stream.id, name)?;
        let Some((slot, mut row)) = found.filter(|(slot, _)| (slot.number, slot.done_until_ms) == expected)
        else {
            types::mark!("dispatch_outdated");
            return require(has_bug!(CancelAfterDue) && kind == DelayedKind::Record, Refusal::Taken);
        };
        self.remove_delayed(slot, &row)?;
        if let (
            Dispatch::Schedule { has_owed, fired, wake_ms, .. },
            Some(Label { schedule: Some(schedule), .. }),
        ) = (dispatch, &mut row.label)
        {
            let is_current = schedule.owed.take().is_some() == has_owed;
            require(is_current || has_bug!(NewLeaderFiresAgain), Refusal::Taken)?;
            if let Some((due_ms, now_ms)) = fired {
                types::mark!("schedule_fired");
                (schedule.last_ms, schedule.done_until_ms) = (Some(due_ms), now_ms);
            }
            row.due_ms = wake_ms;
            self.insert_delayed(stream, slot.number, &row)?;
        }
        Ok(())
    }
}
