//! Shared groups. A group has a [`Queue`] for each partition, and a [`JobSpan`] for each range of unfinished jobs below
//! the queue's `next`. A finished job has no row, and the group's committed offset is its lowest unfinished offset.
//!
//! Guarantee G-JOBS: a job stays until it is acknowledged, cancelled or removed, and at most one of its tokens is valid.
//! A finished job never runs again, and a dead job only after a return.
//!
//! | module | work |
//! |---|---|
//! | `schema`, `spans` | the rows of queues and spans, with their index by state and time |
//! | `arrivals` | the turns of new jobs |
//! | `takes`, `reports` | the beginning and the end of attempts |
//! | `dead` | the end of the last attempt, and the return |
//! | `setup` | first offsets and settings |
//! | `inspection` | queries |
//! | `copies` | backups, and the gaps of recoveries |

mod arrivals;
mod copies;
mod dead;
mod inspection;
mod reports;
pub(super) mod schema;
mod setup;
mod spans;
mod takes;

pub(super) use copies::job_record;

use super::{
    Machine, Step,
    catalog::place_of,
    require,
    rows::Rows,
    schema::{Group, Place, Progress, Queue, key},
};
use crate::{
    ByState, ChangeResult, GroupSummary, JobChange, JobSpan, JobState, JobToken, Partition, Refusal, RuleSet,
    Stream, Worked,
};

/// Most spans that a reset finishes one by one. It bounds the time of the entry.
const RESET_SPANS_MAX: usize = 4_096;

impl Group {
    /// Refuses a request for the other kind of group.
    pub(super) fn check_kind(&self, is_shared: bool) -> Step {
        if self.summary.is_shared() == is_shared {
            return Ok(());
        }
        Err(Refusal::OtherKind { group: self.name.clone(), is_shared: !is_shared }.into())
    }
}

impl Rows<'_> {
    /// Refuses a group that a take could not make shared. Only offsets may have been set before the first take.
    fn check_shareable(&self, group: &Group) -> Step {
        let all = key::progress(group.id, (0, 0)).onwards(1);
        let is_unused = !group.summary.is_shared()
            && group.summary.kind.is_empty()
            && self.find(all, |own| own.claim.is_some() || !own.staged.is_empty())?.is_none();
        if is_unused { Ok(()) } else { group.check_kind(true) }
    }

    /// Like [`Rows::check_shareable`], for a query.
    fn check_has_jobs(&self, group: &Group) -> Step {
        if self.awaits_first_use(group)? { Ok(()) } else { self.check_shareable(group) }
    }

    /// A group that has jobs: it is shared, or it is declared and awaits its first use.
    fn shared_group(&self, name: &str) -> Step<Group> {
        let group = self.group(name)?;
        if self.awaits_first_use(&group)? { Ok(group) } else { group.check_kind(true).map(|()| group) }
    }

    fn stream_with_id(&self, name: &str, id: u64) -> Step<Stream> {
        let stream = self.stream(name)?;
        require(stream.id == id, Refusal::Recreated(name.to_owned())).map(|()| stream)
    }
}

impl Machine<'_> {
    pub(super) fn change_jobs(&mut self, group: &str, change: JobChange) -> Step<ChangeResult> {
        match change {
            JobChange::Work { reports, lease_ms, take } => {
                let mut worked = Worked::default();
                if take.is_some() {
                    self.shared_or_new(group)?;
                }
                for reports in reports.chunk_by(|one, next| one.at == next.at) {
                    self.report(group, reports, lease_ms, &mut worked)?;
                }
                if let Some(take) = take {
                    self.take(group, &take, lease_ms, &mut worked)?;
                }
                Ok(ChangeResult::Worked(Box::new(worked)))
            }
            JobChange::Skip { at, stream_id, offsets, token } => {
                self.used_as_shared(group)?;
                let stream = self.rows.stream_with_id(&at.stream, stream_id)?;
                self.in_queue(group, &stream, at.partition, |machine, queue| {
                    offsets.into_iter().try_for_each(|offsets| machine.finish_hole(queue, offsets, token))
                })?;
                Ok(ChangeResult::Done)
            }
            JobChange::Bury { job, letter } => {
                let name = self.rows.stream(&job.at.stream)?.contract.dead_letter.ok_or(Refusal::Taken)?;
                let target = self.rows.stream(&name)?;
                require(!self.rows.is_spread(&target)?, Refusal::OtherShard)?;
                self.finish_dying(group, &job)?;
                self.append_dead_letter(&target, *letter, None).map(|()| ChangeResult::Done)
            }
            JobChange::Reprieve { .. } if self.rules >= RuleSet::Sixth => Ok(ChangeResult::JobChanged(false)),
            JobChange::Reprieve { job } => self.reprieve(group, &job).map(|()| ChangeResult::Done),
            JobChange::Return { stream, job } => self.return_jobs(group, &stream, job),
            JobChange::Run { at, offset } => self.run_now(group, &at, offset).map(ChangeResult::JobChanged),
            JobChange::Cancel { at, stream_id, offset } => {
                self.cancel_job(group, &at, stream_id, offset).map(ChangeResult::JobChanged)
            }
            JobChange::Begin { stream, stream_id, offsets } => {
                self.begin_jobs(group, &stream, stream_id, offsets).map(|()| ChangeResult::Done)
            }
            JobChange::Configure { changes } => {
                let group = self.shared_or_new(group)?;
                self.configure_group(group.id, changes).map(|()| ChangeResult::Done)
            }
        }
    }

    pub(super) fn shared_or_new(&mut self, name: &str) -> Step<Group> {
        let mut group = self.group_or_new(name)?;
        self.make_shared(&mut group).map(|()| group)
    }

    /// Refuses a group without jobs. An operator may be the first to use a declared group.
    fn used_as_shared(&mut self, name: &str) -> Step {
        let mut group = self.rows.shared_group(name)?;
        if self.rules < RuleSet::Sixth { group.check_kind(true) } else { self.make_shared(&mut group) }
    }

    pub(super) fn make_shared(&mut self, group: &mut Group) -> Step {
        if !group.summary.is_shared() {
            if self.rules >= RuleSet::Sixth && self.rows.awaits_first_use(group)? {
                for (_, mut progress) in
                    self.rows.take(key::progress(group.id, (0, 0)).onwards(1), usize::MAX)?
                {
                    self.void_claim(&mut progress);
                    self.save_progress(progress);
                }
            }
            self.rows.check_shareable(group)?;
            group.summary = GroupSummary::shared();
            self.save_group(group);
        }
        Ok(())
    }

    fn new_queue(&mut self, group: u64, place: Place, next: u64) -> Queue {
        let id = self.next_id();
        Queue { id, group, place, next, first_token: id, due_ms: ByState([u64::MAX; _]), ..Queue::default() }
    }

    /// Changes a shared group's queue, which this may create, and commits its lowest unfinished offset.
    fn in_queue<T>(
        &mut self,
        group: &str,
        stream: &Stream,
        partition: u32,
        change: impl FnOnce(&mut Self, &mut Queue) -> Step<T>,
    ) -> Step<T> {
        let mut progress = self.use_any_group(group, stream, place_of(stream, partition)?)?;
        let before = self.rows.get(&key::queue(progress.group, progress.place))?;
        let mut queue =
            before.clone().unwrap_or_else(|| self.new_queue(progress.group, progress.place, progress.next()));
        let result = change(self, &mut queue)?;
        if before.as_ref().is_none_or(|before| before.finished() != queue.finished()) {
            let first = self.rows.span_from(&queue, progress.next())?;
            types::planted!(let first = first.filter(|span| span.state != JobState::Running || !has_bug!(OffsetPassesLease)));
            let lowest = first.map_or(queue.next, |span| span.offsets.start);
            if lowest > progress.next() || progress.committed.is_none() {
                self.set_next(stream, &mut progress, lowest)?;
                self.save_progress(progress);
            }
        }
        if before.as_ref() != Some(&queue) {
            self.save_queue(queue)?;
        }
        Ok(result)
    }

    /// The stream in which a shared group has a queue for this partition, if it has one. A group that was declared anew
    /// has none before its first take, but a worker may still send the results of its predecessor's jobs.
    fn stream_with_queue(&self, group: &str, at: &Partition) -> Step<Option<Stream>> {
        let Some(group) = self.rows.get(&key::group(group))? else { return Ok(None) };
        if self.rules >= RuleSet::Sixth && self.rows.awaits_first_use(&group)? {
            return Ok(None);
        }
        group.check_kind(true)?;
        let Some(stream) = self.rows.get(&key::stream(&at.stream))? else { return Ok(None) };
        Ok(self.rows.get(&key::queue(group.id, (stream.id, at.partition)))?.map(|_| stream))
    }

    /// Finishes a job if it is unfinished. Returns whether it did.
    fn finish_job(&mut self, group: &str, job: &JobToken) -> Step<bool> {
        let Some(stream) = self.stream_with_queue(group, &job.at)? else { return Ok(false) };
        self.in_queue(group, &stream, job.at.partition, |machine, queue| {
            let span = machine.rows.span_at(queue, job.offset)?;
            let span = span.filter(|span| span.accepts(job.token));
            Ok(span.map(|span| machine.cut(queue, span, job.offset..job.offset + 1)).is_some())
        })
    }

    pub(super) fn ack_in_transaction(&mut self, group: &str, job: &JobToken) -> Step {
        let is_finished = self.finish_job(group, job)?;
        require(is_finished || has_bug!(AckOutsideDecision), Refusal::JobFenced)
    }

    fn run_now(&mut self, group: &str, at: &Partition, offset: u64) -> Step<bool> {
        self.used_as_shared(group)?;
        self.rows.any_partition(at)?;
        let Some(stream) = self.stream_with_queue(group, at)? else { return Ok(false) };
        self.in_queue(group, &stream, at.partition, |machine, queue| {
            let span = machine.rows.span_at(queue, offset)?;
            let Some(span) = span.filter(|span| matches!(span.state, JobState::Retrying | JobState::Dying))
            else {
                return Ok(false);
            };
            let job = machine.cut(queue, span, offset..offset + 1);
            let due_ms = machine.front_ms(queue);
            machine.add_span(queue, &JobSpan { state: JobState::Waiting, due_ms, ..job });
            Ok(true)
        })
    }

    /// Returns whether the job was unfinished.
    pub(super) fn cancel_job(
        &mut self,
        group: &str,
        at: &Partition,
        stream_id: u64,
        offset: u64,
    ) -> Step<bool> {
        self.used_as_shared(group)?;
        let stream = self.rows.stream_with_id(&at.stream, stream_id)?;
        if self.rules >= RuleSet::Sixth {
            self.rows.check_known(group, &stream)?;
        }
        self.in_queue(group, &stream, at.partition, |machine, queue| {
            let is_unfinished = !machine.rows.is_finished(queue, offset)?;
            machine.finish_jobs(queue, offset..offset.saturating_add(1)).map(|()| is_unfinished)
        })
    }

    /// Finishes the jobs below `next`, if the group has any, and returns the offset to commit. With `repeats`, all later
    /// jobs begin anew.
    pub(super) fn reset_queue(&mut self, progress: &Progress, next: u64, repeats: bool) -> Step<u64> {
        let Some(mut old) = self.rows.get(&key::queue(progress.group, progress.place))? else {
            return Ok(next);
        };
        if repeats || next >= old.next {
            self.remove_queue(&old)?;
            let queue = self.new_queue(old.group, old.place, next);
            return self
                .save_queue(Queue { has_workers: old.has_workers, removed: old.removed, ..queue })
                .map(|()| next);
        }
        let passed = key::span(old.id, progress.next()).until(key::span(old.id, next));
        if self.rows.take(passed, RESET_SPANS_MAX + 1)?.len() > RESET_SPANS_MAX {
            return Err(Refusal::Invalid(format!(
                "the reset passes more than {RESET_SPANS_MAX} jobs that were tried; move in smaller steps, or to the end"
            ))
            .into());
        }
        self.finish_jobs(&mut old, progress.next()..next)?;
        let lowest = self.rows.span_from(&old, next)?.map_or(old.next, |span| span.offsets.start);
        self.save_queue(old).map(|()| lowest)
    }

    pub(super) fn remove_queue(&mut self, queue: &Queue) -> Step {
        self.cancel(queue.timer);
        self.rows.delete(key::queue(queue.group, queue.place));
        if queue.counts.sum() > 0 || !queue.tail.arrivals.is_empty() {
            self.purge(key::span(queue.id, 0).onwards(1))?;
            self.purge(key::turn(queue.id, JobState::Waiting, 0, 0).onwards(1))?;
        }
        Ok(())
    }
}
