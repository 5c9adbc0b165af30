//! The settings of flow control, and the limits of a whole queue. The queue of partition 0 keeps them for its stream, so
//! they share its way through reshards, backups and deletions.
//!
//! Guarantee G-JOBS-FLOW: no take or renewal exceeds a limit of running jobs, and no key or queue starts more jobs than
//! its bucket and its rate allow. A paused or snoozed key starts no job, and an open breaker allows one probe at a time.
//! Under order, a job first starts after its key's earlier jobs are finished. A ready key without running jobs is served
//! before another key is served twice, and waits for at most one turn of the jobs without a key after each key.

use super::schema::{Flow, Label, Queue, Span, key, override_row};
use super::{SharedGroup, queues, queues_of_stream};
use crate::limits::KEY_OVERRIDES_MAX;
use crate::machine::base::{Entry, Read, Rows, Step, invalid, require, within};
use crate::machine::catalog;
use crate::machine::groups::{self, Progress};
use crate::{
    ChangeResult, Contract, FlowChange, FlowSettings, JobKey, JobState, KeyLimits, Partition, Refusal,
    Stream, WaitReason,
};

/// Most spans of a key that one entry cancels.
pub const CANCELLED_PER_STEP: usize = 512;

/// The settings of a group in a stream, as a take finds them.
pub(super) struct Gate {
    pub settings: FlowSettings,
    /// Whether every partition serves its jobs by their keys.
    pub reads_keys: bool,
    /// Number of jobs that may start.
    pub room: u64,
    /// The setting that leaves no room.
    pub reason: Option<WaitReason>,
}

impl Flow {
    /// Whether any key has a limit or a pause.
    pub(super) fn limits_keys(&self) -> bool {
        self.settings.keys != KeyLimits::default() || self.overrides > 0
    }

    /// Stores or removes the override of a key.
    pub(super) fn set_override(&mut self, entry: &mut Entry<'_>, key: &JobKey, own: KeyLimits) -> Step {
        let row = override_row(self.id, key);
        self.overrides -= u64::from(entry.has(&row)?);
        if own == KeyLimits::default() {
            entry.rows.delete(row);
            return Ok(());
        }
        self.overrides += 1;
        entry.rows.put(row, &(key.clone(), own));
        within(self.overrides, KEY_OVERRIDES_MAX, "overrides and paused keys of a queue")
    }

    fn override_of(&self, rows: &Rows<'_>, key: &JobKey) -> Read<KeyLimits> {
        let stored = if self.overrides > 0 { rows.get(&override_row(self.id, key))? } else { None };
        Ok(stored.map(|(_, own)| own).unwrap_or_default())
    }

    fn change(&mut self, entry: &mut Entry<'_>, key: Option<&JobKey>, changes: &[FlowChange]) -> Step {
        self.changes += 1;
        let Some(key) = key else {
            self.settings = self.settings.with(changes);
            // No order is the default, and needs no keys.
            self.settings.keys.order.take_if(|order| !*order);
            return Ok(self.settings.keys.check_order()?);
        };
        let own = self.override_of(entry, key)?;
        let changed = FlowSettings { is_paused: own.is_paused, keys: own, ..self.settings }.with(changes);
        let own = KeyLimits { is_paused: changed.is_paused, ..changed.keys };
        // Order wins over a concurrency from another request, so no change of the defaults has to visit the overrides.
        if changes.iter().any(|it| matches!(it, FlowChange::KeyConcurrency(_) | FlowChange::KeyOrder(_))) {
            KeyLimits { order: own.order.or(self.settings.keys.order), ..own }.check_order()?;
        }
        self.set_override(entry, key, own)
    }
}

impl Queue {
    pub(super) fn flow(&self) -> Option<&Flow> {
        self.tail.flow.as_deref()
    }

    pub(super) fn flow_mut(&mut self, entry: &mut Entry<'_>) -> &mut Flow {
        self.tail.flow.get_or_insert_with(|| Box::new(Flow { id: entry.next_id(), ..Flow::default() }))
    }

    fn limits_keys(&self) -> bool {
        self.flow().is_some_and(Flow::limits_keys)
    }

    /// Whether any key may be blocked, so that no job can start before its key is known.
    pub(super) fn needs_labels(&self, now_ms: u64, open_jobs_max: u64) -> bool {
        let is_snoozed = self.keys().is_some_and(|keys| keys.snoozed_until_ms > now_ms);
        self.limits_keys() || is_snoozed || self.is_limited(open_jobs_max)
    }

    /// The limits of a key, with its override.
    pub(super) fn limits_of(&self, rows: &Rows<'_>, key: &JobKey) -> Read<KeyLimits> {
        match self.flow().filter(|_| key.0.is_some()) {
            Some(flow) => Ok(flow.override_of(rows, key)?.or(flow.settings.keys)),
            None => Ok(KeyLimits::default()),
        }
    }

    /// Number of further jobs that the group may run in the stream under a limit. This queue may be newer than its row.
    fn free_slots(&self, rows: &Rows<'_>, limit: Option<u32>) -> Read<u64> {
        let Some(limit) = limit else { return Ok(u64::MAX) };
        let all = queues(rows, self.group, self.place.0)?;
        let others = all.iter().filter(|other| other.id != self.id);
        let running: u64 = others.chain([self]).map(|queue| queue.counts[JobState::Running]).sum();
        Ok(u64::from(limit).saturating_sub(running))
    }

    /// The gate of the stream, if this is the queue of partition 0.
    pub(super) fn gate(&self, rows: &Rows<'_>, now_ms: u64) -> Read<Gate> {
        let (settings, bucket) = self.flow().map(|flow| (flow.settings, flow.bucket)).unwrap_or_default();
        let rooms = [
            (WaitReason::Pause, if settings.is_paused { 0 } else { u64::MAX }),
            (WaitReason::Concurrency, self.free_slots(rows, settings.concurrency)?),
            (WaitReason::Rate, settings.rate.map_or(u64::MAX, |rate| bucket.tokens(rate, now_ms))),
        ];
        Ok(Gate {
            settings,
            // The take that meets the first key gives its jobs back, which would waste the tokens of a rate.
            reads_keys: settings.is_fair && (self.keys().is_some() || settings.rate.is_some()),
            room: rooms.iter().map(|(_, room)| *room).fold(u64::MAX, u64::min),
            reason: rooms.iter().find(|(_, room)| *room == 0).map(|(reason, _)| *reason),
        })
    }

    /// Charges the starts of some jobs to the stream's rate, if this is the queue of partition 0.
    pub(super) fn spend_tokens(&mut self, now_ms: u64, jobs: u64) {
        if let Some(flow) = &mut self.tail.flow
            && let Some(rate) = flow.settings.rate
        {
            flow.bucket.spend(rate, now_ms, jobs);
        }
    }

    /// The next time at which a wait of flow control ends, or at which its keys have work for a timer.
    pub(super) fn flow_due_ms(&self, now_ms: u64) -> u64 {
        let token_ms = self.flow().and_then(|flow| Some(flow.bucket.filled_ms(flow.settings.rate?, 1)));
        let waits = self.keys().into_iter().flat_map(|keys| [keys.offered_until_ms, keys.snoozed_until_ms]);
        let work_ms = self.keys().map(|keys| if keys.review_from.is_some() { 0 } else { keys.due_ms });
        waits.chain(token_ms).filter(|due_ms| *due_ms > now_ms).chain(work_ms).min().unwrap_or(u64::MAX)
    }

    /// Whether this number of a span's jobs, whose lease has ended, may run again. Other jobs may have got their slots.
    pub(super) fn may_revive(&mut self, rows: &Rows<'_>, span: &Span, jobs: u64) -> Read<bool> {
        let first = match self.place.1 {
            0 => None,
            _ => rows.get(&key::queue(self.group, (self.place.0, 0)))?,
        };
        let limit =
            first.as_ref().map_or(self.flow(), Queue::flow).and_then(|flow| flow.settings.concurrency);
        let slots_of_key = match &span.label {
            _ if !self.limits_keys() => u64::MAX,
            Label::Key(key) if self.is_labelled() => {
                let limits = self.limits_of(rows, key)?;
                self.open(rows, key)?.free_slots(&limits)
            }
            _ => 0,
        };
        Ok(jobs <= slots_of_key.min(self.free_slots(rows, limit)?) || has_bug!(RenewExceedsLimit))
    }

    /// Closes the breaker of the jobs' key.
    pub(super) fn note_ack(&mut self, rows: &Rows<'_>, jobs: &Span) -> Read {
        if let Label::Key(key) = &jobs.label {
            self.open(rows, key)?.close_breaker();
        }
        Ok(())
    }

    pub(super) fn note_failure(&mut self, entry: &Entry<'_>, contract: &Contract, job: &Span) -> Read {
        if let Label::Key(key) = &job.label {
            let limits = self.limits_of(entry, key)?;
            self.open(entry, key)?.fail(entry, contract, &limits);
        }
        Ok(())
    }

    /// Makes the key of some snoozed jobs wait as long as they do. An unknown key gets its snooze with its label.
    pub(super) fn snooze_key(&mut self, rows: &Rows<'_>, mut jobs: Span) -> Read<Span> {
        match jobs.label.clone() {
            Label::Key(JobKey(None)) => return Ok(jobs),
            Label::Key(key) => {
                types::mark!("key_snoozed");
                let row = self.open(rows, &key)?;
                row.snoozed_until_ms = row.snoozed_until_ms.max(jobs.due_ms);
            }
            Label::Unknown | Label::Snoozing => jobs.label = Label::Snoozing,
        }
        let keys = self.keys_mut();
        keys.snoozed_until_ms = keys.snoozed_until_ms.max(jobs.due_ms);
        Ok(jobs)
    }

    /// Finishes some jobs of a key that do not run. Returns their number, and whether more may be left.
    fn cancel_key(&mut self, entry: &mut Entry<'_>, key: &JobKey, before: u64) -> Read<(u64, bool)> {
        let (id, mut count) = (self.id, 0);
        for _ in 0..CANCELLED_PER_STEP {
            let row = self.open(entry, key)?;
            row.fill_lanes(entry, id)?;
            let [untried, tried, dead] = row.firsts();
            let first = tried.or(dead).map(|turn| (turn, u64::MAX)).or(untried.map(|turn| (turn, before)));
            let Some((turn, end)) = first else { return Ok((count, false)) };
            let span = self.span_of(entry, &turn)?;
            if span.offsets.start >= end {
                return Ok((count, false));
            }
            let jobs = self.cut(entry, span, 0..end)?;
            if !self.is_skipped(&jobs) {
                count += jobs.count();
            }
        }
        Ok((count, true))
    }
}

impl SharedGroup<'_, '_> {
    /// Refuses an operator's change that would give the group its first offset in a partition of a stream that does not
    /// declare it. Kafka's share consumers choose that offset themselves.
    pub(super) fn check_begun(&mut self, stream: &Stream, partition: u32) -> Step {
        self.use_as_operator()?;
        let group = groups::id_of(self.entry, self.name)?;
        match Progress::read(self.entry, group, (stream.id, partition))?.into_committed() {
            Some(_) => Ok(()),
            None => groups::check_declared(self.name, stream),
        }
    }

    pub(super) fn set_flow(&mut self, name: &str, key: Option<JobKey>, changes: &[FlowChange]) -> Step {
        let stream = catalog::stream(self.entry, name)?;
        self.check_begun(&stream, 0)?;
        let group = self.in_queue(&stream, 0, |entry, queue| {
            let flow = queue.flow_mut(entry);
            let before = flow.settings.keys;
            flow.change(entry, key.as_ref(), changes)?;
            if flow.limits_keys() && !flow.settings.is_fair {
                return invalid("a queue without fairness can have no limits, order or pauses of keys");
            }
            let is_split = flow.limits_keys() && stream.contract.partitions > 1;
            require(!is_split, Refusal::KeysNeedOnePartition(stream.name.clone()))?;
            let has_changed = flow.settings.keys != before;
            if flow.limits_keys() || changes.contains(&FlowChange::Fair(true)) {
                queue.keys_mut();
            }
            if has_changed {
                queue.keys_mut().review_from = Some(JobKey::default());
                queue.review_keys(entry)?;
            }
            Ok(queue.group)
        })?;
        let Some(key) = key else { return Ok(()) };
        // A key can have a snooze in any partition.
        for queue in queues(self.entry, group, stream.id)?.iter().filter(|queue| queue.keys().is_some()) {
            self.in_queue(&stream, queue.place.1, |entry, queue| {
                let row = queue.open(entry, &key)?;
                if changes.contains(&FlowChange::Paused(false)) {
                    row.snoozed_until_ms = 0;
                    row.close_breaker();
                }
                Ok(())
            })?;
        }
        Ok(())
    }

    pub(super) fn cancel_key(
        &mut self,
        at: &Partition,
        stream_id: u64,
        key: &JobKey,
        before: u64,
    ) -> Step<ChangeResult> {
        let stream = catalog::same_stream(self.entry, &at.stream, stream_id)?;
        self.check_begun(&stream, at.partition)?;
        let (count, more) =
            self.in_queue(&stream, at.partition, |entry, queue| Ok(queue.cancel_key(entry, key, before)?))?;
        Ok(ChangeResult::JobsCancelled { count, more })
    }
}

/// Refuses further partitions for a stream in which a group limits keys. They would move or split a key.
pub fn check_partitions(rows: &Rows<'_>, old: &Stream, new: &Contract) -> Step {
    let is_split = old.contract.partitions == 1
        && new.partitions > 1
        && queues_of_stream(rows, old.id, usize::MAX)?.iter().any(Queue::limits_keys);
    require(!is_split, Refusal::KeysNeedOnePartition(old.name.clone()))
}
