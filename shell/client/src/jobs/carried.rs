//! The transactions of [`Job::finish`](super::Job::finish) that travel in a worker's requests.
//!
//! A worker gives each transaction one try. Unless that has an answer, the handler sends the transaction alone, under the
//! same idempotency key if the outcome is unknown. So all errors, and all retries, are those of an ordinary transaction.

use std::time::Duration;

use tokio::{
    sync::{mpsc, oneshot},
    time::Instant,
};

use crate::{
    Applied, Client, Code, Error,
    api::{
        streams::{JobTransaction, JobTransactionOutcome, WORK_TRANSACTIONS_MAX},
        txn::TxnAnswer,
    },
    outgoing::Outgoing,
    txn::Transacted,
};

/// Size above which a transaction goes alone. A full request then stays below the 1 MiB that proxies commonly allow.
const CARRIED_BYTES_MAX: usize = 4 * 1024;
/// Most results for which a take waits. Further results gain little, and must still fit into the request.
const GATHERED_MAX: usize = WORK_TRANSACTIONS_MAX / 2;
/// Longest wait of a take for results. Handlers that do not wait themselves have ended by then.
const GATHER_MAX: Duration = Duration::from_millis(25);
/// Time for which transactions go alone after a refused request. A node of release 0.7.0 refuses all of them.
const REFUSED_FOR: Duration = Duration::from_secs(60);
/// Time for which they go alone after one has run out of time. A held key or a stopped shard would delay each request.
const LATE_FOR: Duration = Duration::from_secs(10);

/// A transaction whose handler waits. Dropping it tells the handler that its outcome is unknown.
pub(super) struct Carried {
    pub transaction: JobTransaction,
    /// Gets the answer, or `None` if the transaction was certainly not applied.
    handler: oneshot::Sender<Option<TxnAnswer>>,
}

/// The result of a transaction's try.
pub(super) enum Tried {
    Answered(Box<Transacted>),
    /// The transaction may have been applied under this idempotency key.
    Open(String),
    NotApplied,
}

/// Tries the transaction of a call in a worker's next request.
pub(super) async fn carry(worker: &mpsc::Sender<Carried>, client: &Client, mut call: Outgoing) -> Tried {
    call.trace_records();
    let Some(key) = call.idempotency_key.filter(|_| call.body.len() <= CARRIED_BYTES_MAX) else {
        return Tried::NotApplied;
    };
    let Ok(txn) = serde_json::from_slice(&call.body) else { return Tried::NotApplied };
    let (mut transaction, (handler, answer)) = (JobTransaction::new(txn, key.clone()), oneshot::channel());
    transaction.traceparent = (!client.explicit).then(|| client.trace().step(fastrand::u64(..)).to_string());
    if worker.try_send(Carried { transaction, handler }).is_err() {
        return Tried::NotApplied;
    }
    match answer.await {
        Ok(Some(answer)) => serde_json::to_value(answer)
            .and_then(serde_json::from_value)
            .map_or(Tried::Open(key), Tried::Answered),
        Ok(None) => Tried::NotApplied,
        Err(_) => Tried::Open(key),
    }
}

impl Carried {
    fn hand_back(self, answer: Option<TxnAnswer>) {
        // The handler may have been cancelled.
        drop(self.handler.send(answer));
    }
}

/// The wait of a take for the results of the last take's jobs.
///
/// A commit costs about the same for few transactions as for many. Without this wait, the handlers divide into groups
/// that take turns, each with its own commit.
#[derive(Clone, Copy)]
pub(super) struct Gathering {
    count: usize,
    pub until: Instant,
}

impl Gathering {
    /// Waits for this many results, but no longer than the last request took.
    pub fn new(count: usize, sent: Instant, now: Instant) -> Gathering {
        Gathering { count: count.min(GATHERED_MAX), until: now + (now - sent).min(GATHER_MAX) }
    }

    pub fn is_over(self, unsent: usize, now: Instant) -> bool {
        unsent >= self.count || now >= self.until
    }
}

/// The transactions that wait for a worker's next request.
pub(super) struct Transactions {
    arriving: mpsc::Receiver<Carried>,
    queued: Vec<Carried>,
    /// The time until which transactions go alone.
    paused_until: Instant,
}

impl Transactions {
    /// An empty queue, and the handlers' way into it.
    pub fn new() -> (Transactions, mpsc::Sender<Carried>) {
        let (sender, arriving) = mpsc::channel(WORK_TRANSACTIONS_MAX);
        (Transactions { arriving, queued: Vec::new(), paused_until: Instant::now() }, sender)
    }

    pub fn count(&self) -> usize {
        self.queued.len()
    }

    /// Waits for a further transaction. It is safe to cancel.
    pub async fn arrival(&mut self) {
        match self.arriving.recv().await {
            Some(carried) => self.add(carried),
            None => std::future::pending().await,
        }
    }

    /// Queues the transactions that have arrived, and drops those of cancelled handlers.
    pub fn collect(&mut self) {
        while let Ok(carried) = self.arriving.try_recv() {
            self.add(carried);
        }
        self.queued.retain(|carried| !carried.handler.is_closed());
    }

    fn add(&mut self, carried: Carried) {
        if self.queued.len() == WORK_TRANSACTIONS_MAX || Instant::now() < self.paused_until {
            carried.hand_back(None);
        } else {
            self.queued.push(carried);
        }
    }

    pub fn drain(&mut self) -> Vec<Carried> {
        std::mem::take(&mut self.queued)
    }

    /// Returns the transactions of a failed request to their handlers. Returns whether they may be the only reason for
    /// the failure.
    pub fn on_failure(&mut self, sent: Vec<Carried>, error: &Error) -> bool {
        let is_refused = !sent.is_empty() && error.code() == Code::InvalidArgument;
        if error.applied() == Applied::NotApplied {
            sent.into_iter().for_each(|carried| carried.hand_back(None));
        }
        if is_refused {
            self.pause(REFUSED_FOR);
        }
        is_refused
    }

    pub fn on_outcome(&mut self, sent: Carried, outcome: JobTransactionOutcome) {
        let JobTransactionOutcome { answer, problem, .. } = outcome;
        if problem.as_ref().is_some_and(|it| Code::from_name(&it.code) == Code::DeadlineExceeded) {
            self.pause(LATE_FOR);
        }
        if answer.is_some() || problem.is_some_and(|it| it.applied == Applied::NotApplied) {
            sent.hand_back(answer);
        }
    }

    fn pause(&mut self, time: Duration) {
        self.paused_until = Instant::now() + time;
        self.drain().into_iter().for_each(|carried| carried.hand_back(None));
    }

    /// Makes all further transactions go alone.
    pub fn close(&mut self) {
        self.arriving.close();
        self.collect();
        self.drain().into_iter().for_each(|carried| carried.hand_back(None));
    }
}
