//! Jobs in backups, restores and recoveries. All of them keep finished jobs, attempts, waits, tokens and labels.

use backup::stream_records::{JobsRecord, OffsetRecord, QueueRecord};
use storage::StoreError;

use super::schema::{Label, Queue, Span, key};
use crate::limits::{JOB_DELAY_MS_MAX, JOB_ERROR_BYTES_MAX, JOB_KEY_BYTES_MAX, NAME_BYTES_MAX};
use crate::machine::base::{Entry, Output, Place, Source, Step, check};
use crate::machine::groups::{Group, Progress};
use crate::machine::partitions;
use crate::{JobHolder, JobKey, JobState, Refusal};

/// Most spans of jobs in one record of an offset. A span has up to 2 KiB.
const SPANS_PER_RECORD: usize = 32;

/// Writes a group's offset, once for each portion of its jobs.
pub fn export<E: From<StoreError>>(
    source: &Source<'_>,
    (group, place): (&Group, Place),
    offset: OffsetRecord,
    out: &mut Output<'_, E>,
) -> Result<(), E> {
    let committed = offset.next.unwrap_or(0);
    let queue = match source.rows.get(&key::queue(group.id(), place))? {
        Some(queue) => queue,
        // A restore refuses a shared group's offset without a queue, since an old command line drops the queue.
        None if group.summary().is_shared() => Queue { next: committed, ..Queue::default() },
        None => return out.push(&offset),
    };
    let Queue { id, next, removed, has_workers, .. } = queue;
    let flow = queue.flow_record(source.clock_ms);
    let record = |jobs, keys| OffsetRecord {
        queue: Some(QueueRecord { next, removed, has_workers, jobs, flow: flow.clone(), keys }),
        ..offset.clone()
    };
    let mut jobs = Vec::new();
    // The spans that a reset has skipped end at or below the committed offset.
    source.each(key::span(id, committed).next().onwards(1), |_, span| -> Result<(), E> {
        if jobs.len() == SPANS_PER_RECORD {
            out.push(&record(std::mem::take(&mut jobs), Vec::new()))?;
        }
        let Span { offsets, state, due_ms, attempts, token, holder, error, label } = span;
        jobs.push(JobsRecord {
            start: offsets.start,
            end: offsets.end,
            state: state as u32,
            due_in_ms: due_ms.saturating_sub(source.clock_ms),
            attempts,
            token,
            take_id: holder.as_ref().and_then(|holder| holder.take_id),
            member: holder.map(|holder| holder.member),
            error,
            snoozes_key: label == Label::Snoozing,
            key: if let Label::Key(key) = label { key.0 } else { None },
        });
        Ok(())
    })?;
    out.push(&record(jobs, Vec::new()))?;
    // The keys follow their jobs, since a key without jobs forgets its breaker.
    queue.export_keys(source, |keys| out.push(&record(Vec::new(), keys)))
}

/// Restores a queue, and some of its jobs. A repetition can only lower `next`.
pub fn restore(entry: &mut Entry<'_>, progress: &Progress, record: QueueRecord) -> Step {
    let QueueRecord { next, removed, has_workers, jobs, flow, keys } = record;
    check(progress.next() <= next, "a group has committed jobs that it has not taken")?;
    types::planted!(let next = if has_bug!(RestoreDropsDone) { progress.next() } else { next });
    let stored = entry.get(&key::queue(progress.group(), progress.place()))?;
    let mut queue =
        stored.unwrap_or_else(|| Queue { removed, has_workers, ..Queue::new(entry, progress, next) });
    if next < queue.next {
        queue.finish(entry, next..queue.next)?;
        queue.next = next;
    }
    queue.restore_flow(entry, flow)?;
    for record in jobs {
        let JobsRecord {
            start,
            end,
            state,
            due_in_ms,
            attempts,
            token,
            member,
            take_id,
            error,
            key,
            snoozes_key,
        } = record;
        let state =
            *JobState::ALL.get(state as usize).ok_or(Refusal::inconsistent("a job's state is unknown"))?;
        check(
            progress.next() <= start
                && token <= entry.head.last_id
                && due_in_ms <= JOB_DELAY_MS_MAX
                && member.as_ref().is_none_or(|member| member.len() <= NAME_BYTES_MAX)
                && error.as_ref().is_none_or(|error| error.len() <= JOB_ERROR_BYTES_MAX)
                && key.as_ref().is_none_or(|key| key.len() <= JOB_KEY_BYTES_MAX),
            "a job's offset, token, time, worker, error or key is out of range",
        )?;
        let offsets = start..end.min(queue.next);
        // A span that overlaps a stored one is a repetition, or forged.
        if queue.span_from(entry, start)?.is_none_or(|other| other.offsets.start >= offsets.end) {
            let has_time = !matches!(state, JobState::Waiting | JobState::Dead);
            let due_ms = entry.head.clock_ms + if has_time { due_in_ms } else { 0 };
            let holder = member.map(|member| JobHolder { member, take_id });
            let key = key.filter(|_| state != JobState::Running || !has_bug!(RestoreDropsLabels));
            let cursor = queue.keys().map_or(0, |keys| keys.cursor);
            let label = match (start < cursor, snoozes_key) {
                (true, _) => Label::Key(JobKey(key)),
                (false, true) => Label::Snoozing,
                (false, false) => Label::Unknown,
            };
            check(start >= cursor || offsets.end <= cursor, "only some jobs of a range have a key")?;
            queue.add(entry, &Span { offsets, state, due_ms, attempts, token, holder, error, label })?;
        }
    }
    keys.into_iter().try_for_each(|key| queue.restore_key(entry, key))?;
    Ok(queue.save(entry)?)
}

/// Lets the jobs that were taken after a recovery's gaps opened follow their records. No worker knows their new offsets.
pub fn cross_gaps(entry: &mut Entry<'_>) -> Step {
    for mut queue in entry.all(key::queue(0, (0, 0)).onwards(0))? {
        queue.first_token = entry.head.last_id + 1;
        if let Some(gap) = partitions::open_gap(entry, queue.place)?.filter(|gap| queue.next > gap.start) {
            while queue.tail.skipped.is_some() {
                queue.remove_skipped(entry)?;
            }
            // All spans leave before the first returns, since a moved span may land on one that has not moved yet.
            let mut moved = Vec::new();
            while let Some(span) = queue.span_from(entry, gap.start)? {
                moved.push(queue.cut(entry, span, gap.start..u64::MAX)?);
            }
            let by = gap.end - gap.start;
            queue.next += by;
            if let Some(keys) = &mut queue.tail.keys {
                keys.cursor += if keys.cursor > gap.start { by } else { 0 };
                keys.untouched = queue.next..u64::MAX;
            }
            for span in moved {
                queue
                    .add(entry, &Span { offsets: span.offsets.start + by..span.offsets.end + by, ..span })?;
            }
        }
        queue.save(entry)?;
    }
    Ok(())
}
