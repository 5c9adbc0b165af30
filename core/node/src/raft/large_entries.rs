//! Committed entries with so many changes that applying them in the event loop would delay heartbeats.
//!
//! A job applies such an entry to a [fork](storage::Store::fork) of the group's rows. The store then adopts the fork, so
//! all changes become visible at once. The group's later entries wait meanwhile, and consensus continues.

use std::task::Poll;

use storage::ReadRows;
use types::{Entry, GroupId, LogPosition};

use super::{apply::fatal, group::Group};
use crate::{
    api::{
        Fatal, Output,
        long_jobs::{ForkedEntry, JobResult, LongJob, LongJobKind},
    },
    engine::{Effect, EngineContext},
};

/// A group's committed entries that wait for a job. The limit of unapplied entries bounds them.
#[derive(Debug)]
pub(super) struct Backlog {
    /// The job's entry, and those after it.
    entries: Vec<Entry>,
    /// Time at which the first entry began to wait.
    since_ms: u64,
    done: Option<Box<ForkedEntry>>,
    /// The commit index at the start. Entries up to it need no job, since the node serves only after them.
    recovered_index: u64,
}

impl Backlog {
    pub fn new(recovered_index: u64) -> Backlog {
        Backlog { entries: Vec::new(), since_ms: 0, done: None, recovered_index }
    }

    pub fn is_empty(&self) -> bool {
        self.entries.is_empty()
    }

    /// Takes newly committed entries, and leaves the entries that can be applied now in their place.
    pub fn exchange(&mut self, committed: &mut Vec<Entry>) {
        if !self.is_empty() {
            self.entries.append(committed);
            if self.done.is_some() {
                *committed = std::mem::take(&mut self.entries);
            }
        }
    }

    /// Keeps entries until the job of the first has ended.
    pub fn hold(&mut self, entries: &[Entry]) {
        self.entries.extend_from_slice(entries);
    }

    pub fn on_job_done(&mut self, done: Box<ForkedEntry>) {
        if self.entries.first().is_some_and(|entry| entry.index == done.index) {
            self.done = Some(done);
        }
    }

    /// Forgets the entries, because a snapshot includes them.
    pub fn clear(&mut self) {
        *self = Backlog::new(self.recovered_index);
    }
}

impl Group {
    /// Applies the next entry to the store, or starts a job for it.
    pub(super) fn apply_entry(
        &mut self,
        context: &mut EngineContext<'_>,
        entry: &Entry,
    ) -> Result<Poll<Option<keyspace::Effect>>, Fatal> {
        let (group, now_ms, most) = (self.id(), context.now.mono_ms, context.config.limits.loop_changes_max);
        let position @ LogPosition { index, .. } = LogPosition { index: entry.index, term: entry.term };
        let failed = move |error| fatal(group, index, error);
        if let Some(done) = self.backlog.done.take() {
            if context.store.adopt(group, done.fork) {
                types::mark!("large_entry_adopted");
                self.holds.commits.refresh(context.store, group)?;
                self.leases.postpone(self.backlog.since_ms, now_ms);
                self.programs.await_renewals();
                return Ok(Poll::Ready(done.effect));
            }
            // The group has no further changes that a checkpoint could take, so the next fork will fit.
            types::mark!("large_entry_repeated");
        } else if group != GroupId::META
            && index > self.backlog.recovered_index
            && keyspace::changes_more_than(context.store, group, &entry.data, most)?
        {
            self.backlog.since_ms = now_ms;
        } else {
            return keyspace::apply_with(
                context.store,
                &mut self.holds.commits,
                group,
                position,
                &entry.data,
            )
            .map(Poll::Ready)
            .map_err(failed);
        }
        let (mut fork, data) = (context.store.fork(group), entry.data.clone());
        let member = self.own().id;
        let work = Box::new(move || {
            let effect = keyspace::apply(fork.store_mut(), group, position, &data).map_err(failed)?;
            // The first scan sorts the new keys, which is long work too.
            fork.store().scan_meta(group, &[], None, &mut |_, _| false)?;
            Ok(JobResult::Entry(member, Box::new(ForkedEntry { index, fork, effect })))
        });
        context.effects.push(Effect::Output(Output::LongJob(LongJob {
            kind: LongJobKind::Entry,
            group,
            work,
        })));
        Ok(Poll::Pending)
    }
}
