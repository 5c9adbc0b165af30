//! Streams in a keyspace with several shards. `docs/internals/spread.md` has the method.
//!
//! A client's request that names no shard becomes a *task*: an `async` function that sends ordinary requests to the
//! shards, and combines their responses. The node resumes it when a response has come, or when its pause is over.
//!
//! | module | work |
//! |---|---|
//! | `link` | a task's requests and pauses, and the cache of routes |
//! | `commands`, `queries`, `fetches` | the shards of each kind of request, and the combination of their results |
//! | `copier` | the leader of shard 0 copies the list of streams to the other shards |

mod commands;
pub mod copier;
mod fetches;
mod link;
mod queries;

use std::{
    collections::{BTreeMap, BTreeSet},
    fmt,
    pin::Pin,
    task::{Context, Poll, Waker},
};

use keyspace::{Command, Query};
use types::{Applied, GroupId, Now, Phases, Problem, contract::Replication};

use self::link::{Link, Mailbox, Routes, Shared, Stop};
use crate::{
    api::{NodeConfig, Op, Reply, Request},
    directory::{Directory, Keyspace},
    outbox::Outbox,
    problems,
    request::{Origin, Submission},
};

/// The keyspace of a client's request, if the request needs a task.
pub(crate) fn needs_task<'a>(directory: &'a Directory, request: &Request) -> Option<&'a Keyspace> {
    let leaves_first_shard = match &request.op {
        Op::Command(command) | Op::Once(_, command) => commands::leaves_first_shard(command),
        Op::Query(Query::Stream(query)) => queries::leaves_first_shard(query),
        op => matches!(op, Op::Fetch(fetch) if !fetch.parts.is_empty()),
    };
    if !leaves_first_shard || request.options.shard.is_some() {
        return None;
    }
    let is_sharded =
        |own: &&Keyspace| own.contract.shards > 1 && own.contract.replication == Replication::Raft;
    directory.get(&request.keyspace).filter(is_sharded)
}

/// Whether [`crate::Options::shard`] selects the shard of an operation on streams.
pub(crate) fn is_addressable(op: &Op) -> bool {
    matches!(
        op,
        Op::Command(Command::Stream(_))
            | Op::Once(_, Command::Stream(_))
            | Op::Query(Query::Stream(_))
            | Op::Fetch(_)
    )
}

/// The running tasks.
#[derive(Debug, Default)]
pub(crate) struct Tasks {
    last_id: u64,
    running: BTreeMap<u64, Task>,
    /// The time at which to resume a task, and its number.
    due: BTreeSet<(u64, u64)>,
    routes: Shared<Routes>,
}

struct Task {
    token: u64,
    /// The group of shard 0, which tells the keyspace from a later keyspace of its name.
    group: GroupId,
    deadline_ms: u64,
    /// Number of requests without a response.
    waiting: usize,
    mailbox: Shared<Mailbox>,
    work: Pin<Box<dyn Future<Output = Result<Reply, Problem>> + Send + Sync>>,
}

impl fmt::Debug for Task {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Task").field("token", &self.token).finish_non_exhaustive()
    }
}

impl Tasks {
    /// Accepts a valid request that [`needs_task`].
    pub fn begin(
        &mut self,
        config: &NodeConfig,
        keyspace: &Keyspace,
        token: u64,
        request: Request,
        deadline_ms: u64,
    ) -> Result<(), Problem> {
        let limit = config.limits.pending_requests_max;
        if self.running.len() >= limit {
            return Err(problems::overloaded("requests waiting on this node", limit));
        }
        self.last_id += 1;
        let (Request { keyspace: name, op, options }, mailbox) = (request, Shared::<Mailbox>::default());
        let link = Link::new(name, keyspace, options, mailbox.clone(), self.routes.clone());
        let work = Box::pin(run(link, op, self.last_id));
        self.running.insert(
            self.last_id,
            Task { token, group: keyspace.group, deadline_ms, waiting: 0, mailbox, work },
        );
        self.due.insert((0, self.last_id));
        Ok(())
    }

    /// Takes the result of a task's request. The task may have ended without it.
    pub fn on_result(
        &mut self,
        id: u64,
        part: u64,
        result: Result<Reply, Problem>,
        phases: Phases,
        out: &mut Outbox,
    ) {
        let Some(task) = self.running.get_mut(&id) else { return };
        task.waiting -= 1;
        // Of concurrent requests, the last determines the time.
        if task.waiting == 0 {
            out.add_step(task.token, phases);
        }
        task.mailbox.with(|mailbox| mailbox.results.push_back((part, result)));
        self.due.insert((0, id));
    }

    /// Resumes the tasks that are due. Returns their new requests.
    pub fn poll(
        &mut self,
        now: Now,
        config: &NodeConfig,
        directory: &Directory,
        out: &mut Outbox,
    ) -> Vec<Submission> {
        let mut submissions = Vec::new();
        while let Some(&(_, id)) = self.due.first().filter(|(at_ms, _)| *at_ms <= now.mono_ms) {
            self.due.pop_first();
            let Some(task) = self.running.get_mut(&id) else { continue };
            let (group, deadline_ms) = (task.group, task.deadline_ms);
            task.mailbox.with(|mailbox| {
                (mailbox.now_ms, mailbox.left_ms) =
                    (now.mono_ms, deadline_ms.saturating_sub(config.late_ms(now)));
            });
            if let Poll::Ready(mut result) = task.work.as_mut().poll(&mut Context::from_waker(Waker::noop()))
            {
                if let Ok(reply) = &mut result {
                    directory.shorten(&mut reply.receipt.session);
                }
                out.reply(task.token, result);
                self.running.remove(&id);
                continue;
            }
            let (requests, wake_ms) =
                task.mailbox.with(|mailbox| (std::mem::take(&mut mailbox.requests), mailbox.wake_ms.take()));
            task.waiting += requests.len();
            self.due.extend(wake_ms.map(|at_ms| (at_ms, id)));
            for (part, request) in requests {
                if directory.get(&request.keyspace).is_some_and(|keyspace| keyspace.group == group) {
                    submissions.push(Submission::new(
                        Origin::Spread { task: id, part },
                        request,
                        deadline_ms,
                    ));
                } else {
                    let problem = problems::keyspace_deleted(&request.keyspace, Applied::NotApplied);
                    self.on_result(id, part, Err(problem), Phases::default(), out);
                }
            }
        }
        submissions
    }
}

/// Carries out an operation, and begins again while shards refuse it as misdirected. `lot` differs between tasks.
async fn run(mut link: Link, op: Op, lot: u64) -> Result<Reply, Problem> {
    loop {
        let attempt = match &op {
            Op::Command(command) => commands::apply(&mut link, None, command, lot).await,
            Op::Once(key, command) => commands::apply(&mut link, Some(key), command, lot).await,
            Op::Query(Query::Stream(query)) => queries::answer(&mut link, query).await,
            Op::Fetch(fetch) => fetches::locate(&mut link, fetch).await,
            _ => unreachable!("no other operation needs a task"),
        };
        let restart = match attempt {
            Ok(reply) => return Ok(link.complete(reply)),
            Err(Stop::Failed(problem)) => Err(*problem),
            Err(Stop::Misdirected) => link.restart().await,
        };
        restart.map_err(|problem| link.failure(problem, matches!(op, Op::Once(..))))?;
    }
}
