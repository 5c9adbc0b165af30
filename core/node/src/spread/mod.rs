//! Streams in a keyspace with several shards. `core/node/ACROSS-SHARDS.md` has the method.
//!
//! A client's request that names no shard becomes a [task](crate::tasks), which sends ordinary requests to the shards,
//! and combines their responses.
//!
//! | module | work |
//! |---|---|
//! | `link` | a task's requests and pauses, and the cache of routes |
//! | `commands`, `queries`, `fetches` | the shards of each kind of request, and the combination of their results |
//! | `appends`, `ends`, `transactions` | commands with records, with offsets, and of Kafka's transactions |
//! | `delayed` | counts and lists of delayed records, and the wait for due ones |
//! | `trimmer` | the leader of shard 0 removes consumed records from the other shards |
//! | `copier` | the leader of shard 0 copies the list of streams to the other shards |

mod appends;
mod commands;
pub mod copier;
mod delayed;
mod ends;
mod fetches;
mod link;
mod queries;
mod transactions;
mod trimmer;

use keyspace::{Command, Query};
use types::{Problem, contract::Replication};

use self::link::{Link, Routes, Stop};
use crate::{
    api::{Op, Reply, Request},
    directory::{Directory, Keyspace},
    tasks::{Shared, Task},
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

/// The state that a node's tasks for streams have in common.
#[derive(Debug, Default)]
pub(crate) struct StreamRouting {
    last_lot: u64,
    routes: Shared<Routes>,
}

impl StreamRouting {
    /// The work for a valid request that [`needs_task`].
    pub fn work(
        &mut self,
        mut task: Task,
        keyspace: &Keyspace,
        request: Request,
    ) -> impl Future<Output = Result<Reply, Problem>> + use<> {
        self.last_lot += 1;
        let (keyspace, routes, lot) = (keyspace.clone(), self.routes.clone(), self.last_lot);
        async move {
            crate::guests::admit(&mut task, &request, keyspace.contract.sharding()).await?;
            let Request { keyspace: name, op, options } = request;
            run(Link::new(name, &keyspace, options, task, routes), op, lot).await
        }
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
