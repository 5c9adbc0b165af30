//! The runner of clients' requests that take several steps. `core/node/README.md` has the method.
//!
//! Such a request becomes a *task*: an `async` function whose result is the client's response. Its *steps* are ordinary
//! requests with the client's deadline. The router answers each step by then, so the runner never interrupts a task.
//! A task may also answer a request that waits in the router, or work in the background without a response.
//!
//! A task awaits only the methods of its [`Task`]. There is no waker: the node resumes a task when a step has ended,
//! at another task's signal, or in a [`Turn`] that the task waits for. The order of all work therefore depends only on
//! the node's inputs.

mod task;
#[cfg(test)]
mod tests;

use std::{
    collections::{BTreeMap, BTreeSet},
    fmt, mem,
    pin::Pin,
    task::{Context, Poll, Waker},
};

use storage::Store;
use types::{Applied, Now, Phase, Problem};

use self::task::{Mailbox, Step};
pub(crate) use self::task::{Shared, Task};
use crate::{
    api::{Journey, NodeConfig, Output, Reply, background::BackgroundStep},
    directory::Directory,
    outbox::Denial,
    problems,
    raft::RaftGroups,
    request::{Origin, Submission, TaskId, TaskKind},
};

/// A point in the node's work at which tasks continue.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Turn {
    /// A round of routing, of which each poll has several.
    Round,
    /// A tick of the timer.
    Tick,
    /// The end of a poll, where the directory matches this node's replica of the meta group.
    PollEnd,
}

/// The state of this node that a task may [read](Task::read).
pub(crate) struct LocalState<'a> {
    pub config: &'a NodeConfig,
    pub directory: &'a Directory,
    pub cluster_version: u32,
    pub store: &'a Store,
    pub raft: &'a RaftGroups,
}

/// The effects of a resumed task, in the order in which the node must carry them out.
#[derive(Debug, Default)]
#[must_use]
pub(crate) struct TaskEffects {
    /// Whether the task has ended before some of its steps.
    pub has_abandoned_steps: bool,
    /// The client's response, if the task has ended.
    pub reply: Option<Output>,
    /// The same, if the response denies the task's keyspace.
    pub denial: Option<Denial>,
    /// The number and the result of the waiting request that the task has ended.
    pub answer: Option<(u64, Result<Reply, Problem>, Journey)>,
    pub submissions: Vec<Submission>,
}

/// The running tasks.
#[derive(Debug, Default)]
pub(crate) struct Tasks {
    now: Now,
    last_number: u64,
    running: BTreeMap<TaskId, RunningTask>,
    /// Number of running tasks of each kind.
    counts: BTreeMap<TaskKind, usize>,
    /// Invariant: this holds exactly the `wake` of each running task.
    wakes: BTreeSet<((Turn, u64), TaskId)>,
    /// Whether a signal has made a task due since the node has last asked.
    is_signalled: bool,
}

/// The result of a task, with its receiver.
enum TaskEnd {
    /// For the client with this token.
    Client(u64, Result<Reply, Problem>),
    /// For the request with this number in the router.
    Request(u64, Result<Reply, Problem>),
    Nobody,
}

struct RunningTask {
    /// Number of submitted steps without a result.
    open_steps: u32,
    /// The work under which the failed steps of a task without a client are reported.
    background: Option<BackgroundStep>,
    /// The turn in which the task continues, and the earliest time.
    wake: Option<(Turn, u64)>,
    /// The sum of the steps' phases, and the last step's destination.
    journey: Journey,
    /// The keyspace and the deadline of a client's request that relies on this node's list of keyspaces.
    subject: Option<(String, u64)>,
    mailbox: Shared<Mailbox>,
    work: Pin<Box<dyn Future<Output = TaskEnd> + Send + Sync>>,
}

impl fmt::Debug for RunningTask {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("RunningTask").field("open_steps", &self.open_steps).finish_non_exhaustive()
    }
}

impl Tasks {
    pub fn is_empty(&self) -> bool {
        self.running.is_empty()
    }

    pub fn set_time(&mut self, now: Now) {
        self.now = now;
    }

    /// Accepts a client's request as a task, which the caller must resume or defer. A refusal does not call `work`.
    pub fn begin<F>(
        &mut self,
        config: &NodeConfig,
        kind: TaskKind,
        (token, deadline_ms): (u64, u64),
        work: impl FnOnce(Task) -> F,
    ) -> Result<TaskId, Problem>
    where
        F: Future<Output = Result<Reply, Problem>> + Send + Sync + 'static,
    {
        let (count, limit) = (self.counts.entry(kind).or_default(), config.limits.pending_requests_max);
        if kind.has_own_limit() && *count >= limit {
            return Err(problems::overloaded("requests waiting on this node", limit));
        }
        Ok(self.insert(kind, deadline_ms, work, move |result| TaskEnd::Client(token, result)))
    }

    /// Like [`Tasks::begin`], for a request that waits in the router, whose limit it has passed.
    pub fn adopt<F>(
        &mut self,
        kind: TaskKind,
        (request, deadline_ms): (u64, u64),
        work: impl FnOnce(Task) -> F,
    ) -> TaskId
    where
        F: Future<Output = Result<Reply, Problem>> + Send + Sync + 'static,
    {
        self.insert(kind, deadline_ms, work, move |result| TaskEnd::Request(request, result))
    }

    /// Like [`Tasks::begin`], for work of this node. The caller limits the number of such tasks.
    pub fn spawn<F>(&mut self, kind: TaskKind, deadline_ms: u64, work: impl FnOnce(Task) -> F) -> TaskId
    where
        F: Future<Output = ()> + Send + Sync + 'static,
    {
        self.insert(kind, deadline_ms, work, |()| TaskEnd::Nobody)
    }

    fn insert<F: Future + Send + Sync + 'static>(
        &mut self,
        kind: TaskKind,
        deadline_ms: u64,
        work: impl FnOnce(Task) -> F,
        end: impl FnOnce(F::Output) -> TaskEnd + Send + Sync + 'static,
    ) -> TaskId {
        *self.counts.entry(kind).or_default() += 1;
        self.last_number += 1;
        let (id, mailbox) = (TaskId { number: self.last_number, kind }, Shared::<Mailbox>::default());
        let work = Box::pin(work(Task::new(id, mailbox.clone(), deadline_ms)));
        let work = Box::pin(async move { end(work.await) });
        let journey = Journey::default();
        self.running.insert(
            id,
            RunningTask {
                open_steps: 0,
                background: None,
                wake: None,
                journey,
                subject: None,
                mailbox,
                work,
            },
        );
        id
    }

    /// Makes a task end with a [`Denial`] if it does not find this keyspace.
    pub fn set_subject(&mut self, id: TaskId, keyspace: String, deadline_ms: u64) {
        if let Some(task) = self.running.get_mut(&id) {
            task.subject = Some((keyspace, deadline_ms));
        }
    }

    /// Has the failed steps of a [spawned](Tasks::spawn) task reported as this work.
    pub fn set_background_step(&mut self, id: TaskId, step: BackgroundStep) {
        self.running.get_mut(&id).expect("the task has not run yet").background = Some(step);
    }

    pub fn background_step(&self, id: TaskId) -> Option<BackgroundStep> {
        self.running.get(&id)?.background
    }

    /// Takes the result of a step. The caller must resume or defer the task. Numbers are never used again, so a result
    /// for a task that has ended reaches no other task.
    pub fn on_result(&mut self, id: TaskId, step: u64, result: Result<Reply, Problem>, journey: Journey) {
        let Some(task) = self.running.get_mut(&id) else { return };
        task.open_steps = task.open_steps.checked_sub(1).expect("each step has one result");
        // Of concurrent steps, the last determines the time. The first failure is the last step of a range.
        if task.open_steps == 0 || id.kind == TaskKind::Range && result.is_err() {
            journey.phases.times_us().for_each(|(phase, time_us)| task.journey.phases.add_us(phase, time_us));
            task.journey.destination = journey.destination;
        }
        task.mailbox.with(|mailbox| mailbox.results.push_back((step, result)));
    }

    /// Makes a task due in the next round. No timer is lost, since a task states its wait anew whenever it is resumed.
    pub fn defer(&mut self, id: TaskId) {
        self.set_wake(id, Some((Turn::Round, 0)));
    }

    /// Whether signals have made tasks due.
    pub fn take_signalled(&mut self) -> bool {
        mem::take(&mut self.is_signalled)
    }

    /// The tasks to resume in this turn, by their times and then by their ages.
    pub fn due(&self, turn: Turn) -> Vec<TaskId> {
        let first = ((turn, 0), TaskId { number: 0, kind: TaskKind::Stream });
        let due = self.wakes.range(first..).take_while(|(wake, _)| *wake <= (turn, self.now.mono_ms));
        due.map(|(_, id)| *id).collect()
    }

    /// Runs a task until it waits or ends. `turn` is the turn in which the task is due, if any.
    pub fn resume(&mut self, id: TaskId, turn: Option<Turn>, local: &LocalState<'_>) -> TaskEffects {
        let mut effects = TaskEffects::default();
        let Some(task) = self.running.get_mut(&id) else { return effects };
        task.mailbox.with(|mailbox| {
            (mailbox.now_ms, mailbox.late_ms) = (self.now.mono_ms, local.config.late_ms(self.now));
            mailbox.turn = turn;
        });
        let state = task.run(id, local, &mut effects.submissions);
        let (wake, signals, waited_ms) = task.mailbox.with(|mailbox| {
            (mailbox.wake, mem::take(&mut mailbox.signals), mem::take(&mut mailbox.waited_ms))
        });
        if waited_ms > 0 {
            task.journey.phases.add_us(Phase::Hold, waited_ms.saturating_mul(1_000));
        }
        let Poll::Ready(end) = state else {
            assert!(task.open_steps > 0 || wake.is_some(), "a task waits for a step or a turn");
            self.set_wake(id, wake);
            self.signal(signals);
            return effects;
        };
        effects.has_abandoned_steps = task.open_steps > 0;
        match end {
            TaskEnd::Client(token, Err(problem))
                if let Some((keyspace, deadline_ms)) =
                    task.subject.take_if(|_| Denial::is_needed(&problem)) =>
            {
                effects.denial =
                    Some(Denial { token, keyspace, problem, request: Some((deadline_ms, task.journey)) });
            }
            TaskEnd::Client(token, mut result) => {
                // The task may have joined the tokens of several steps.
                if let Ok(reply) = &mut result {
                    local.directory.shorten(&mut reply.receipt.session);
                }
                effects.reply = Some(Output::Reply { token, result, journey: task.journey });
            }
            TaskEnd::Request(request, result) => effects.answer = Some((request, result, task.journey)),
            TaskEnd::Nobody => {}
        }
        if let Some(work) = task.mailbox.with(|mailbox| mailbox.sequel.take()) {
            let sequel = self.spawn(id.kind, 0, work);
            self.defer(sequel);
        }
        self.set_wake(id, None);
        self.running.remove(&id);
        self.signal(signals);
        *self.counts.get_mut(&id.kind).expect("a running task is counted") -= 1;
        debug_assert_eq!(self.counts.values().sum::<usize>(), self.running.len());
        debug_assert!(self.wakes.len() <= self.running.len(), "no timer outlives its task");
        effects
    }

    fn signal(&mut self, tasks: Vec<TaskId>) {
        for id in tasks {
            let Some(task) = self.running.get(&id) else { continue };
            task.mailbox.with(|mailbox| mailbox.is_signalled = true);
            self.defer(id);
            self.is_signalled = true;
        }
    }

    fn set_wake(&mut self, id: TaskId, wake: Option<(Turn, u64)>) {
        let Some(task) = self.running.get_mut(&id) else { return };
        if let Some(before) = mem::replace(&mut task.wake, wake) {
            self.wakes.remove(&(before, id));
        }
        self.wakes.extend(wake.map(|wake| (wake, id)));
    }
}

impl RunningTask {
    /// Polls the function for as long as this node can answer it at once, and collects its requests.
    fn run(
        &mut self,
        id: TaskId,
        local: &LocalState<'_>,
        submissions: &mut Vec<Submission>,
    ) -> Poll<TaskEnd> {
        loop {
            let state = self.work.as_mut().poll(&mut Context::from_waker(Waker::noop()));
            let (steps, read, keyspace) = self.mailbox.with(|mailbox| {
                submissions.append(&mut mailbox.detached);
                (mem::take(&mut mailbox.steps), mailbox.read.take(), mailbox.keyspace)
            });
            if state.is_ready() {
                // Steps that the task has never waited for are dropped, and so have no effect.
                return state;
            }
            let mut is_answered = false;
            for Step { number, request, group, deadline_ms } in steps {
                let current = || local.directory.get(&request.keyspace).map(|keyspace| keyspace.group);
                if keyspace.is_some() && keyspace != current() {
                    let is_replaced = local.directory.is_resharded(&request.keyspace);
                    let problem = problems::shards_gone(&request.keyspace, is_replaced, Applied::NotApplied);
                    self.mailbox.with(|mailbox| mailbox.results.push_back((number, Err(problem))));
                    is_answered = true;
                } else {
                    self.open_steps += 1;
                    let origin = Origin::Task { id, step: number };
                    submissions.push(Submission { group, ..Submission::new(origin, request, deadline_ms) });
                }
            }
            match read {
                Some(read) => read(local),
                None if is_answered => {}
                None => return Poll::Pending,
            }
        }
    }
}
