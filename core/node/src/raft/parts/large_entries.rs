//! Committed entries with so many changes that applying them in the event loop would delay heartbeats.
//!
//! A job applies such an entry to a [fork](storage::Store::fork) of the group's rows. The store then adopts the fork, so
//! all changes become visible at once. The group's later entries wait meanwhile, and consensus continues.

use keyspace::commit::CommitState;
use storage::ReadRows;
use types::{Entry, GroupId, LogPosition};

use crate::{
    api::{
        Fatal, Output,
        long_jobs::{ForkedEntry, JobResult, LongJob, LongJobKind},
    },
    engine::{Effect, EngineContext},
    raft::replica::{LocalReplica, fatal},
};

/// A group's committed entries that wait for a job. The limit of unapplied entries bounds them.
#[derive(Debug)]
pub(crate) struct Backlog {
    /// The job's entry, and those after it.
    entries: Vec<Entry>,
    /// Time at which the first entry began to wait.
    since_ms: u64,
    done: Option<Box<ForkedEntry>>,
    /// The commit index at the start. Entries up to it need no job, since the node serves only after them.
    recovered_index: u64,
}

/// The result of an attempt to apply an entry.
pub(crate) enum EntryProgress {
    /// The entry was applied in the event loop.
    Directly(Option<keyspace::Effect>),
    /// A job has applied the entry. The group has waited for it since `since_ms`.
    ByJob { effect: Option<keyspace::Effect>, since_ms: u64 },
    /// A job has started.
    Later,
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

    /// Applies the next entry to the store and to `commits`, or starts a job for it.
    pub fn apply(
        &mut self,
        context: &mut EngineContext<'_>,
        replica: &LocalReplica,
        commits: &mut CommitState,
        entry: &Entry,
    ) -> Result<EntryProgress, Fatal> {
        let (group, changes_max) = (replica.id(), context.config.limits.loop_changes_max);
        if let Some(done) = self.done.take() {
            debug_assert_eq!(done.index, entry.index, "a job's entry is the first of the backlog");
            if context.store.adopt(group, done.fork) {
                types::mark!("large_entry_adopted");
                commits.refresh(context.store, group)?;
                return Ok(EntryProgress::ByJob { effect: done.effect, since_ms: self.since_ms });
            }
            // The group has no further changes that a checkpoint could take, so the next fork will fit.
            types::mark!("large_entry_repeated");
        } else if group != GroupId::META
            && entry.index > self.recovered_index
            && keyspace::changes_more_than(context.store, group, &entry.data, changes_max)?
        {
            self.since_ms = context.now.mono_ms;
        } else {
            let position = LogPosition { index: entry.index, term: entry.term };
            let effect = keyspace::apply_with(context.store, commits, group, position, &entry.data);
            return effect.map(EntryProgress::Directly).map_err(|error| fatal(group, entry.index, error));
        }
        start_job(context, replica, entry);
        Ok(EntryProgress::Later)
    }
}

fn start_job(context: &mut EngineContext<'_>, replica: &LocalReplica, entry: &Entry) {
    let (group, member) = (replica.id(), replica.own().id);
    let position @ LogPosition { index, .. } = LogPosition { index: entry.index, term: entry.term };
    let (mut fork, data) = (context.store.fork(group), entry.data.clone());
    let work = Box::new(move || {
        let effect = keyspace::apply(fork.store_mut(), group, position, &data)
            .map_err(|error| fatal(group, index, error))?;
        // The first scan sorts the new keys, which is long work too.
        fork.store().scan_meta(group, &[], None, &mut |_, _| false)?;
        Ok(JobResult::Entry(member, Box::new(ForkedEntry { index, fork, effect })))
    });
    let job = LongJob { kind: LongJobKind::Entry, group, work };
    context.effects.push(Effect::Output(Output::LongJob(job)));
}
