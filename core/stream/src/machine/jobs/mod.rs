//! The jobs of shared groups, in shard 0. A group has a [`Queue`] for each partition, and a [`Span`] for each range
//! of unfinished jobs below the queue's `next`. A finished job has no row, unless a reset has just
//! [skipped](stale) it. The group's committed offset is its lowest unfinished offset.
//!
//! Guarantee G-JOBS: a job stays until it is acknowledged, cancelled or removed, and at most one of its tokens is valid.
//! A finished job never runs again, and a dead job only after a return.
//!
//! Invariants:
//! - The spans of a queue do not overlap, and end at or below its `next`.
//! - The queue's count of each state equals the offsets of its spans in that state.
//! - Each span has one turn, and no turn precedes the queue's lower bound for its state.
//! - Each take of a job has a higher token than the last one.
//!
//! A request changes a queue within [`SharedGroup::in_queue`]. Only `spans` writes spans and turns, and changes the counts.
//!
//! | module | work |
//! |---|---|
//! | `spans` | the rows of queues and spans, with their index by state and time |
//! | `arrivals` | the turns of new jobs |
//! | `takes`, `reports` | the beginning and the end of attempts |
//! | `dead` | the end of the last attempt, dead letters, and the return |
//! | `labels`, `keys`, `lanes` | the way in which a queue learns the keys of its jobs; the rows of these keys |
//! | `flow`, `key_limits`, `bucket` | the settings of flow control; the rules by which a key starts jobs; rates |
//! | `stale` | the spans that a trim or a reset has passed |
//! | `retention` | the records that the queues still need |
//! | `queries`, `key_queries` | lists |
//! | `backups`, `key_backups` | backups, restores and recoveries |

mod arrivals;
mod backups;
mod bucket;
mod dead;
mod flow;
mod key_backups;
mod key_limits;
mod key_queries;
mod keys;
mod labels;
mod lanes;
mod queries;
mod reports;
mod retention;
mod schema;
mod spans;
mod stale;
mod takes;

use super::base::{Entry, Place, Read, Rows, Step, invalid};
use super::groups::{self, Group, GroupCache, Progress};
use super::{catalog, partitions};
use crate::{
    ChangeResult, JobChange, JobReport, JobState, KeyWork, Labels, Partition, RuleSet, Stream, Take, Taker,
    Worked,
};
pub use schema::Queue;
use schema::{Span, key};
use takes::Takes;
pub use {
    arrivals::ARRIVAL_MS,
    bucket::TOKEN_PARTS,
    dead::{LETTER_RETRY_MS, LETTERS_PER_REQUEST, NO_LETTER, PASSED_PER_STEP},
    flow::CANCELLED_PER_STEP,
    key_limits::{IDLE_KEYS_MS, OPEN_JOBS_PAUSE_MS},
    keys::KEYS_PER_STEP,
    labels::{LABELLED_PER_STEP, LABELS_RETRY_MS},
    reports::{EXPIRED_PER_STEP, HIDDEN_PAUSE_MS, LEASE_ENDED},
    stale::REMOVED_PER_STEP,
    takes::{ISOLATION_PAUSE_MS, POSTPONED_PER_TAKE},
};
pub use {backups::*, flow::check_partitions, key_queries::flow_of, queries::*};
pub use {reports::run_timer, retention::*, spans::check_rows};

/// Most spans that a reset removes in its own entry. It bounds the time of the entry.
pub const RESET_SPANS_MAX: usize = 4_096;

/// The changes that one entry makes to the shared group with a name.
pub struct SharedGroup<'g, 'a> {
    pub entry: &'g mut Entry<'a>,
    pub cache: &'g mut GroupCache,
    pub name: &'g str,
}

impl SharedGroup<'_, '_> {
    pub fn change(mut self, change: JobChange) -> Step<ChangeResult> {
        let done = |()| ChangeResult::Done;
        match change {
            JobChange::Work { reports, lease_ms, take } => {
                let takes = take.map(|Take { sources, max, holder, is_repeated }| Takes {
                    sources,
                    takers: vec![Taker { holder, max }],
                    is_repeated,
                    may_offer: true,
                });
                self.work(&reports, Vec::new(), takes, lease_ms)
            }
            JobChange::WorkTogether { reports, lease_ms, sources, takers, labels } => {
                let takes = Takes { sources, takers, is_repeated: false, may_offer: labels.is_empty() };
                self.work(&reports, labels, Some(takes), lease_ms)
            }
            JobChange::Label(labels) => {
                let stream = catalog::same_stream(self.entry, &labels.from.at.stream, labels.from.stream_id)?;
                self.check_begun(&stream, labels.from.at.partition)?;
                self.label(&stream, *labels).map(ChangeResult::Labelled)
            }
            JobChange::SetFlow { stream, key, changes } => self.set_flow(&stream, key, &changes).map(done),
            JobChange::CancelKey { at, stream_id, key, before } => {
                self.cancel_key(&at, stream_id, &key, before)
            }
            JobChange::Skip { at, stream_id, offsets, token } => {
                self.use_as_operator()?;
                let stream = catalog::same_stream(self.entry, &at.stream, stream_id)?;
                self.in_queue(&stream, at.partition, |entry, queue| {
                    offsets
                        .into_iter()
                        .try_for_each(|offsets| queue.finish_hole(entry, offsets, token))
                        .map(done)
                })
            }
            JobChange::AppendLetter { job, letter } => self.append_letter(&job, *letter).map(done),
            JobChange::RetryWithoutLetter { .. } if self.entry.rules >= RuleSet::Sixth => {
                Ok(ChangeResult::JobChanged(false))
            }
            JobChange::RetryWithoutLetter { job } => self.retry_without_letter(&job).map(done),
            JobChange::Return { stream, job } => self.return_dead(&stream, job),
            JobChange::Run { at, offset } => self.run_now(&at, offset).map(ChangeResult::JobChanged),
            JobChange::Cancel { at, stream_id, offset } => {
                self.cancel(&at, stream_id, offset).map(ChangeResult::JobChanged)
            }
            JobChange::Begin { stream, stream_id, offsets } => {
                self.begin(&stream, stream_id, offsets).map(done)
            }
            JobChange::Configure { changes } => groups::shared_or_new(self.entry, self.name)?
                .configure(self.entry, changes.into_iter())
                .map(done),
        }
    }

    fn work(
        &mut self,
        reports: &[JobReport],
        labels: Vec<Labels>,
        takes: Option<Takes>,
        lease_ms: u64,
    ) -> Step<ChangeResult> {
        let mut worked = Worked::default();
        let group = if takes.is_some() { groups::shared_or_new(self.entry, self.name)?.id() } else { 0 };
        // The results come first, so that the takes see the room and the retries that they leave.
        for reports in reports.chunk_by(|one, next| one.at == next.at) {
            self.report(reports, lease_ms, &mut worked)?;
        }
        for labels in labels {
            if let Some(stream) = self.stream_with_queue(&labels.from.at)?
                && stream.id == labels.from.stream_id
            {
                self.label(&stream, labels)?;
            }
        }
        let key_work = takes.map(|takes| self.take(group, takes, lease_ms, &mut worked)).transpose()?;
        // Nodes of release 0.7.0 know only the first result, and their queues read no keys.
        Ok(match key_work.filter(|key_work| *key_work != KeyWork::default()) {
            None => ChangeResult::Worked(Box::new(worked)),
            Some(key_work) => ChangeResult::WorkedWithKeys(Box::new((worked, key_work))),
        })
    }

    /// Changes the group's queue, which this may create, and commits its lowest unfinished offset.
    fn in_queue<T>(
        &mut self,
        stream: &Stream,
        partition: u32,
        change: impl FnOnce(&mut Entry<'_>, &mut Queue) -> Step<T>,
    ) -> Step<T> {
        let entry = &mut *self.entry;
        let progress =
            self.cache.progress(entry, self.name, stream, catalog::place_of(stream, partition)?)?;
        let before = entry.get(&key::queue(progress.group(), progress.place()))?;
        let mut queue = before.clone().unwrap_or_else(|| Queue::new(entry, &progress, progress.next()));
        let result = change(entry, &mut queue)?;
        // Only a finished job can move the offset, so a take saves the search.
        if before.as_ref().is_none_or(|before| before.finished() != queue.finished()) {
            let first = queue.span_from(entry, progress.next())?;
            types::planted!(let first = first.filter(|span| span.state != JobState::Running || !has_bug!(OffsetPassesLease)));
            progress.commit_jobs(entry, stream, first.map_or(queue.next, |span| span.offsets.start), true)?;
        }
        if before.as_ref() != Some(&queue) {
            queue.save(entry)?;
        }
        Ok(result)
    }

    /// The stream in which the group has a queue for this partition, if it has one. A group that was declared anew has
    /// none before its first take, but a worker may still send the results of its predecessor's jobs.
    fn stream_with_queue(&self, at: &Partition) -> Step<Option<Stream>> {
        let Some(group) = groups::find(self.entry, self.name)? else { return Ok(None) };
        if self.entry.rules >= RuleSet::Sixth && group.awaits_first_use(self.entry)? {
            return Ok(None);
        }
        group.check_kind(true)?;
        let Some(stream) = catalog::find(self.entry, &at.stream)? else { return Ok(None) };
        Ok(self.entry.has(&key::queue(group.id(), (stream.id, at.partition)))?.then_some(stream))
    }

    /// Refuses a group without jobs. An operator may be the first to use a declared group.
    fn use_as_operator(&mut self) -> Step {
        let mut group = groups::shared(self.entry, self.name)?;
        if self.entry.rules < RuleSet::Sixth { group.check_kind(true) } else { group.make_shared(self.entry) }
    }

    /// Sets the first offsets of Kafka's share consumers. A partition that has an offset keeps it.
    fn begin(&mut self, stream: &str, id: u64, offsets: Vec<(u32, u64)>) -> Step {
        let stream = catalog::same_stream(self.entry, stream, id)?;
        groups::shared_or_new(self.entry, self.name)?;
        for (partition, next) in offsets {
            let progress = self.cache.progress(
                self.entry,
                self.name,
                &stream,
                catalog::place_of(&stream, partition)?,
            )?;
            progress.commit_jobs(self.entry, &stream, next, false)?;
        }
        Ok(())
    }

    /// Moves a retrying or dying job to the front. Returns whether it did.
    fn run_now(&mut self, at: &Partition, offset: u64) -> Step<bool> {
        self.use_as_operator()?;
        partitions::any(self.entry, at)?;
        let Some(stream) = self.stream_with_queue(at)? else { return Ok(false) };
        self.in_queue(&stream, at.partition, |entry, queue| {
            let waits = |span: &Span| matches!(span.state, JobState::Retrying | JobState::Dying);
            let Some(job) = queue.cut_one(entry, offset, waits)? else { return Ok(false) };
            queue.add(entry, &Span { state: JobState::Waiting, due_ms: queue.front_ms(entry), ..job })?;
            Ok(true)
        })
    }

    /// Finishes a job without its token. Returns whether the job was unfinished.
    pub fn cancel(mut self, at: &Partition, stream_id: u64, offset: u64) -> Step<bool> {
        self.use_as_operator()?;
        let stream = catalog::same_stream(self.entry, &at.stream, stream_id)?;
        if self.entry.rules >= RuleSet::Sixth {
            groups::check_known(self.entry, self.name, &stream)?;
        }
        self.in_queue(&stream, at.partition, |entry, queue| {
            let is_unfinished = !queue.is_finished(entry, offset)?;
            types::planted!(if has_bug!(CancelLeaksSlot)
                && let Some(Span { state: JobState::Running, label: schema::Label::Key(key), .. }) =
                    queue.span_at(entry, offset)?
            {
                queue.open(entry, &key)?.counts[JobState::Running] += 1;
            });
            queue.finish(entry, offset..offset.saturating_add(1)).map(|()| is_unfinished)
        })
    }
}

/// Finishes the jobs below `next`, if the group has any, and returns the offset to commit. With `repeats`, all later
/// jobs begin anew.
pub fn reset(entry: &mut Entry<'_>, progress: &Progress, next: u64, repeats: bool) -> Step<u64> {
    let Some(mut old) = entry.get(&key::queue(progress.group(), progress.place()))? else { return Ok(next) };
    // No span remains, so a new queue replaces the old one, however many spans that has.
    if repeats || next >= old.next {
        let flow = old.tail.flow.take();
        old.remove(entry)?;
        let mut new =
            Queue { has_workers: old.has_workers, removed: old.removed, ..Queue::new(entry, progress, next) };
        new.tail.flow = flow;
        if old.keys().is_some() {
            new.keys_mut();
        }
        new.save(entry)?;
        return Ok(next);
    }
    let passed = key::span(old.id, progress.next()).until(key::span(old.id, next));
    if entry.values(passed, RESET_SPANS_MAX + 1)?.len() <= RESET_SPANS_MAX {
        old.finish(entry, progress.next()..next)?;
    } else if entry.rules >= RuleSet::Sixth {
        old.skip(entry, progress.next()..next)?;
    } else {
        return invalid(format!(
            "the reset passes more than {RESET_SPANS_MAX} jobs that were tried; move in smaller steps, or to the end"
        ));
    }
    let lowest = old.span_from(entry, next)?.map_or(old.next, |span| span.offsets.start);
    old.save(entry)?;
    Ok(lowest)
}

/// A group's queues in a stream.
fn queues(rows: &Rows<'_>, group: u64, stream: u64) -> Read<Vec<Queue>> {
    rows.all(key::queue(group, (stream, 0)).onwards(2))
}

/// Up to `limit` queues of all groups in a stream.
pub fn queues_of_stream(rows: &Rows<'_>, stream: u64, limit: usize) -> Read<Vec<Queue>> {
    rows.values(key::queue(0, (stream, 0)).onwards(1), limit)
}

/// Removes a group's queue in a partition, if it has one.
pub fn remove_queue(entry: &mut Entry<'_>, group: u64, place: Place) -> Step {
    entry.get(&key::queue(group, place))?.map_or(Ok(()), |queue| queue.remove(entry))
}

/// Removes all queues of a group.
pub fn remove_queues(entry: &mut Entry<'_>, group: &Group) -> Step {
    for stream in group.stream_ids().filter(|_| group.summary().is_shared()) {
        queues(entry, group.id(), stream)?.iter().try_for_each(|queue| queue.remove(entry))?;
    }
    Ok(())
}
