//! The beginning of an attempt. The state machine chooses the jobs, so concurrent workers never compete for the same
//! jobs. It reads no record.

use crate::{
    Bounds, Contract, Delivery, JobSource, JobSpan, JobState, Partition, PartitionJobs, Refusal, RuleSet,
    Stream, Take, Worked, batch,
    limits::OPEN_JOBS_MAX,
    machine::{
        Machine, Step, require,
        rows::Rows,
        schema::{Queue, Turn, key},
    },
};

/// Most dying jobs that one request gets. Each costs its sender a further entry.
const BURIED_PER_REQUEST: u64 = 128;
/// Time after which a dying job is offered again, because its sender has failed, in milliseconds.
const BURIAL_MS: u64 = 5_000;
/// Longest time until a suspect checks again whether it can run alone, in milliseconds.
const SUSPECT_PAUSE_MS: u64 = 1_000;
/// Most suspects that one take postpones in a partition.
const POSTPONED_PER_TAKE: usize = 128;
/// Most spans below a partition's start that one take removes, or one query counts.
pub(super) const REMOVED_PER_STEP: usize = 512;

impl Queue {
    pub(super) fn is_limited(&self) -> bool {
        self.counts.sum() - self.counts[JobState::Waiting] >= OPEN_JOBS_MAX
    }
}

impl Rows<'_> {
    /// Whether a suspect runs in any of the group's queues for a stream. `own` is newer than its row.
    fn runs_suspect(&self, own: &Queue) -> Step<bool> {
        for (_, stored) in self.take(key::queue(own.group, (own.place.0, 0)).onwards(2), usize::MAX)? {
            let queue = if stored.id == own.id { own } else { &stored };
            if let Some((offset, token)) = queue.suspect
                && self
                    .span_at(queue, offset)?
                    .is_some_and(|span| (span.state, span.token) == (JobState::Running, token))
            {
                return Ok(true);
            }
        }
        Ok(false)
    }

    pub(super) fn source(&self, source: &JobSource) -> Step<Stream> {
        let Some((id, _)) = source.bounds else {
            let stream = self.stream(&source.stream)?;
            return require(!self.is_spread(&stream)?, Refusal::OtherShard).map(|()| stream);
        };
        self.stream_with_id(&source.stream, id)
    }

    /// The bounds of a source's partition; `None` if it is unavailable.
    pub(super) fn source_bounds(
        &self,
        source: &JobSource,
        stream: &Stream,
        partition: u32,
    ) -> Step<Option<Bounds>> {
        if let Some((_, known)) = &source.bounds {
            let Ok(at) = known.binary_search_by_key(&partition, |(number, _)| *number) else {
                return Ok(None);
            };
            if !self.owns(stream, partition)? {
                return Ok(Some(known[at].1));
            }
        }
        Ok(Some(self.log((stream.id, partition))?.bounds()))
    }

    /// The first spans with jobs below the partition's start. Running jobs do not count, since their workers have the records.
    pub(super) fn removed_spans(&self, queue: &Queue, start: u64) -> Step<Vec<JobSpan>> {
        let mut spans = Vec::new();
        if queue.counts.sum() == queue.counts[JobState::Running] || start == 0 {
            return Ok(spans);
        }
        let committed = self.progress(queue.group, queue.place)?.next();
        if committed < start {
            self.scan(key::span(queue.id, committed + 1).onwards(1), |_, span| {
                let is_below = span.offsets.start < start;
                spans.extend(Some(span).filter(|span| is_below && span.state != JobState::Running));
                is_below && spans.len() < REMOVED_PER_STEP
            })?;
        }
        Ok(spans)
    }
}

fn jobs_of(stream: &Stream, queue: &Queue, spans: Vec<JobSpan>) -> Option<PartitionJobs> {
    let at = || Partition::new(&stream.name, queue.place.1);
    (!spans.is_empty()).then(|| PartitionJobs { at: at(), stream_id: stream.id, spans })
}

fn count(jobs: &[PartitionJobs]) -> u64 {
    jobs.iter().flat_map(|jobs| &jobs.spans).map(JobSpan::count).sum()
}

impl Machine<'_> {
    pub(super) fn take(&mut self, group: &str, take: &Take, lease_ms: u64, worked: &mut Worked) -> Step {
        let streams: Vec<_> =
            take.sources.iter().map(|source| self.rows.source(source)).collect::<Step<_>>()?;
        if let Some(stream) = streams.iter().find(|it| it.contract.delivery == Delivery::AtMostOnce) {
            return Err(Refusal::Invalid(format!(
                "stream {:?} has delivery = at_most_once, but a shared group repeats jobs; use at_least_once",
                stream.name
            ))
            .into());
        }
        if !take.holder.is_of_kafka() {
            streams.iter().try_for_each(|stream| self.check_declared(group, stream))?;
        }
        let group_id = self.rows.group(group)?.id;
        if take.is_repeated {
            for stream in &streams {
                self.repeat_take(group_id, stream, take, lease_ms, worked)?;
            }
            if !worked.taken.is_empty() {
                types::mark!("take_repeated");
                return Ok(());
            }
        }
        let mut left = take.max;
        for (source, stream) in take.sources.iter().zip(&streams) {
            let partitions = stream.contract.partitions;
            // The first take visits all partitions, so that the group counts their jobs from then on.
            let is_first = || -> Step<bool> {
                let last = self.rows.get(&key::queue(group_id, (stream.id, partitions - 1)))?;
                Ok(last.is_none_or(|last| !last.has_workers))
            };
            let visits_all = (partitions > 1 || left == 0) && is_first()?;
            // No partition starves.
            let first = batch::partition_of(&self.head.last_id.to_be_bytes(), partitions);
            for partition in (first..partitions).chain(0..first) {
                if left == 0 && !visits_all {
                    break;
                }
                let Some(bounds) = self.rows.source_bounds(source, stream, partition)? else { continue };
                self.in_queue(group, stream, partition, |machine, queue| {
                    worked.removed += machine.pass_removed(queue, bounds.start)?;
                    machine.offer_dying(stream, queue, worked)?;
                    let spans =
                        machine.take_from(&stream.contract, queue, bounds, take, lease_ms, &mut left)?;
                    worked.is_limited |= queue.is_limited();
                    worked.taken.extend(jobs_of(stream, queue, spans));
                    Ok(())
                })?;
            }
        }
        Ok(())
    }

    /// Renews the running jobs of an earlier take with the same ID.
    fn repeat_take(
        &mut self,
        group: u64,
        stream: &Stream,
        take: &Take,
        lease_ms: u64,
        worked: &mut Worked,
    ) -> Step {
        for (_, mut queue) in self.rows.take(key::queue(group, (stream.id, 0)).onwards(2), usize::MAX)? {
            let (mut turns, mut spans) = (Vec::new(), Vec::new());
            let running = key::turn(queue.id, JobState::Running, queue.due_ms[JobState::Running], 0);
            self.rows.scan(running.onwards(2), |_, turn| {
                turns.extend(
                    Some(turn).filter(|turn| turn.take_id.is_some() && turn.take_id == take.holder.take_id),
                );
                turns.len() < crate::limits::JOBS_MAX as usize
            })?;
            for turn in turns {
                let span = self.rows.span_of(&queue, &turn)?;
                // Another worker may have chosen the same number.
                if span.holder.as_ref() == Some(&take.holder) {
                    let offsets = span.offsets.clone();
                    // The new time fences the first request's `Undo`.
                    let due_ms = (self.head.clock_ms + lease_ms).max(span.due_ms + 1);
                    let span = JobSpan { due_ms, ..self.cut(&mut queue, span, offsets) };
                    self.add_span(&mut queue, &span);
                    spans.push(span);
                }
            }
            if let Some(jobs) = jobs_of(stream, &queue, spans) {
                worked.taken.push(jobs);
                self.save_queue(queue)?;
            }
        }
        Ok(())
    }

    /// Finishes the jobs that the partition no longer has, and returns their number. Records that were removed before the
    /// group's first offset do not count.
    fn pass_removed(&mut self, queue: &mut Queue, start: u64) -> Step<u64> {
        let mut removed = 0;
        for span in self.rows.removed_spans(queue, start)? {
            removed += self.cut(queue, span, 0..start).count();
        }
        if queue.has_workers || queue.next > 0 {
            removed += start.saturating_sub(queue.next);
        }
        (queue.next, queue.has_workers) = (queue.next.max(start), true);
        queue.removed += removed;
        Ok(removed)
    }

    /// Whether a job's next attempt is the last, and the lease of the previous attempt has ended without a result. A job
    /// that kills its worker does that to all jobs of the worker, so a stream runs one suspect at a time.
    fn is_suspect(&self, contract: &Contract, job: &JobSpan) -> bool {
        job.state == JobState::Retrying
            && job.holder.is_some()
            && self.is_exhausted(contract, job.attempts.saturating_add(1))
    }

    /// The earliest turn in some states that is due, and precedes `before_ms`. Earlier rules prefer the first state.
    fn next_turn(&self, queue: &mut Queue, states: &[JobState], mut before_ms: u64) -> Step<Option<Turn>> {
        let mut first = None;
        for &state in states {
            if queue.due_ms[state] < before_ms
                && let Some(turn) = self.due_turn(queue, state)?.filter(|turn| turn.due_ms < before_ms)
            {
                (first, before_ms) = (Some(turn), turn.due_ms);
                if self.rules < RuleSet::Sixth {
                    break;
                }
            }
        }
        Ok(first)
    }

    /// Leases jobs in the order in which they became ready. New jobs without an arrival come last.
    fn take_from(
        &mut self,
        contract: &Contract,
        queue: &mut Queue,
        bounds: Bounds,
        take: &Take,
        lease_ms: u64,
        left: &mut u64,
    ) -> Step<Vec<JobSpan>> {
        let (mut spans, mut suspect, mut postponed) = (Vec::<JobSpan>::new(), None, 0);
        let new_end = match queue.next < bounds.stable {
            true => self.rows.before_open_gap(queue.place, bounds.stable)?,
            false => queue.next,
        };
        while *left > 0 {
            let has_new = queue.next < new_end && !queue.is_limited();
            let arrival = self.first_arrival(queue)?.filter(|_| has_new);
            let (arrived_ms, arrived_end) = arrival.map_or((u64::MAX, new_end), |it| (it.due_ms, it.end));
            types::planted!(let arrived_ms = if has_bug!(RetriesFirst) { u64::MAX } else { arrived_ms });
            let states =
                &[JobState::Retrying, JobState::Waiting][usize::from(postponed >= POSTPONED_PER_TAKE)..];
            if let Some(turn) = self.next_turn(queue, states, arrived_ms)? {
                let span = self.cut_turn(queue, &turn, *left)?;
                if self.is_suspect(contract, &span) {
                    if postponed > 0 || suspect.is_some() || self.rows.runs_suspect(queue)? {
                        postponed += 1;
                        let due_ms = self.head.clock_ms + span.jittered(SUSPECT_PAUSE_MS);
                        self.add_span(queue, &JobSpan { due_ms, ..span });
                        continue;
                    }
                    suspect = Some(span.offsets.start);
                }
                *left -= span.count();
                spans.push(span);
            } else if has_new {
                let end = new_end.min(arrived_end).min(queue.next + *left);
                // The jobs of consecutive arrivals share a span.
                match spans.last_mut() {
                    Some(last) if *last == JobSpan::untaken(last.offsets.start..queue.next, u64::MAX) => {
                        last.offsets.end = end;
                    }
                    _ => spans.push(JobSpan::untaken(queue.next..end, u64::MAX)),
                }
                *left -= end - queue.next;
                queue.next = end;
            } else {
                break;
            }
        }
        if self.rules >= RuleSet::Sixth {
            self.note_arrival(queue, new_end)?;
        }
        types::planted!(if has_bug!(TakeOverlaps) && spans.is_empty() && *left > 0 {
            let running = self.rows.first_turn(queue, JobState::Running)?;
            return running.iter().map(|turn| self.rows.span_of(queue, turn)).collect();
        });
        let token = if spans.is_empty() { 0 } else { self.next_id() };
        queue.suspect = suspect.map(|offset| (offset, token)).or(queue.suspect);
        for span in &mut spans {
            types::planted!(if has_bug!(AttemptsInMemory)
                && self.rows.log(queue.place)?.term != self.head.term
            {
                span.attempts = 0;
            });
            (span.state, span.due_ms) = (JobState::Running, self.head.clock_ms + lease_ms);
            (span.attempts, span.token) = (span.attempts.saturating_add(1), token);
            span.holder = Some(take.holder.clone());
            self.add_span(queue, span);
        }
        Ok(spans)
    }

    /// Passes dying jobs to the sender, which reads their records. Without a `dead_letter`, they are dead at once, or
    /// wait again under earlier rules.
    pub(super) fn offer_dying(&mut self, stream: &Stream, queue: &mut Queue, worked: &mut Worked) -> Step {
        let (mut left, mut spans, now_ms) =
            (BURIED_PER_REQUEST - count(&worked.dying), Vec::new(), self.head.clock_ms);
        while left > 0
            && let Some(span) = self.cut_due(queue, JobState::Dying, left)?
        {
            left -= span.count();
            if stream.contract.dead_letter.is_some() {
                let span = JobSpan { due_ms: now_ms + BURIAL_MS, ..span };
                self.add_span(queue, &span);
                spans.push(span);
            } else if self.rules >= RuleSet::Sixth {
                self.add_span(queue, &self.dead(span));
            } else {
                self.add_span(queue, &JobSpan { state: JobState::Waiting, ..span });
            }
        }
        worked.dying.extend(jobs_of(stream, queue, spans));
        Ok(())
    }
}
