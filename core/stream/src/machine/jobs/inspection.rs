//! Queries about the jobs of shared groups.

use crate::{
    Bounds, JobAnswer, JobQuery, JobSpan, JobState, Partition, PartitionJobs, QueueState,
    machine::{
        Step,
        rows::Rows,
        schema::{Place, Queue, key},
        timers::TICK_EVERY_MS,
    },
};

/// Most spans of a page.
const PAGE_SPANS: usize = 128;

impl Rows<'_> {
    pub fn answer_about_jobs(&self, group: &str, query: &JobQuery) -> Step<JobAnswer> {
        Ok(match query {
            JobQuery::Streams => {
                let mut names = Vec::new();
                for (id, _) in self.shared_group(group)?.streams {
                    names.extend(self.stream_by_id(id)?.map(|stream| stream.name));
                }
                JobAnswer::Streams(names)
            }
            JobQuery::Queues { sources } => {
                let group = self.get(&key::group(group))?;
                group.iter().try_for_each(|group| self.check_has_jobs(group))?;
                // A share consumer's take declares nothing, so after the last consumer a worker's take still has an effect.
                let was_of_kafka =
                    group.as_ref().is_some_and(|it| it.summary.generation > 0 && it.summary.members == 0)
                        && self.get(&key::declared())?.is_some();
                let (group, now_ms, mut all) =
                    (group.map_or(0, |group| group.id), self.clock_ms()?, Vec::new());
                for source in sources {
                    let (stream, mut states) = (self.source(source)?, Vec::new());
                    for partition in 0..stream.contract.partitions {
                        if let Some(bounds) = self.source_bounds(source, &stream, partition)? {
                            let queue = self.queue_or_empty(group, (stream.id, partition))?;
                            let mut state = self.queue_state(&queue, bounds, now_ms)?;
                            state.ready += u64::from(was_of_kafka && !stream.contract.has_named_groups());
                            states.push(state);
                        }
                    }
                    all.push(states);
                }
                JobAnswer::Queues(all)
            }
            JobQuery::Settings => JobAnswer::Settings(self.group_settings(group)?),
            JobQuery::Full { stream } => JobAnswer::Full(self.is_queue_full(&self.stream(stream)?)?),
            JobQuery::Spans { at, state, from } => {
                let queue = self.queue_at(group, at)?;
                self.check_known(group, &self.stream(&at.stream)?)?;
                self.spans(&queue, at, *state, *from)?
            }
            JobQuery::Status { at, offset } => {
                let queue = self.queue_at(group, at)?;
                let outlasts_record =
                    self.span_at(&queue, *offset)?.is_some_and(|span| span.state.outlasts_record());
                JobAnswer::Status {
                    stream_id: queue.place.0,
                    is_finished: self.is_finished(&queue, *offset)?,
                    outlasts_record,
                }
            }
        })
    }

    /// A queue that does not exist yet has no spans, and begins at the group's committed offset.
    pub fn queue_or_empty(&self, group: u64, place: Place) -> Step<Queue> {
        match self.get(&key::queue(group, place))? {
            Some(queue) => Ok(queue),
            None => Ok(Queue { group, place, next: self.progress(group, place)?.next(), ..Queue::default() }),
        }
    }

    fn queue_at(&self, group: &str, at: &Partition) -> Step<Queue> {
        self.queue_or_empty(self.shared_group(group)?.id, self.any_partition(at)?.1.place)
    }

    fn queue_state(&self, queue: &Queue, bounds: Bounds, now_ms: u64) -> Step<QueueState> {
        let next = queue.next.max(bounds.start);
        let (mut counts, mut passed) = (queue.counts, if queue.has_workers { next - queue.next } else { 0 });
        for span in self.removed_spans(queue, bounds.start)? {
            let count = span.offsets.end.min(bounds.start) - span.offsets.start;
            counts[span.state] -= count;
            passed += count;
        }
        let unread = if queue.is_limited() { 0 } else { bounds.stable.saturating_sub(next) };
        let mut ready = unread + counts[JobState::Waiting] + u64::from(passed > 0 || !queue.has_workers);
        let (mut due_for_ms, mut is_busy) = (0, counts[JobState::Running] > 0);
        for state in [JobState::Waiting, JobState::Retrying, JobState::Dying] {
            // The clock stands still between entries, and a waiting worker asks only every few seconds.
            is_busy |= queue.counts[state] > 0 && queue.due_ms[state] <= now_ms + 2 * TICK_EVERY_MS;
            if queue.due_ms[state] <= now_ms
                && let Some(turn) = self.first_turn(queue, state)?.filter(|turn| turn.due_ms <= now_ms)
            {
                ready += u64::from(state != JobState::Waiting);
                if state != JobState::Dying {
                    due_for_ms = due_for_ms.max(now_ms - turn.due_ms);
                }
            }
        }
        let committed = self.progress(queue.group, queue.place)?.next().max(bounds.start);
        Ok(QueueState {
            partition: queue.place.1,
            bounds,
            oldest: self.first_living(queue, committed)?.min(next),
            next,
            counts,
            removed: queue.removed + passed,
            has_workers: queue.has_workers,
            ready,
            is_busy,
            is_limited: queue.is_limited(),
            due_for_ms,
        })
    }

    fn spans(
        &self,
        queue: &Queue,
        at: &Partition,
        state: JobState,
        (due_ms, offset): (u64, u64),
    ) -> Step<JobAnswer> {
        let first = (due_ms, offset.saturating_add(1)).max((queue.due_ms[state], 0));
        let turns = self.take(key::turn(queue.id, state, first.0, first.1).onwards(2), PAGE_SPANS)?;
        let more = turns.len() == PAGE_SPANS;
        let mut spans: Vec<_> =
            turns.iter().map(|(_, turn)| self.span_of(queue, turn)).collect::<Step<_>>()?;
        if state == JobState::Waiting && !more {
            spans.push(JobSpan::untaken(queue.next..u64::MAX, u64::MAX));
        }
        if let Some(first) = spans.first_mut().filter(|first| first.due_ms == due_ms) {
            first.offsets.start = first.offsets.start.max(offset);
        }
        let jobs = PartitionJobs { at: at.clone(), stream_id: queue.place.0, spans };
        Ok(JobAnswer::Spans { jobs, more, clock_ms: self.clock_ms()? })
    }
}
