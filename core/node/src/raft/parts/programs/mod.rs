//! Programs of the Redis API in a Raft group (`core/redis/README.md`).
//!
//! Guarantee G-PROGRAM: a program that may write runs at the leader, on the state at the end of the leader's log. All
//! its changes become the next entry, so the program takes effect atomically or not at all. Its answer waits until every
//! entry that it saw is committed.
//!
//! | module | content |
//! |---|---|
//! | `run` | programs at the end of the log, and their proposal |
//! | `long` | programs that run in a job |
//! | `transient` | keys that existed only within a program, for `WATCH` |
//! | `used_keys` | the keys of a script, for the holds of transactions across shards |
//! | `answers` | answers after an entry or a confirmation |
//! | `search` | outcomes for senders without a replica |
//! | `reads` | programs that any replica runs on its applied rows |
//! | `waiters`, `wake` | the queues of blocked clients, and their requests |
//! | `expiry` | the leader's deletion of due keys and dropped pages |
//! | `runtime`, `budget`, `scripts` | the node's share of time for programs, and its script engines |

pub(crate) mod answers;
pub(crate) mod budget;
mod expiry;
mod long;
#[cfg(feature = "planted")]
mod planted;
pub(crate) mod reads;
pub(crate) mod run;
pub(crate) mod runtime;
mod scripts;
pub(crate) mod search;
mod transient;
mod used_keys;
mod waiters;
mod wake;

use std::collections::VecDeque;

use keyspace::{Pending, PendingEffect, program};
use storage::{ReadRows, Store};
use types::{Entry, GroupId, LogPosition, NodeId};

use self::{expiry::Cleanup, long::LongProgram, transient::TransientKeys, waiters::Waiters};
use crate::{
    api::{
        Fatal,
        redis::{RedisOp, RedisStatus},
    },
    engine::EngineContext,
    problems,
    raft::{
        replica::{LocalReplica, fatal},
        requests::{ConfirmedReads, Requests, RoutedRequest, Stage},
    },
};

/// A group's programs and blocked clients. Only a leader has any.
#[derive(Debug, Default)]
pub(crate) struct Programs {
    /// Programs that wait to run.
    queue: VecDeque<u64>,
    /// Time since which the first of them has waited for the [`WorkBudget`].
    postponed_ms: Option<u64>,
    /// Rows of the log's unapplied entries, as far as a program has needed them.
    pending: Pending,
    /// Index of the last entry that the pending rows cannot take, since it is large or reads the history. Work at the
    /// log's end waits until it is applied.
    awaited_index: u64,
    /// Whether an entry that reads the history has stopped that work. Commands wait until the work has had its turn,
    /// since a stream of these entries would starve it.
    drains_log: bool,
    long: Option<Box<LongProgram>>,
    /// Whether a program's job has not reported yet, even one of an earlier term. A group has one job at a time.
    has_job: bool,
    /// Whether the first program of the queue waits for that report.
    awaits_job: bool,
    /// See [`Programs::await_renewals`].
    awaits_renewals: bool,
    /// Time before which no program starts, so that the writes which waited for a long program come first.
    resumes_ms: u64,
    transient: TransientKeys,
    /// Confirmed programs without changes that wait for the entries which they saw, and reads that wait for an expiry.
    unchanged: Vec<ConfirmedReads>,
    waiters: Waiters,
    cleanup: Cleanup,
    /// The counters of the status.
    counts: RedisStatus,
    #[cfg(feature = "planted")]
    has_run: bool,
    /// The pending rows at the end of the last leadership in which a program has run.
    #[cfg(feature = "planted")]
    earlier_pending: Option<Pending>,
}

/// A leader's work on its programs in one turn.
#[derive(Clone, Copy)]
pub(crate) struct Round {
    /// The clock of deadlines.
    pub clock_ms: u64,
    /// Time since which the first queued program has waited for the budget.
    postponed_ms: Option<u64>,
}

impl Programs {
    /// Number of programs that wait to run.
    pub fn queued(&self) -> usize {
        self.queue.len()
    }

    /// Whether commands must stay out of the log.
    pub fn holds_commands(&self) -> bool {
        self.holds_writes() || self.drains_log
    }

    /// Takes back a program that has waited for a hold. It runs next.
    pub fn resume(&mut self, id: u64) {
        self.queue.push_front(id);
    }

    pub fn has_waiters(&self) -> bool {
        self.waiters.len() > 0
    }

    /// Forgets the state of a leadership that has ended. Returns its requests, none of which has had an effect.
    pub fn take_unstarted(&mut self, last_index: u64) -> impl Iterator<Item = u64> + use<> {
        let ended = std::mem::take(self);
        (self.counts, self.has_job) = (ended.counts, ended.has_job);
        self.transient = TransientKeys::after(last_index);
        types::planted!(
            self.earlier_pending = ended.has_run.then_some(ended.pending).or(ended.earlier_pending)
        );
        let long = ended.long;
        types::planted!(let long = if types::Planted::LongProgramSurvivesTerm.is_planted() {
            std::mem::replace(&mut self.long, long)
        } else {
            long
        });
        let unchanged = ended.unchanged.into_iter().flat_map(|confirmed| confirmed.ids);
        long.map(|long| long.id())
            .into_iter()
            .chain(ended.queue)
            .chain(unchanged)
            .chain(ended.waiters.into_requests())
    }

    /// Takes an operation at the leader. Returns its stage, unless it has ended. A read still needs its confirmation.
    pub fn take(
        &mut self,
        context: &mut EngineContext<'_>,
        replica: &LocalReplica,
        id: u64,
        asked: &RoutedRequest,
        op: &RedisOp,
    ) -> Option<Stage> {
        let node = asked.from_peer.map(|peer| peer.from);
        self.waiters.note_request_from(node);
        match op {
            RedisOp::Run { .. } if op.as_read().is_some() => Some(Stage::Reading),
            RedisOp::Run { .. } => {
                self.queue.push_back(id);
                Some(Stage::Queued)
            }
            RedisOp::Wait { wait, ticket } => self.take_wait(context, id, asked, wait, *ticket),
            RedisOp::Leave { ticket, .. } => {
                self.take_leave(context, replica, id, *ticket);
                None
            }
        }
    }

    /// The clock of deadlines, if this node leads and may read it.
    fn deadline_clock_ms(context: &EngineContext<'_>, replica: &LocalReplica) -> Option<u64> {
        let clock_ms = replica.clock_ms(context)?;
        types::planted!(let clock_ms = planted::clock_ms(context, replica, clock_ms));
        Some(replica.clock.of_deadlines(clock_ms))
    }

    fn awaits_store(&self, replica: &LocalReplica) -> bool {
        replica.raft.applied_index() < self.awaited_index
    }

    /// Applies the log's remaining entries to the pending rows. All of them are of this leader's term. Returns false at an
    /// entry that the store must apply first.
    fn reach_log_end(&mut self, context: &EngineContext<'_>, replica: &LocalReplica) -> Result<bool, Fatal> {
        let (group_id, term, changes_max) =
            (replica.id(), replica.raft.term(), context.config.limits.loop_changes_max);
        let pending = &mut self.pending;
        for index in pending.over(context.store).state(group_id).applied_index + 1..=replica.raft.last_index()
        {
            let data = replica.raft.data_at(index).expect("unapplied entries stay in memory");
            let is_large =
                keyspace::changes_more_than(&pending.over(context.store), group_id, data, changes_max)?;
            types::planted!(let data = planted::pending_entry(context, data));
            if is_large
                || pending
                    .apply(context.store, group_id, LogPosition { index, term }, data)
                    .map_err(|error| fatal(group_id, index, error))?
                    == PendingEffect::NeedsHistory
            {
                (self.awaited_index, self.drains_log) = (index, !is_large);
                return Ok(false);
            }
            types::mark!("pending_built_from_log");
        }
        Ok(true)
    }

    /// The counts of the status. Totals that cannot be read count as 0.
    pub(crate) fn status(&self, store: &Store, group: GroupId) -> RedisStatus {
        let totals = program::totals(store, group).unwrap_or_default();
        RedisStatus {
            deadlines: totals.deadlines,
            collections: totals.collections,
            page_bytes: totals.page_bytes,
            waiters: self.waiters.len() as u64,
            ..self.counts
        }
    }

    /// Begins a round, if this node leads and may work at the end of its log. A shard that `is_closed` by a reshard
    /// refuses its queue.
    pub fn begin_round(
        &mut self,
        context: &mut EngineContext<'_>,
        replica: &LocalReplica,
        requests: &mut Requests,
        is_closed: bool,
    ) -> Option<Round> {
        let postponed_ms = self.postponed_ms.take();
        self.drains_log &= self.awaits_store(replica);
        if is_closed {
            for id in std::mem::take(&mut self.queue) {
                requests.refuse(context, id, problems::keyspace_paused(replica.name()));
            }
            return None;
        }
        let clock_ms = Self::deadline_clock_ms(context, replica)?;
        if replica.differs().is_some() || self.awaits_store(replica) {
            return None;
        }
        self.pending.release(replica.raft.applied_index());
        Some(Round { clock_ms, postponed_ms })
    }

    /// Whether keys may change in this round. `renews_deadlines`: renewals of deadlines wait for an entry.
    pub fn may_change_keys(&mut self, replica: &LocalReplica, renews_deadlines: bool) -> bool {
        self.awaits_renewals &= renews_deadlines;
        !replica.raft.is_transferring() && !self.holds_writes() && !self.awaits_renewals
    }

    /// Queues a program that a read of the applied rows could not answer.
    pub fn enqueue(&mut self, id: u64) {
        self.queue.push_back(id);
    }

    /// Time since which the first queued program has waited for the budget.
    pub fn postponed_ms(&self) -> Option<u64> {
        self.postponed_ms
    }

    /// Follows an applied entry.
    pub fn follow_entry(&mut self, entry: &Entry, effect: &keyspace::Effect) {
        match effect {
            keyspace::Effect::Done { .. } if !program::is_program_entry(&entry.data) => {
                self.waiters.note_unknown_changes()
            }
            keyspace::Effect::Held => self.cleanup.rescan(),
            _ => {}
        }
    }

    /// Requests a check for due keys, and continues the sweep of the waiters' keys.
    pub fn tick(&mut self) {
        self.cleanup.request_check();
        self.waiters.tick();
    }

    pub fn on_peer_down(&mut self, peer: NodeId) {
        self.waiters.remove_node(peer);
    }
}
