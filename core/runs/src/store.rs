//! The way to a keyspace, and the typed requests over it.

use std::{future::poll_fn, task::Poll};

use futures_util::future::maybe_done;
use keyspace::{Command, Item, KeyRange, Outcome, Query, QueryAnswer, Txn, TxnOutcome, TxnResult};
use stream::TxnPart;
use types::{ErrorCode, Problem, Sharding, unexpected};

use crate::State;

/// Access to one keyspace, with the keys of its runs. Several requests may be in flight.
pub trait Store {
    /// The name by which clients know the keyspace.
    fn keyspace(&self) -> &str;

    /// The keyspace's shards. They only decide which operations share a transaction.
    fn sharding(&self) -> Sharding;

    /// The wall clock, in milliseconds since 1970.
    fn wall_ms(&self) -> u64;

    /// Hears of each end of a run that a write is known to have applied, for metrics.
    fn note_end(&self, _function: &str, _state: State) {}

    /// Whether this queue was found a moment ago. A start then skips the read of its contract.
    fn knows_queue(&self, _queue: &str) -> bool {
        false
    }

    /// Hears that a start has found this queue.
    fn note_queue(&self, _queue: &str) {}

    /// Answers a query with a strong read.
    fn read(&self, query: Query) -> impl Future<Output = Result<QueryAnswer, Problem>>;

    /// Answers a count in one shard. The default suits only a keyspace with one shard.
    fn count_in(&self, _shard: u32, query: Query) -> impl Future<Output = Result<QueryAnswer, Problem>> {
        self.read(query)
    }

    /// Applies a command, which may span shards. It needs no idempotency key.
    fn write(&self, command: Command) -> impl Future<Output = Result<Outcome, Problem>>;
}

/// Whether an error may concern only some of the keyspace's shards. A node returns it at once for a shard that has had no
/// leader for several elections.
pub fn is_shard_stopped<S: Store>(store: &S, problem: &Problem) -> bool {
    problem.code == ErrorCode::NoQuorum && store.sharding().shards > 1
}

/// Awaits several requests together. Unlike `join_all`, it needs no waker, which the simulator lacks.
pub(crate) async fn join<F: Future>(futures: Vec<F>) -> Vec<F::Output> {
    let mut all = Vec::new();
    for future in futures {
        all.push(Box::pin(maybe_done(future)));
    }
    poll_fn(|context| {
        let mut is_done = true;
        for future in &mut all {
            is_done &= future.as_mut().poll(context).is_ready();
        }
        if is_done { Poll::Ready(()) } else { Poll::Pending }
    })
    .await;
    all.iter_mut().filter_map(|future| future.as_mut().take_output()).collect()
}

pub(crate) async fn transact<S: Store>(store: &S, txn: Txn, streams: TxnPart) -> Result<Outcome, Problem> {
    let command =
        if streams == TxnPart::default() { Command::Txn(txn) } else { Command::StreamTxn { txn, streams } };
    store.write(command).await
}

/// Whether the compares of a transaction held, and the results of its branch.
pub(crate) fn branch_of(outcome: Outcome) -> Result<(bool, Vec<TxnResult>), Problem> {
    match outcome {
        Outcome::Txn(txn) | Outcome::StreamTxn { txn, .. } | Outcome::Across { txn, .. } => match txn {
            TxnOutcome::Done { succeeded, results, .. } => Ok((succeeded, results)),
            TxnOutcome::Refused { refusal, .. } => Err(refusal.problem()),
        },
        outcome => Err(refusal_of(outcome)),
    }
}

/// The error for an outcome that is no success.
pub(crate) fn refusal_of(outcome: Outcome) -> Problem {
    match outcome {
        Outcome::Stream { result: Err(refusal), .. } => refusal.into(),
        Outcome::OverQuota { bytes, quota_bytes, .. } => Problem::not_applied(
            ErrorCode::QuotaExceeded,
            format!("the change would exceed the quota of {quota_bytes} bytes, of which {bytes} are in use"),
            "delete keys or runs, or raise the keyspace's quota_bytes",
        ),
        outcome => keyspace::lease::refusal(&outcome).unwrap_or_else(unexpected),
    }
}

pub(crate) async fn ask_streams<S: Store>(
    store: &S,
    query: stream::Query,
) -> Result<stream::Answer, Problem> {
    match store.read(Query::Stream(query)).await? {
        QueryAnswer::Stream { result, .. } => Ok(result?),
        _ => Err(unexpected()),
    }
}

/// The direction and the content of a page.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Listing {
    Values,
    Keys,
    KeysBackwards,
}

/// A page of a range, and the bound of the next page.
pub(crate) async fn page<S: Store>(
    store: &S,
    range: KeyRange,
    limit: u32,
    listing: Listing,
) -> Result<(Vec<Item>, Option<Vec<u8>>), Problem> {
    let (keys_only, descending) = (listing != Listing::Values, listing == Listing::KeysBackwards);
    match store.read(Query::Range { range, limit, keys_only, descending }).await? {
        QueryAnswer::Range { items, next, .. } => Ok((items, next)),
        _ => Err(unexpected()),
    }
}
