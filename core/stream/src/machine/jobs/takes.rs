//! The beginning of an attempt. The state machine chooses the jobs, so concurrent workers never compete for the same
//! jobs. It reads no record.
//!
//! [`SharedGroup::take`] visits the queues. In each, [`Queue::lease_by_key`] serves the ready keys, and
//! [`Queue::pick`] then chooses among the jobs without labels. A queue without keys has only these. While
//! [stale](super::stale) spans fill the indexes, [`Queue::lease_by_offset`] finds the jobs behind them.

use super::schema::{Label, Queue, Span, Turn, key};
use super::{SharedGroup, dead::is_exhausted, queues};
use super::{flow::Gate, key_limits::Verdict, keys::KEYS_PER_STEP};
use crate::machine::base::{Entry, Read, Rows, Step, invalid, require};
use crate::machine::{catalog, groups, partitions, partitions::Log};
use crate::{Bounds, Contract, Delivery, JobHolder, JobSource, JobSpan, JobState, Partition, PartitionJobs};
use crate::{JobKey, KeyLimits, KeyWork, Refusal, RuleSet, Stream, Taker, Worked, batch};

/// Longest time until a possible poison job checks again whether it can run alone, in milliseconds.
pub const ISOLATION_PAUSE_MS: u64 = 1_000;
/// Most of these jobs that one take postpones in a partition.
pub const POSTPONED_PER_TAKE: usize = 128;

/// The jobs that a take gets from one queue.
#[derive(Default)]
struct Picked {
    /// Number of further jobs that it may get.
    left: u64,
    /// The jobs that are cut out, and those that have their leases.
    spans: Vec<Span>,
    leased: Vec<Span>,
    /// Their token; 0 before the first lease.
    token: u64,
    /// The number of the taker that gets the next job.
    taker: usize,
    /// The offset of the possible poison job among them, and the number of such jobs that must wait.
    isolated: Option<u64>,
    postponed: usize,
    /// The spans below this offset are stale. It is 0 if there are none.
    stale_until: u64,
}

/// The takes of one entry.
pub(super) struct Takes {
    pub sources: Vec<JobSource>,
    pub takers: Vec<Taker>,
    pub is_repeated: bool,
    /// A take that comes with labels offers no further work, so a request needs at most two takes.
    pub may_offer: bool,
}

/// The progress of these takes.
struct Taking {
    /// Each taker's `max` counts down as it gets jobs.
    takers: Vec<Taker>,
    lease_ms: u64,
    /// Number of jobs that the queues so far have not given.
    left: u64,
    may_offer: bool,
    /// Whether the takes get no job, because their sender will repeat them with labels.
    waits: bool,
    keys: KeyWork,
}

impl JobSource {
    /// A spread stream needs the bounds that its sender has read from the other shards.
    pub(super) fn find(&self, rows: &Rows<'_>) -> Step<Stream> {
        if let Some((id, _)) = self.bounds {
            return catalog::same_stream(rows, &self.stream, id);
        }
        let stream = catalog::stream(rows, &self.stream)?;
        require(!catalog::is_spread(rows, &stream)?, Refusal::OtherShard).map(|()| stream)
    }

    /// The bounds of a partition; `None` if it is unavailable. This shard's own bounds are newer than the sender's.
    pub(super) fn bounds_of(&self, rows: &Rows<'_>, stream: &Stream, partition: u32) -> Read<Option<Bounds>> {
        if let Some((_, known)) = &self.bounds {
            let Ok(at) = known.binary_search_by_key(&partition, |(number, _)| *number) else {
                return Ok(None);
            };
            if !catalog::owns(rows, stream, partition)? {
                return Ok(Some(known[at].1));
            }
        }
        Ok(Some(Log::read(rows, (stream.id, partition))?.bounds()))
    }
}

impl SharedGroup<'_, '_> {
    pub(super) fn take(
        &mut self,
        group: u64,
        takes: Takes,
        lease_ms: u64,
        worked: &mut Worked,
    ) -> Step<KeyWork> {
        let Takes { sources, takers, is_repeated, may_offer } = takes;
        let streams: Vec<_> = sources.iter().map(|source| source.find(self.entry)).collect::<Step<_>>()?;
        if let Some(Stream { name, .. }) =
            streams.iter().find(|it| it.contract.delivery == Delivery::AtMostOnce)
        {
            return invalid(format!(
                "stream {name:?} has delivery = at_most_once, but a shared group repeats jobs; use at_least_once"
            ));
        }
        if self.entry.rules >= RuleSet::Sixth && !takers.iter().all(|taker| taker.holder.is_of_kafka()) {
            streams.iter().try_for_each(|stream| groups::check_declared(self.name, stream))?;
        }
        if is_repeated && let [Taker { holder, .. }] = &takers[..] {
            for stream in &streams {
                for queue in queues(self.entry, group, stream.id)? {
                    worked.taken.extend(queue.repeat_take(self.entry, stream, holder, lease_ms)?);
                }
            }
            if !worked.taken.is_empty() {
                types::mark!("take_repeated");
                return Ok(KeyWork::default());
            }
        }
        let left = takers.iter().map(|taker| taker.max).fold(0, u64::saturating_add);
        let mut taking = Taking { takers, lease_ms, left, may_offer, waits: false, keys: KeyWork::default() };
        // The sources come by priority, so a later stream gets only what the earlier ones leave.
        for (source, stream) in sources.iter().zip(&streams) {
            self.take_from(group, (source, stream), &mut taking, worked)?;
        }
        Ok(taking.keys)
    }

    /// Visits a stream's partitions until the takers have their jobs.
    fn take_from(
        &mut self,
        group: u64,
        (source, stream): (&JobSource, &Stream),
        taking: &mut Taking,
        worked: &mut Worked,
    ) -> Step {
        let (partitions, now_ms) = (stream.contract.partitions, self.entry.head.clock_ms);
        // The first take visits all partitions, so that the group counts their jobs from then on.
        let visits_all = (partitions > 1 || taking.left == 0)
            && self
                .entry
                .get(&key::queue(group, (stream.id, partitions - 1)))?
                .is_none_or(|it| !it.has_workers);
        if taking.left == 0 && !visits_all {
            return Ok(());
        }
        let first_queue = self.entry.get(&key::queue(group, (stream.id, 0)))?.unwrap_or_default();
        let mut gate = first_queue.gate(self.entry, now_ms)?;
        let left_before = taking.left;
        // Each take begins at another partition, so none starves.
        let first = batch::partition_of(&self.entry.head.last_id.to_be_bytes(), partitions);
        for partition in (first..partitions).chain(0..first) {
            // A take that waits for labels still looks at each later stream, which it might otherwise never label.
            if (taking.left == 0 || taking.waits && partition != first) && !visits_all {
                break;
            }
            let Some(bounds) = source.bounds_of(self.entry, stream, partition)? else { continue };
            self.in_queue(stream, partition, |entry, queue| {
                let (removed, stale_until) = queue.pass_removed(entry, bounds.start)?;
                worked.removed += removed;
                queue.offer_dying(entry, stream, worked)?;
                let offsets = (stale_until, bounds.stable);
                let spans = queue.take(entry, stream, offsets, &gate, taking, !worked.taken.is_empty())?;
                let count: u64 = spans.iter().map(Span::count).sum();
                (taking.left, gate.room) = (taking.left - count, gate.room - count);
                types::planted!(if has_bug!(TakeOverlaps) && count == 0 && taking.left > 0 {
                    let running = queue.first_turn(entry, JobState::Running)?;
                    let spans = running.iter().map(|turn| queue.span_of(entry, turn)).collect::<Read<_>>()?;
                    worked.taken.extend(queue.jobs_of(stream, spans));
                });
                worked.is_limited |= queue.is_limited(entry.rules.limits().open_jobs);
                worked.taken.extend(queue.jobs_of(stream, spans));
                Ok(())
            })?;
        }
        let started = left_before - taking.left;
        if started > 0 && gate.settings.rate.is_some() {
            self.in_queue(stream, 0, |_, queue| {
                queue.spend_tokens(now_ms, started);
                Ok(())
            })?;
        }
        Ok(())
    }
}

impl Queue {
    /// Whether the queue gives no new jobs, because those that were taken have too many rows.
    pub(super) fn is_limited(&self, open_jobs_max: u64) -> bool {
        self.counts.sum() - self.counts[JobState::Waiting] >= open_jobs_max
    }

    pub(super) fn jobs_of(&self, stream: &Stream, spans: Vec<Span>) -> Option<PartitionJobs> {
        let at = || Partition::new(&stream.name, self.place.1);
        let spans = Vec::from_iter(spans.into_iter().map(JobSpan::from));
        (!spans.is_empty()).then(|| PartitionJobs { at: at(), stream_id: stream.id, spans })
    }

    /// Renews and returns the running jobs of an earlier take with the same ID, whose response was lost.
    fn repeat_take(
        mut self,
        entry: &mut Entry<'_>,
        stream: &Stream,
        holder: &JobHolder,
        lease_ms: u64,
    ) -> Read<Option<PartitionJobs>> {
        let mut turns = Vec::new();
        entry.scan(
            key::turn(self.id, JobState::Running, self.due_ms[JobState::Running], 0).onwards(2),
            |_, turn| {
                turns.extend(
                    Some(turn).filter(|turn| turn.take_id.is_some() && turn.take_id == holder.take_id),
                );
                (turns.len() as u64) < entry.rules.limits().jobs
            },
        )?;
        let mut spans = Vec::new();
        for turn in turns {
            let span = self.span_of(entry, &turn)?;
            // Another worker may have chosen the same number.
            if span.holder.as_ref() == Some(holder) && turn.end > self.skipped_until() {
                // The new time fences the first request's `Undo`.
                let due_ms = (entry.head.clock_ms + lease_ms).max(span.due_ms + 1);
                let span = Span { due_ms, ..self.cut(entry, span, 0..u64::MAX)? };
                self.add(entry, &span)?;
                spans.push(span);
            }
        }
        let Some(jobs) = self.jobs_of(stream, spans) else { return Ok(None) };
        self.save(entry).map(|()| Some(jobs))
    }

    /// The earliest turn in some states that is due, and precedes `before_ms`. Earlier rules prefer the first state.
    fn next_turn(
        &mut self,
        entry: &Entry<'_>,
        states: &[JobState],
        mut before_ms: u64,
    ) -> Read<Option<Turn>> {
        let mut first = None;
        for &state in states {
            if self.due_ms[state] < before_ms
                && let Some(turn) = self.due_turn(entry, state)?.filter(|turn| turn.due_ms < before_ms)
            {
                first = Some(turn);
                before_ms = turn.due_ms;
                if entry.rules < RuleSet::Sixth {
                    break;
                }
            }
        }
        Ok(first)
    }

    /// Starts the jobs that a take gets from this queue. `has_jobs` says whether it has got others.
    fn take(
        &mut self,
        entry: &mut Entry<'_>,
        stream: &Stream,
        (stale_until, stable): (u64, u64),
        gate: &Gate,
        taking: &mut Taking,
        has_jobs: bool,
    ) -> Step<Vec<Span>> {
        let end = match self.next < stable {
            true => partitions::before_open_gap(entry, self.place, stable)?,
            false => self.next,
        };
        let mut picked = Picked { left: taking.left.min(gate.room), stale_until, ..Picked::default() };
        if gate.reads_keys {
            self.keys_mut();
        }
        let is_by_key = gate.settings.is_fair && self.keys().is_some();
        if is_by_key {
            self.wake_keys(entry)?;
            let is_first = taking.keys.offers.iter().all(|offer| offer.stream_id != stream.id);
            if taking.may_offer
                && is_first
                && picked.left > 0
                && let Some(offer) = self.offer_labels(entry, stream, end, picked.left)?
            {
                taking.keys.offers.push(offer);
                taking.waits = !has_jobs;
            }
        }
        if taking.waits {
            picked.left = 0;
        }
        let needs_labels =
            is_by_key && self.needs_labels(entry.head.clock_ms, entry.rules.limits().open_jobs);
        let may_start = !needs_labels || self.is_labelled();
        if is_by_key && may_start {
            self.lease_by_key(entry, &stream.contract, &mut picked, taking)?;
        }
        let leaves_jobs = stale_until > 0
            && may_start
            && self.lease_by_offset(entry, &stream.contract, &mut picked, taking)?;
        // No key is ready any more, so only jobs without labels are left, and these follow all others of their keys.
        if !needs_labels && !leaves_jobs {
            self.pick(entry, &stream.contract, end, &mut picked)?;
            self.lease(entry, &mut picked, taking)?;
        }
        let has_backlog = self.next < end || self.counts[JobState::Waiting] > 0;
        let seeks_keys = entry.rules >= RuleSet::Sixth && gate.settings.is_fair && !gate.reads_keys;
        if seeks_keys && has_backlog && !picked.leased.is_empty() && !taking.keys.unkeyed.contains(&stream.id)
        {
            taking.keys.unkeyed.push(stream.id);
        }
        Ok(picked.leased)
    }

    /// Starts the jobs of the ready keys. The key with the fewest running jobs goes first, and equal keys take turns.
    fn lease_by_key(
        &mut self,
        entry: &mut Entry<'_>,
        contract: &Contract,
        picked: &mut Picked,
        taking: &mut Taking,
    ) -> Read {
        let mut blocked = 0;
        while picked.left > 0
            && picked.postponed < POSTPONED_PER_TAKE
            && blocked < KEYS_PER_STEP
            && let Some((key, share)) = self.next_ready(entry, picked.left)?
        {
            let (limits, verdict) = self.judge_key(entry, &key)?;
            match verdict {
                Verdict::Starts(turn, _) if turn.end <= picked.stale_until => return self.settle(entry),
                Verdict::Starts(turn, most) => {
                    let span = self.cut_turn(entry, &turn, most.min(share))?;
                    self.keys_mut().keyless_credit = if key.0.is_some() { span.count() } else { 0 };
                    self.lease_of_key(entry, contract, (&key, &limits), span, picked, taking)?;
                }
                Verdict::Waits(..) => blocked += 1,
            }
            self.settle(entry)?;
        }
        Ok(())
    }

    /// Starts the untried, labelled jobs behind the stale spans by offset, within the limits of their keys. Returns
    /// whether it may have left any.
    fn lease_by_offset(
        &mut self,
        entry: &mut Entry<'_>,
        contract: &Contract,
        picked: &mut Picked,
        taking: &mut Taking,
    ) -> Read<bool> {
        let Some(untried_from) = self.keys().map(|keys| keys.untried_from) else { return Ok(false) };
        self.settle(entry)?;
        let (mut from, mut passed, mut leaves_jobs) = (untried_from.max(picked.stale_until), 0, false);
        while picked.left > 0 && passed < KEYS_PER_STEP {
            let Some(span) = self.span_from(entry, from)? else { return Ok(leaves_jobs) };
            let Label::Key(key) = span.label.clone() else { return Ok(leaves_jobs) };
            let (first, is_untried) = (span.offsets.start, span.is_untried());
            let (limits, verdict) = self.judge_key(entry, &key)?;
            match verdict {
                // The verdict may name a stale span, and then holds for the key's first span behind those.
                Verdict::Starts(turn, most) if is_untried && self.open(entry, &key)?.is_untried(turn) => {
                    let span = self.cut(entry, span, first..first + most.min(picked.left))?;
                    from = span.offsets.end;
                    self.lease_of_key(entry, contract, (&key, &limits), span, picked, taking)?;
                }
                _ => (from, passed, leaves_jobs) = (span.offsets.end, passed + 1, leaves_jobs || is_untried),
            }
            self.settle(entry)?;
            if !leaves_jobs {
                self.keys_mut().untried_from = from;
            }
        }
        Ok(true)
    }

    /// Opens a key, and returns its limits with their verdict.
    fn judge_key(&mut self, entry: &Entry<'_>, key: &JobKey) -> Read<(KeyLimits, Verdict)> {
        let (limits, is_limited) =
            (self.limits_of(entry, key)?, self.is_limited(entry.rules.limits().open_jobs));
        Ok((limits, self.open(entry, key)?.judge(&limits, entry.head.clock_ms, is_limited)))
    }

    /// Starts some cut jobs that their key's verdict has allowed.
    fn lease_of_key(
        &mut self,
        entry: &mut Entry<'_>,
        contract: &Contract,
        (key, limits): (&JobKey, &KeyLimits),
        span: Span,
        picked: &mut Picked,
        taking: &mut Taking,
    ) -> Read {
        let count = span.count();
        if self.admit(entry, contract, span, picked)? {
            self.open(entry, key)?.start(entry, contract, limits, count);
            self.lease(entry, picked, taking)?;
        }
        Ok(())
    }

    /// Cuts out jobs in the order in which they became ready. New jobs without an arrival come last, up to `new_end`.
    fn pick(
        &mut self,
        entry: &mut Entry<'_>,
        contract: &Contract,
        new_end: u64,
        picked: &mut Picked,
    ) -> Step {
        while picked.left > 0 {
            let has_new = self.next < new_end && !self.is_limited(entry.rules.limits().open_jobs);
            let arrival = self.first_arrival(entry)?.filter(|_| has_new);
            let arrived_ms = arrival.map_or(u64::MAX, |arrival| arrival.due_ms);
            types::planted!(let arrived_ms = if has_bug!(RetriesFirst) { u64::MAX } else { arrived_ms });
            // After many postponed jobs, the take leaves the retries to the next one, and so stays short.
            let states: &[JobState] = match picked.postponed {
                _ if picked.stale_until > 0 => &[],
                POSTPONED_PER_TAKE.. => &[JobState::Waiting],
                _ => &[JobState::Retrying, JobState::Waiting],
            };
            if let Some(turn) = self.next_turn(entry, states, arrived_ms)? {
                let span = self.cut_turn(entry, &turn, picked.left)?;
                self.admit(entry, contract, span, picked)?;
            } else if has_new {
                let end =
                    arrival.map_or(new_end, |arrival| arrival.end.min(new_end)).min(self.next + picked.left);
                // The jobs of consecutive arrivals share a span.
                match picked.spans.last_mut() {
                    Some(last) if *last == Span::untaken(last.offsets.start..self.next, u64::MAX) => {
                        last.offsets.end = end
                    }
                    _ => picked.spans.push(Span::untaken(self.next..end, u64::MAX)),
                }
                picked.left -= end - self.next;
                self.next = end;
            } else {
                break;
            }
        }
        if entry.rules >= RuleSet::Sixth {
            self.add_arrival(entry, new_end)?;
        }
        Ok(())
    }

    /// Adds some cut jobs to the picked jobs, or postpones a possible poison job that cannot run alone. Returns whether
    /// it has added them.
    fn admit(
        &mut self,
        entry: &mut Entry<'_>,
        contract: &Contract,
        span: Span,
        picked: &mut Picked,
    ) -> Read<bool> {
        if may_be_poison(entry, contract, &span) {
            if picked.postponed > 0 || picked.isolated.is_some() || self.runs_isolated(entry)? {
                picked.postponed += 1;
                let due_ms = entry.head.clock_ms + span.jittered(ISOLATION_PAUSE_MS);
                return self.add(entry, &Span { due_ms, ..span }).map(|()| false);
            }
            picked.isolated = Some(span.offsets.start);
        }
        picked.left -= span.count();
        picked.spans.push(span);
        Ok(true)
    }

    /// Whether an isolated job runs in any of the group's queues for the stream. This queue is newer than its row.
    fn runs_isolated(&self, rows: &Rows<'_>) -> Read<bool> {
        for stored in queues(rows, self.group, self.place.0)? {
            let queue = if stored.id == self.id { self } else { &stored };
            if let Some((offset, token)) = queue.isolated
                && queue
                    .span_at(rows, offset)?
                    .is_some_and(|it| (it.state, it.token) == (JobState::Running, token))
            {
                return Ok(true);
            }
        }
        Ok(false)
    }

    /// Starts an attempt of each picked job. They share a new token, which fences their earlier attempts. Each
    /// job goes to the first taker that still wants one.
    fn lease(&mut self, entry: &mut Entry<'_>, picked: &mut Picked, taking: &mut Taking) -> Read {
        if picked.token == 0 && !picked.spans.is_empty() {
            picked.token = entry.next_id();
        }
        let token = picked.token;
        self.isolated = picked.isolated.map(|offset| (offset, token)).or(self.isolated);
        for mut span in picked.spans.drain(..) {
            assert!(token > span.token, "a job's tokens rise");
            if has_bug!(AttemptsInMemory) && Log::read(entry, self.place)?.term() != entry.head.term {
                span.attempts = 0;
            }
            span.state = JobState::Running;
            span.due_ms = entry.head.clock_ms + taking.lease_ms;
            span.attempts = span.attempts.saturating_add(1);
            span.token = token;
            if span.label == Label::Snoozing {
                span.label = Label::Unknown;
            }
            while span.count() > 0 {
                let taker = taking
                    .takers
                    .get_mut(picked.taker)
                    .expect("a take picks no more jobs than its takers want");
                let offsets = span.offsets.start..span.offsets.start + span.count().min(taker.max);
                if offsets.is_empty() {
                    types::mark!("take_shared");
                    picked.taker += 1;
                    continue;
                }
                span.offsets.start = offsets.end;
                let part = Span { offsets, holder: Some(taker.holder.clone()), ..span.clone() };
                taker.max -= part.count();
                self.add(entry, &part)?;
                picked.leased.push(part);
            }
        }
        Ok(())
    }
}

/// Whether a job's next attempt is the last, and the lease of the previous attempt has ended without a result. A poison
/// job kills its worker, and so fails all jobs of that worker. A stream therefore runs one such job at a time, and only
/// the poison job dies.
fn may_be_poison(entry: &Entry<'_>, contract: &Contract, job: &Span) -> bool {
    job.state == JobState::Retrying
        && job.holder.is_some()
        && is_exhausted(entry, contract, job.attempts.saturating_add(1))
}
