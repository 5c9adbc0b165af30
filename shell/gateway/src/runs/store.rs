//! A sequence of requests about the runs of one keyspace, in one session. Several requests may be in flight.

use std::{
    sync::{Arc, Mutex},
    time::Duration,
};

use futures_util::future::BoxFuture;
use keyspace::{Command, Outcome, Query, QueryAnswer, TxnOutcome};
use node::{Op, Options, Reply, ReplyBody, Request};
use runs::{State, Store};
use tokio::time::Instant;
use types::{Applied, Problem, Receipt, SessionToken, Sharding, contract::Read, unexpected};

use super::{KnownQueues, Runs, lock, metrics::RunMetrics};
use crate::{gate::bytes_of, handle::NodeHandle, streams::follow_session};

/// Time for which a node trusts that a queue exists. Only the first start in that time reads the queue's contract.
const QUEUE_KNOWN_FOR: Duration = Duration::from_secs(1);
/// Most queues that a node remembers.
const KNOWN_QUEUES_MAX: usize = 4_096;

/// The keys and queues of a keyspace's runs, through this node.
#[derive(Debug)]
pub(super) struct NodeStore {
    node: NodeHandle,
    metrics: RunMetrics,
    known_queues: Arc<KnownQueues>,
    keyspace: String,
    sharding: Sharding,
    options: Options,
    deadline: Instant,
    progress: Mutex<Progress>,
}

#[derive(Debug)]
struct Progress {
    session: SessionToken,
    last_read: Option<Receipt>,
    last_write: Option<Receipt>,
    has_changed_runs: bool,
}

impl NodeStore {
    /// Creates the sequence. Its handle hides no keys. It reads strongly unless the options name a level.
    pub(super) fn new(
        node: &NodeHandle,
        shared: &Runs,
        (keyspace, sharding): (&str, Sharding),
        mut options: Options,
        deadline: Instant,
    ) -> NodeStore {
        let session = std::mem::take(&mut options.session);
        NodeStore {
            node: node.with_run_keys(),
            metrics: shared.metrics.clone(),
            known_queues: shared.known_queues.clone(),
            keyspace: keyspace.to_owned(),
            sharding,
            options: Options { read: options.read.or(Some(Read::Strong)), may_cross: true, ..options },
            deadline,
            progress: Mutex::new(Progress {
                session,
                last_read: None,
                last_write: None,
                has_changed_runs: false,
            }),
        }
    }

    /// Lets the writes use the margins of consumers, so that a disk quota or a full disk stops starts and signals first.
    pub(super) fn with_margins(mut self) -> NodeStore {
        self.options.consumes = true;
        self
    }

    pub(super) fn node(&self) -> &NodeHandle {
        &self.node
    }

    /// The receipt of the last write, or else of the last read, with the session of all requests.
    pub(super) async fn receipt(&self) -> Result<Receipt, Problem> {
        if self.last_receipt().is_none() {
            self.read(Query::Stream(stream::Query::Version)).await?;
        }
        self.last_receipt().ok_or_else(unexpected)
    }

    fn last_receipt(&self) -> Option<Receipt> {
        let progress = lock(&self.progress);
        let last = progress.last_write.as_ref().or(progress.last_read.as_ref())?;
        Some(Receipt { session: progress.session.clone(), ..last.clone() })
    }

    /// The error of one request, as that of the whole sequence.
    pub(super) fn failure(&self, problem: Problem) -> Problem {
        match lock(&self.progress).has_changed_runs {
            true => Problem { applied: Applied::Unknown, ..problem },
            false => problem,
        }
    }

    /// Boxed, so that the futures of the crate `runs` stay small.
    fn send(&self, op: Op, shard: Option<u32>) -> BoxFuture<'_, Result<ReplyBody, Problem>> {
        Box::pin(async move {
            let (is_write, bytes) = (matches!(op, Op::Command(_)), bytes_of(&op));
            let sent = lock(&self.progress).session.clone();
            let mut options = Options { session: sent.clone(), shard, ..self.options.clone() };
            if is_write {
                options.read = None;
            } else {
                (options.ack, options.consumes) = (None, false);
            }
            let request = Request { keyspace: self.keyspace.clone(), op, options };
            let time_limit = self.deadline.saturating_duration_since(Instant::now());
            let Reply { body, receipt } = self.node.request_with_room(request, bytes, time_limit).await?;
            let mut progress = lock(&self.progress);
            if is_write {
                follow_session(&mut progress.session, &sent, &receipt.session);
                progress.has_changed_runs |= has_succeeded(&body);
                progress.last_write = Some(receipt);
            } else {
                progress.session.join(&receipt.session);
                progress.last_read = Some(receipt);
            }
            Ok(body)
        })
    }
}

impl Store for NodeStore {
    fn keyspace(&self) -> &str {
        &self.keyspace
    }

    fn sharding(&self) -> Sharding {
        self.sharding
    }

    fn wall_ms(&self) -> u64 {
        self.node.wall_ms()
    }

    fn note_end(&self, function: &str, state: State) {
        self.metrics.count_end(&self.keyspace, function, state);
    }

    fn knows_queue(&self, queue: &str) -> bool {
        let name = (self.node.first_group(&self.keyspace), queue.to_owned());
        lock(&self.known_queues).get(&name).is_some_and(|found| found.elapsed() < QUEUE_KNOWN_FOR)
    }

    fn note_queue(&self, queue: &str) {
        let name = (self.node.first_group(&self.keyspace), queue.to_owned());
        let mut known = lock(&self.known_queues);
        if known.len() >= KNOWN_QUEUES_MAX {
            known.clear();
        }
        known.insert(name, Instant::now());
    }

    async fn read(&self, query: Query) -> Result<QueryAnswer, Problem> {
        self.send(Op::Query(query), None).await?.into_answer()
    }

    async fn count_in(&self, shard: u32, query: Query) -> Result<QueryAnswer, Problem> {
        self.send(Op::Query(query), (self.sharding.shards > 1).then_some(shard)).await?.into_answer()
    }

    async fn write(&self, command: Command) -> Result<Outcome, Problem> {
        self.send(Op::Command(command), None).await?.into_outcome()
    }
}

/// Whether a response is that of a transaction whose compares held.
fn has_succeeded(body: &ReplyBody) -> bool {
    let ReplyBody::Outcome(Outcome::Txn(txn) | Outcome::StreamTxn { txn, .. } | Outcome::Across { txn, .. }) =
        body
    else {
        return false;
    };
    matches!(txn, TxnOutcome::Done { succeeded: true, .. })
}
