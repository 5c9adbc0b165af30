//! Queries about the jobs of shared groups: for clients, and for the higher parts.

use std::ops::Range;

use super::schema::{Queue, key};
use super::{flow::Gate, key_queries};
use crate::limits::OPEN_JOBS_MAX;
use crate::machine::base::{Head, Place, Read, Rows, Step, TICK_EVERY_MS, any_of};
use crate::machine::{catalog, groups, partitions};
use crate::{
    Bounds, FlowState, JobAnswer, JobQuery, JobSource, JobSpan, JobState, Partition, PartitionJobs,
    QueueState, Stream,
};

/// Most spans of a page.
const PAGE_SPANS: usize = 128;

pub fn answer(rows: &Rows<'_>, group: &str, query: &JobQuery) -> Step<JobAnswer> {
    let queue_at = |at: &Partition| -> Step<Queue> {
        Ok(Queue::read(rows, groups::shared(rows, group)?.id(), partitions::any(rows, at)?.1.place())?)
    };
    let ids_of = |stream: &str| -> Step<(u64, u64)> {
        let (id, stream) = (groups::shared(rows, group)?.id(), catalog::stream(rows, stream)?);
        groups::check_known(rows, group, &stream).map(|()| (id, stream.id))
    };
    Ok(match query {
        JobQuery::Streams => {
            let mut names = Vec::new();
            for id in groups::shared(rows, group)?.stream_ids() {
                names.extend(catalog::by_id(rows, id)?.map(|stream| stream.name));
            }
            JobAnswer::Streams(names)
        }
        JobQuery::Queues { sources } => states(rows, group, sources)?,
        JobQuery::Keys { stream, from, reason, limit } => {
            key_queries::keys(rows, ids_of(stream)?, from, *reason, *limit as usize)?
        }
        JobQuery::Overrides { stream, after } => key_queries::overrides(rows, ids_of(stream)?, after)?,
        JobQuery::Settings => {
            let Some(group) = groups::find(rows, group)? else { return Ok(JobAnswer::Settings([].into())) };
            group.check_shareable(rows)?;
            JobAnswer::Settings(group.settings(rows)?.unwrap_or_default())
        }
        JobQuery::Full { stream } => {
            JobAnswer::Full(partitions::is_queue_full(rows, &catalog::stream(rows, stream)?)?)
        }
        JobQuery::Spans { at, state, from } => {
            let queue = queue_at(at)?;
            groups::check_known(rows, group, &catalog::stream(rows, &at.stream)?)?;
            queue.page(rows, at, *state, *from)?
        }
        JobQuery::Status { at, offset } => {
            let queue = queue_at(at)?;
            let outlasts_record =
                queue.span_at(rows, *offset)?.is_some_and(|span| span.state.outlasts_record());
            let is_finished = queue.is_finished(rows, *offset)?;
            JobAnswer::Status { stream_id: queue.place.0, is_finished, outlasts_record }
        }
    })
}

/// The state of each source's available partitions. An idle worker asks for it, and takes only if a job is ready.
fn states(rows: &Rows<'_>, group: &str, sources: &[JobSource]) -> Step<JobAnswer> {
    let group = groups::find(rows, group)?;
    if let Some(group) = &group
        && !group.awaits_first_use(rows)?
    {
        group.check_shareable(rows)?;
    }
    // A share consumer's take declares nothing, so after the last consumer a worker's take still has an effect.
    let was_of_kafka =
        group.as_ref().is_some_and(|it| it.summary().generation > 0 && it.summary().members == 0)
            && catalog::has_declarations(rows)?;
    let group = group.map_or(0, |group| group.id());
    let now_ms = Head::read(rows)?.clock_ms;
    let (mut queues, mut flows) = (Vec::new(), Vec::new());
    for source in sources {
        let stream = source.find(rows)?;
        let first = Queue::read(rows, group, (stream.id, 0))?;
        let gate = first.gate(rows, now_ms)?;
        let mut flow = gate.state(&first);
        let mut states = Vec::new();
        for partition in 0..stream.contract.partitions {
            let Some(bounds) = source.bounds_of(rows, &stream, partition)? else { continue };
            let later =
                (partition > 0).then(|| Queue::read(rows, group, (stream.id, partition))).transpose()?;
            let queue = later.as_ref().unwrap_or(&first);
            queue.add_to_state(&mut flow, now_ms);
            let mut state = queue.state(rows, bounds, &gate, now_ms)?;
            state.ready += u64::from(was_of_kafka && !stream.contract.has_named_groups());
            states.push(state);
        }
        queues.push(states);
        flows.push(flow);
    }
    // Nodes of release 0.7.0 know only the first answer, and their queues have no flow control.
    Ok(match flows.iter().all(|flow| *flow == FlowState::default()) {
        true => JobAnswer::Queues(queues),
        false => JobAnswer::QueuesWithFlow(queues, flows),
    })
}

impl Queue {
    /// The queue as the next take will find it, which first finishes the jobs below the partition's start.
    fn state(&self, rows: &Rows<'_>, bounds: Bounds, gate: &Gate, now_ms: u64) -> Read<QueueState> {
        let next = self.next.max(bounds.start);
        let mut counts = self.counts;
        let mut passed = if self.has_workers { next - self.next } else { 0 };
        for span in self.removed_spans(rows, bounds.start)? {
            let count = span.offsets.end.min(bounds.start) - span.offsets.start;
            counts[span.state] -= count;
            passed += count;
        }
        let is_limited = self.is_limited(OPEN_JOBS_MAX);
        let unread = if is_limited { 0 } else { bounds.stable.saturating_sub(next) };
        let mut ready = unread + counts[JobState::Waiting];
        // A take without jobs has an effect too, if it is the first, if it removes stale spans, or if it gets letters.
        let mut chores = u64::from(passed > 0 || !self.has_workers || self.tail.skipped.is_some());
        let keys = self.keys().filter(|_| gate.settings.is_fair);
        let needs_labels = keys.is_some() && self.needs_labels(now_ms, OPEN_JOBS_MAX);
        let mut due_for_ms = if keys.is_some() { self.ready_for_ms(rows, now_ms)? } else { 0 };
        // No append tells of the end of a limit or of a pause, or of another request's labels.
        let mut is_busy = counts[JobState::Running] > 0
            || gate.reason.is_some()
            || keys.is_some_and(|keys| keys.offered_until_ms > now_ms);
        for state in [JobState::Waiting, JobState::Retrying, JobState::Dying] {
            // The clock stands still between entries, and a waiting worker asks only every few seconds.
            is_busy |= self.counts[state] > 0 && self.due_ms[state] <= now_ms + 2 * TICK_EVERY_MS;
            // The first turn may be that of a blocked key, and takes by key do not raise the bound of the waiting jobs.
            let is_of_key = match state {
                JobState::Waiting => needs_labels || keys.is_some_and(|keys| keys.jobs > 0),
                JobState::Retrying => needs_labels,
                _ => false,
            };
            if !is_of_key
                && self.due_ms[state] <= now_ms
                && let Some(turn) = self.first_turn(rows, state)?.filter(|turn| turn.due_ms <= now_ms)
            {
                ready += u64::from(state == JobState::Retrying);
                chores += u64::from(state == JobState::Dying);
                if state != JobState::Dying {
                    due_for_ms = due_for_ms.max(now_ms - turn.due_ms);
                }
            }
        }
        if let Some(keys) = keys.filter(|_| needs_labels) {
            let ready_keys = if self.is_labelled() { keys.ready_keys() } else { 0 };
            ready = ready_keys + u64::from(self.may_offer_labels(bounds.stable, now_ms));
        }
        Ok(QueueState {
            partition: self.place.1,
            bounds,
            oldest: self.first_living(rows, self.committed(rows)?.max(bounds.start))?.min(next),
            next,
            counts,
            removed: self.removed + passed,
            has_workers: self.has_workers,
            ready: ready.min(gate.room) + chores,
            is_busy,
            is_limited,
            due_for_ms,
        })
    }

    /// The spans in a state, from a due time and an offset on.
    fn page(&self, rows: &Rows<'_>, at: &Partition, state: JobState, from: (u64, u64)) -> Read<JobAnswer> {
        let (due_ms, offset) = from;
        let first = (due_ms, offset.saturating_add(1)).max((self.due_ms[state], 0));
        let turns = rows.values(key::turn(self.id, state, first.0, first.1).onwards(2), PAGE_SPANS)?;
        let more = turns.len() == PAGE_SPANS;
        let mut spans: Vec<_> =
            turns.iter().map(|turn| self.span_of(rows, turn).map(JobSpan::from)).collect::<Read<_>>()?;
        if state == JobState::Waiting && !more {
            spans.push(JobSpan::untaken(self.next..u64::MAX, u64::MAX));
        }
        // The last page may have ended within this span.
        if let Some(first) = spans.first_mut().filter(|first| first.due_ms == due_ms) {
            first.offsets.start = first.offsets.start.max(offset);
        }
        let jobs = PartitionJobs { at: at.clone(), stream_id: self.place.0, spans };
        Ok(JobAnswer::Spans { jobs, more, clock_ms: Head::read(rows)?.clock_ms })
    }

    /// The group's ID, if a worker has asked for the queue's jobs.
    pub fn group_with_workers(&self) -> Option<u64> {
        self.has_workers.then_some(self.group)
    }
}

/// The offset from which a group has taken nothing. For an ordered group, that is its committed offset.
pub fn taken_until(rows: &Rows<'_>, group: u64, place: Place) -> Read<u64> {
    Ok(Queue::read(rows, group, place)?.next)
}

/// The number of a partition's offsets that a shared group has finished; 0 without a queue.
pub fn finished(rows: &Rows<'_>, group: u64, place: Place) -> Read<u64> {
    Ok(rows.get(&key::queue(group, place))?.map_or(0, |queue| queue.finished()))
}

/// The queues of the declared groups in a partition. There is no answer for an ordered group, whose consumers may
/// have read a record without a trace, nor for a stream without groups.
fn declared_queues(rows: &Rows<'_>, stream: &Stream, place: Place) -> Read<Option<Vec<Queue>>> {
    let mut queues = Vec::new();
    for name in &stream.contract.groups {
        let Some(group) = groups::find(rows, name)? else { continue };
        if !(group.summary().is_shared() || group.awaits_first_use(rows)?) {
            return Ok(None);
        }
        queues.push(Queue::read(rows, group.id(), place)?);
    }
    Ok((!stream.contract.groups.is_empty()).then_some(queues))
}

/// The offsets among which only [`is_untaken`] tells a job's state. All earlier jobs are taken, and all later jobs are not.
pub fn partly_taken(rows: &Rows<'_>, stream: &Stream, place: Place) -> Read<Range<u64>> {
    let Some(queues) = declared_queues(rows, stream, place)? else { return Ok(u64::MAX..u64::MAX) };
    let (mut start, mut end) = (0, 0);
    for queue in queues {
        let waits_from = match queue.counts[JobState::Waiting] {
            0 => queue.next,
            _ => queue.committed(rows)?.max(queue.tail.living_from),
        };
        (start, end) = (waits_from.max(start), queue.next.max(end));
    }
    Ok(start..end)
}

/// Whether a job will begin after this moment, in each declared group.
pub fn is_untaken(rows: &Rows<'_>, stream: &Stream, place: Place, offset: u64) -> Read<bool> {
    let Some(queues) = declared_queues(rows, stream, place)? else { return Ok(false) };
    let was_taken = |queue: Queue| {
        Ok(offset < queue.next && queue.span_at(rows, offset)?.is_none_or(|it| !it.is_untried()))
    };
    any_of(queues, was_taken).map(|was_taken| !was_taken)
}
