//! The way of named records and schedules from shard 0 to their partitions.
//!
//! The leader reads the due rows, and makes a transaction that changes them and appends their records. The transaction
//! is refused if a row has changed meanwhile, so neither a repetition nor a deposed leader appends twice.

use std::collections::BTreeMap;

use storage::ReadRows;
use types::GroupId;

use super::schema::{DelayedRow, Label, NameRule, Totals, key, time_and_number};
use super::{find, insert, remove, schedules, unique};
use crate::limits::PAGE_BYTES_MAX;
use crate::machine::base::{Entry, Read, Rows, Step, require};
use crate::machine::catalog;
use crate::{DelayedKind, Dispatch, Partition, PartitionAction, Refusal, Stream, TxnStep};

/// For each shard, the wall time from which [`dispatch_page`] has work for its partitions.
pub fn dispatch_times(rows: &dyn ReadRows, first: GroupId) -> Read<BTreeMap<u32, u64>> {
    let firsts = Totals::read(&Rows::new(rows, first))?.firsts;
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
pub fn dispatch_page(rows: &dyn ReadRows, first: GroupId, page: DispatchPage) -> Read<Vec<TxnStep>> {
    let DispatchPage { shard, now_ms, rows_max } = page;
    let rows = &Rows::new(rows, first);
    let Some(&(due_ms, number)) = Totals::read(rows)?.firsts.get(&shard) else { return Ok(Vec::new()) };
    let mut due = Vec::new();
    let mut bytes = 0;
    rows.scan(key::named(shard, due_ms, number).until(key::named(shard, now_ms, u64::MAX)), |key, row| {
        bytes += row.batch.len();
        due.push((time_and_number(key).1, row));
        due.len() < rows_max && bytes < PAGE_BYTES_MAX
    })?;
    let shards = catalog::shard_count(rows)?;
    let mut streams = BTreeMap::new();
    let mut steps = Vec::new();
    for (number, row) in due {
        let DelayedRow { place, rule, .. } = row;
        let stream = match streams.get(&place.0) {
            Some(known) => known,
            None => streams.entry(place.0).or_insert(catalog::by_id(rows, place.0)?),
        };
        let (Some(stream), Some(mut item)) = (stream, row.into_item()) else { continue };
        let (dispatch, append) = match item.schedule.take() {
            Some(schedule) => {
                types::planted!(let schedule = with_forgotten_time(rows, schedule, place)?);
                schedules::fire(item, number, &schedule, now_ms)
            }
            None if rule == Some(NameRule::Unique) => {
                // The put may have come before shard 0 knew the offset of the last job. That job then stands for it.
                let taken = unique::taken_jobs(rows, stream, place, &item.id)?;
                let append =
                    PartitionAction::AppendUnique { name: item.id.clone(), record: item.record, taken };
                let append = (!unique::job_waits(rows, stream, &item.id)?).then_some(append);
                (Dispatch::Record { name: item.id, number }, append)
            }
            None => {
                (Dispatch::Record { name: item.id, number }, Some(PartitionAction::AppendDue(item.record)))
            }
        };
        let step =
            |action| TxnStep::routed(Partition::new(&stream.name, place.1), stream.route(shards), action);
        steps.extend([PartitionAction::Dispatch(dispatch)].into_iter().chain(append).map(step));
    }
    Ok(steps)
}

#[cfg(feature = "planted")]
fn with_forgotten_time(
    rows: &Rows<'_>,
    mut schedule: crate::Schedule,
    place: (u64, u32),
) -> Read<crate::Schedule> {
    use crate::machine::{base::Head, partitions::Log};
    let term = Head::read(rows)?.term;
    if has_bug!(NewLeaderFiresAgain) && term != Log::read(rows, place)?.term() {
        let timing = schedule.timing.clone();
        let again = |until_ms: u64| crate::MissedTimes { timing, from_ms: until_ms - 1, until_ms };
        schedule.missed = schedule.last_ms.map(again).or(schedule.missed);
    }
    Ok(schedule)
}

/// Removes a dispatched record, or moves a schedule to its next time.
pub fn dispatch(entry: &mut Entry<'_>, stream: &Stream, partition: u32, dispatch: Dispatch) -> Step {
    // A schedule keeps its number when it fires, so its time tells a repetition.
    let (kind, name, expected) = match &dispatch {
        Dispatch::Record { name, number } => (DelayedKind::Record, name, (*number, 0)),
        Dispatch::Schedule { name, number, handled_until_ms, .. } => {
            (DelayedKind::Schedule, name, (*number, *handled_until_ms))
        }
        Dispatch::Appended { name, offset } => {
            return unique::keep_name(entry, stream, name, partition, *offset);
        }
    };
    let found = find(entry, kind, stream.id, name)?;
    let Some((slot, mut row)) = found.filter(|(slot, _)| (slot.number, slot.handled_until_ms) == expected)
    else {
        types::mark!("dispatch_outdated");
        return require(has_bug!(CancelAfterDue) && kind == DelayedKind::Record, Refusal::Taken);
    };
    remove(entry, slot, &row)?;
    if let Dispatch::Schedule { has_missed, fired, wake_ms, .. } = dispatch
        && let Some(Label { schedule: Some(schedule), .. }) = &mut row.label
    {
        // A missed time may fire without moving `handled_until_ms`, so its absence tells the repetition.
        let is_current = schedule.missed.take().is_some() == has_missed;
        require(is_current || has_bug!(NewLeaderFiresAgain), Refusal::Taken)?;
        if let Some((due_ms, now_ms)) = fired {
            types::mark!("schedule_fired");
            schedule.last_ms = Some(due_ms);
            schedule.handled_until_ms = now_ms;
        }
        row.due_ms = wake_ms;
        insert(entry, stream, slot.number, &row)?;
    }
    Ok(())
}
