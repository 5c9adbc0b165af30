//! One call of a transaction's function, with all its runs and commits. The first run starts at once, since its keys
//! are not known yet. Later runs wait for a turn.

use std::{
    sync::{
        Arc, Mutex,
        atomic::{AtomicBool, Ordering},
    },
    time::Duration,
};

use http::Method;
use tokio::time::{Instant, sleep, timeout_at};

use super::{
    Transaction,
    run::ReadsAndWrites,
    turns::{KeyFilter, Turn, Turns},
};
use crate::{
    Applied, Code, Error, Keyspace, Read, ReadCall, answers,
    api::txn::Txn,
    attempts::SendTime,
    calls::check_idempotency_key,
    client::lock,
    outgoing::Class,
    policy::call::TIME_MAX,
    txn::{self, Compare, Operation, Transacted},
};

/// Options of [`Keyspace::transaction_with`].
#[derive(Clone, Debug)]
#[must_use]
pub struct TransactionOptions {
    retry: Duration,
    idempotency_key: Option<String>,
}

impl Default for TransactionOptions {
    fn default() -> TransactionOptions {
        TransactionOptions { retry: Duration::from_secs(30), idempotency_key: None }
    }
}

impl TransactionOptions {
    /// Sets the time after which no run begins. The default is 30 s.
    pub fn retry(self, retry: Duration) -> TransactionOptions {
        TransactionOptions { retry: retry.min(TIME_MAX), ..self }
    }

    /// Of all calls with one key, only one commits. A later call fails with [`Code::IdempotencyKeyReused`], unless its
    /// reads and writes are exactly the same.
    pub fn idempotency_key(self, key: impl Into<String>) -> TransactionOptions {
        TransactionOptions { idempotency_key: Some(key.into()), ..self }
    }
}

impl Keyspace {
    /// Runs a function as one strictly serializable transaction, and returns its result. After a conflict, the function
    /// runs again, so it must have no other effects. If it returns an error, nothing is written.
    ///
    /// # Errors
    /// The function's error, or [`Code::Conflict`] after 30 s of conflicts. If the commit's outcome is unknown, the
    /// function took effect at most once, and is not repeated.
    pub async fn transaction<T, E: From<Error>, F: Future<Output = Result<T, E>>>(
        &self,
        function: impl FnMut(Transaction) -> F,
    ) -> Result<T, E> {
        self.transaction_with(TransactionOptions::default(), function).await
    }

    /// Like [`Keyspace::transaction`], with options.
    ///
    /// # Errors
    /// As for [`Keyspace::transaction`].
    pub async fn transaction_with<T, E: From<Error>, F: Future<Output = Result<T, E>>>(
        &self,
        options: TransactionOptions,
        mut function: impl FnMut(Transaction) -> F,
    ) -> Result<T, E> {
        let mut call = FunctionCall::new(self, options)?;
        loop {
            let tx = call.open();
            let result = function(tx.clone()).await;
            let run = lock(&tx.run).take().unwrap_or_default();
            if call.end_run(&run, result.is_ok()).await.map_err(|error| call.advised(error))? {
                return result;
            }
        }
    }

    pub(super) fn reading_txn(&self, guards: &[Compare], reads: Vec<Operation>) -> ReadCall<Transacted> {
        let document = txn::document(guards.iter().cloned(), reads, []);
        let outgoing = self.outgoing(Class::Read, Method::POST, "txn").json(&document);
        ReadCall::new(self.client.clone(), outgoing, answers::json)
    }
}

/// The call of a function whose commit travels with the record of a run's step. The job's time limit ends its retries.
pub(crate) struct StepTransaction<'a> {
    call: FunctionCall<'a>,
    last: ReadsAndWrites,
    is_waiting: bool,
}

impl<'a> StepTransaction<'a> {
    pub fn new(keyspace: &'a Keyspace) -> Result<StepTransaction<'a>, Error> {
        let call = FunctionCall::new(keyspace, TransactionOptions::default().retry(TIME_MAX))?;
        Ok(StepTransaction { call, last: ReadsAndWrites::default(), is_waiting: false })
    }

    pub fn open(&self) -> Transaction {
        self.call.open()
    }

    /// Ends a run, and returns its compares and writes. It returns `None` if the function must run again, because it
    /// lacks the turn, or has failed after reads that never held together.
    pub async fn close(&mut self, tx: &Transaction, has_succeeded: bool) -> Result<Option<Txn>, Error> {
        self.last = lock(&tx.run).take().unwrap_or_default();
        let (call, run) = (&mut self.call, &self.last);
        run.check()?;
        if !run.offset_guards.is_empty() {
            return Err(Error::invalid("a step cannot commit a polled batch", "start a run for each record"));
        }
        call.runs += 1;
        self.is_waiting = has_succeeded && !call.has_turn(run);
        let counts = if has_succeeded { !self.is_waiting } else { call.reads_hold(run).await? };
        Ok(counts.then(|| txn::document(run.guards.iter().cloned(), run.operations(), [])))
    }

    /// Waits until the function may run again.
    pub async fn await_turn(&mut self) -> Result<(), Error> {
        if !self.is_waiting {
            self.call.back_off(&self.last).await;
        }
        self.call.await_turn().await
    }
}

/// The queue that the requests of a call pass. A request's deadline begins after its wait.
#[derive(Debug)]
pub(super) struct Admission {
    turns: Arc<Turns>,
    has_sent: AtomicBool,
    until: Instant,
    wait_min: Duration,
}

impl Admission {
    async fn send<T>(&self, request: impl IntoFuture<Output = Result<T, Error>>) -> Result<T, Error> {
        self.read(&|_| false, request).await
    }

    pub async fn read<T>(
        &self,
        keys: KeyFilter<'_>,
        request: impl IntoFuture<Output = Result<T, Error>>,
    ) -> Result<T, Error> {
        let slots = async {
            let is_first = !self.has_sent.swap(true, Ordering::Relaxed);
            let further = if is_first { self.turns.admit_newcomer(keys).await } else { None };
            (further, self.turns.requests.acquire().await)
        };
        let until = self.until.max(Instant::now() + self.wait_min);
        let _slots = timeout_at(until, slots).await.map_err(|_| Error::waited_too_long())?;
        request.await
    }
}

struct FunctionCall<'a> {
    keyspace: &'a Keyspace,
    key: Option<String>,
    admission: Arc<Admission>,
    turn: Option<Turn>,
    runs: u32,
    conflicts: u32,
    /// Set while a lost commit may still succeed. The caller's idempotency key does not remember a failed commit.
    in_doubt_since: Option<SendTime>,
}

impl<'a> FunctionCall<'a> {
    fn new(keyspace: &'a Keyspace, options: TransactionOptions) -> Result<FunctionCall<'a>, Error> {
        options.idempotency_key.as_deref().map_or(Ok(()), check_idempotency_key)?;
        Ok(FunctionCall {
            keyspace,
            key: options.idempotency_key,
            admission: Arc::new(Admission {
                until: Instant::now() + options.retry,
                turns: Arc::clone(&keyspace.client.shared.queues(keyspace.name()).turns),
                has_sent: AtomicBool::new(false),
                wait_min: keyspace.client.settings().deadline.min(TIME_MAX),
            }),
            turn: None,
            runs: 0,
            conflicts: 0,
            in_doubt_since: None,
        })
    }

    fn open(&self) -> Transaction {
        let run = Arc::new(Mutex::new(Some(ReadsAndWrites::default())));
        Transaction { keyspace: self.keyspace.clone(), admission: Arc::clone(&self.admission), run }
    }

    /// Returns whether the run's result counts. Otherwise the call has the turn for its next run.
    async fn end_run(&mut self, run: &ReadsAndWrites, has_succeeded: bool) -> Result<bool, Error> {
        run.check()?;
        self.runs += 1;
        if !has_succeeded || self.has_turn(run) {
            let counts = if has_succeeded { self.commit(run).await? } else { self.error_counts(run).await? };
            if counts {
                return Ok(true);
            }
            self.back_off(run).await;
        }
        self.await_turn().await.map(|()| false)
    }

    /// Ends the turn after a conflict, and joins the waiters if there is time for another run.
    async fn back_off(&mut self, run: &ReadsAndWrites) {
        (self.turn, self.conflicts) = (None, self.conflicts + 1);
        let pause = self.keyspace.client.settings().backoff.pause(self.conflicts, fastrand::f64());
        if pause < self.admission.until - Instant::now() {
            sleep(pause).await;
            self.turn = Some(Turn::request(&self.admission.turns, run.footprint()));
        }
    }

    async fn await_turn(&self) -> Result<(), Error> {
        if let Some(turn) = &self.turn
            && turn.wait(self.admission.until).await
        {
            return Ok(());
        }
        let detail =
            format!("other writes conflicted with the transaction's reads in each of {} runs", self.runs);
        Err(Error::new(
            Code::Conflict,
            Applied::NotApplied,
            detail,
            "try again, or read fewer keys that change often",
        ))
    }

    /// Whether the run may commit. Otherwise the call is now among the waiters.
    fn has_turn(&mut self, run: &ReadsAndWrites) -> bool {
        if let Some(turn) = &self.turn {
            turn.update(run.footprint());
            return true;
        }
        // Without time for another run, the commit is the only chance.
        let needs_none =
            run.guards.is_empty() || run.writes.is_empty() || Instant::now() >= self.admission.until;
        needs_none || self.turn.insert(Turn::request(&self.admission.turns, run.footprint())).was_free
    }

    /// Returns whether the reads still held.
    async fn commit(&mut self, run: &ReadsAndWrites) -> Result<bool, Error> {
        let (writes, client) = (run.operations(), &self.keyspace.client);
        if writes.is_empty() && self.key.is_none() {
            return self.reads_hold(run).await;
        }
        let mut commit = self.keyspace.transact([&run.guards[..], &run.offset_guards].concat(), writes, []);
        commit.outgoing.queued_max = Some(client.settings().deadline / 4 * 3);
        let done: Transacted = match &self.key {
            None => self.admission.send(commit).await?,
            Some(key) => {
                let mut outgoing = commit.idempotency_key(key).parameter("remember", "success").outgoing;
                outgoing.in_doubt_since = self.in_doubt_since;
                let sent = SendTime::now();
                let (answer, earlier) = self.admission.send(client.call_with_earlier(&outgoing)).await?;
                self.in_doubt_since =
                    self.in_doubt_since.or((earlier != Applied::NotApplied).then_some(sent));
                answers::json(&answer).map_err(|error| Error::misread(Applied::Unknown, error))?
            }
        };
        if !done.succeeded && !run.offset_guards.is_empty() && !self.hold(&run.offset_guards).await? {
            let detail = "the group's offset has moved since the poll";
            return Err(Error::new(Code::Conflict, Applied::NotApplied, detail, "poll again"));
        }
        Ok(done.succeeded)
    }

    /// An error may come from reads that never held together, or from the commit of an earlier call with the same key.
    async fn error_counts(&self, run: &ReadsAndWrites) -> Result<bool, Error> {
        let counts = self.reads_hold(run).await?;
        if let (true, Some(key), Some(guard)) = (counts, &self.key, run.guards.first()) {
            let mut lookup =
                self.keyspace.reading_txn(&[txn::never(guard)], Vec::new()).parameter("remember", "success");
            lookup.outgoing.idempotency_key = Some(key.clone());
            self.admission.send(lookup).await?;
        }
        Ok(counts)
    }

    async fn reads_hold(&self, run: &ReadsAndWrites) -> Result<bool, Error> {
        Ok(run.requests <= 1 && run.guards.len() <= 1 || self.hold(&run.guards).await?)
    }

    async fn hold(&self, guards: &[Compare]) -> Result<bool, Error> {
        let comparison = self.keyspace.reading_txn(guards, Vec::new());
        Ok(self.admission.send(comparison.read(Read::Strong)).await?.succeeded)
    }

    fn advised(&self, error: Error) -> Error {
        let is_open = self.in_doubt_since.is_some() && error.code() != Code::IdempotencyKeyReused;
        let error = if is_open { error.maybe_applied() } else { error };
        error.of_function().under_key(self.key.as_deref())
    }
}
