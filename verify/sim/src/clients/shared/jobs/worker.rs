//! A worker of the shared group. It sends every kind of result, abandons jobs, and returns with old tokens.

use std::{cell::Cell, future::ready, rc::Rc};

use futures_util::future::{join, join_all};
use keyspace::{Command, Merged, Merger, Outcome, Txn, TxnOp, TxnOutcome};
use node::{Node, Op, Reply, ReplyBody, Request};
use scenario::swarm::Feature;
use stream::{
    Answer, Change, ChangeResult, Fetch, FetchResults, JobAction, JobChange, JobHolder, JobOutcome, JobToken,
    Query, Refusal, TxnPart, TxnStep,
    consume::{
        Streams,
        jobs::{
            BACKLOG_MS_MAX, Backlog, Job, Work, WorkFailure, WorkResult, undo_shares, work, work_together,
        },
    },
};
use types::{Applied, ClusterVersion, ErrorCode, Problem, Sharding};

use super::{COUNTERS, GROUP, Queue, STREAMS, TOTAL, flow::DOWN, number_of};
use crate::{
    checks::jobs::{Attempt, Report},
    clients::shared::{Customer, consumer::Connection, once, request},
    world::plan::MS,
};

/// Most workers whose requests reach a node together.
const CREW_MAX: u64 = 3;
/// Most transactions of a request. With more than 30 futures, `join_all` would need the wakers that a client lacks.
const FINISHES_MAX: usize = 8;

/// A job that the worker has taken, with its number.
type TakenJob = (i64, JobToken);

pub(super) struct Worker<'a> {
    client: &'a Customer,
    queue: &'a Queue,
    member: String,
    streams: [&'static str; 2],
    running: Vec<TakenJob>,
    /// Jobs that the worker has ended or abandoned, and may still report.
    former: Vec<TakenJob>,
}

/// A connection that notes the jobs which a request gives back, and the labels that it sends. The worker would not learn
/// of them.
pub(super) struct NotingUndos<'a>(pub Connection<'a>, pub &'a Queue);

impl Streams for NotingUndos<'_> {
    type Error = Problem;

    async fn command(&self, command: stream::Command) -> Result<Result<ChangeResult, Refusal>, Problem> {
        if let Change::Jobs { change: JobChange::WorkTogether { labels, .. }, .. } = &command.change {
            self.1.sent_labels.borrow_mut().extend_from_slice(labels);
        }
        self.0.command(command).await
    }

    async fn clean_up(&self, command: stream::Command) -> Result<Result<ChangeResult, Refusal>, Problem> {
        if let Change::Jobs { change: JobChange::Work { reports, .. }, .. } = &command.change {
            let undos = reports.iter().filter(|report| matches!(report.action, JobAction::Undo { .. }));
            let undone = undos.map(|report| (report.at.clone(), report.offsets.clone()));
            self.1.history.borrow_mut().undone.extend(undone);
        }
        self.0.command(command).await
    }

    async fn query(&self, query: Query) -> Result<Answer, Problem> {
        self.0.query(query).await
    }

    async fn fetch(&self, fetch: Fetch) -> Result<FetchResults, Problem> {
        self.0.fetch(fetch).await
    }

    fn now_ms(&self) -> u64 {
        self.0.now_ms()
    }
}

/// A request of a worker.
struct Exchange {
    work: Work,
    /// The time before its first attempt.
    asked_us: u64,
    results: Vec<(TakenJob, JobAction)>,
    /// The transactions that the request carries.
    finishes: Vec<Finish>,
}

/// A transaction that finishes a job, under one idempotency key.
struct Finish {
    job: TakenJob,
    request: Request,
    first_sent_us: u64,
    /// Whether an attempt may have been applied.
    is_open: Cell<bool>,
    /// The outcome in the last response that the worker has received.
    outcome: Option<JobOutcome>,
}

/// One attempt of an exchange.
struct Response {
    sent_us: u64,
    worked: Result<WorkResult, WorkFailure<Problem>>,
    transacted: Vec<Result<Reply, Problem>>,
}

/// The backlog that a node keeps between its rounds.
struct KeptBacklog {
    backlog: Backlog,
    read_us: u64,
    era: usize,
}

/// Runs some workers whose requests reach the same node at the same time.
pub(super) async fn run(client: Customer, queue: Rc<Queue>) {
    let mut crew = Vec::from_iter((0..=client.below(CREW_MAX)).map(|_| Worker::new(&client, &queue)));
    // Only the first stream can have a backlog, and only the second has several partitions.
    if client.chance(500) {
        crew.iter_mut().for_each(|worker| worker.streams.reverse());
    }
    let mut backlog = None;
    while client.begin_round().await {
        let _open = client.enter(Feature::Jobs);
        let mut exchanges = Vec::new();
        for worker in &mut crew {
            let (results, finishing) = worker.handle_jobs().await;
            exchanges.push(worker.prepare(results, finishing, client.pick(&[0, 1, 2, 3, 8])));
        }
        let responses = send_together(&client, &queue, &exchanges, &mut backlog).await;
        for ((worker, exchange), response) in crew.iter_mut().zip(exchanges).zip(responses) {
            worker.exchange(exchange, response).await;
        }
        // A pause would outlast the backlog.
        if backlog.is_none() {
            client.think().await;
        }
    }
}

/// Sends the requests that may share a round, as a node does. Returns their responses, and `None` for the others.
async fn send_together(
    client: &Customer,
    queue: &Queue,
    exchanges: &[Exchange],
    kept: &mut Option<KeptBacklog>,
) -> Vec<Option<Response>> {
    let streams = NotingUndos(Connection::new(client), queue);
    let sharing = Vec::from_iter(exchanges.iter().filter(|exchange| exchange.work.may_share()));
    let has_rounds = |node: &mut Node, _| node.cluster_version().has(types::Feature::SharedTakes);
    if sharing.is_empty() || client.inspect(has_rounds).await != Some(true) {
        return exchanges.iter().map(|_| None).collect();
    }
    let (works, sent_us) = (Vec::from_iter(sharing.iter().map(|it| it.work.clone())), client.now_us());
    let transactions = join_all(sharing.iter().map(|exchange| exchange.transact(client)));
    let earlier =
        kept.take().filter(|it| sent_us <= it.read_us + BACKLOG_MS_MAX * MS && it.era == client.era());
    let (read_us, mut backlog) = earlier.map_or((sent_us, None), |it| (it.read_us, Some(it.backlog)));
    let (transacted, shares) = join(transactions, work_together(&streams, &works, &mut backlog)).await;
    *kept = backlog.map(|backlog| KeptBacklog { backlog, read_us, era: client.era() });
    let shares: Vec<_> = match shares {
        Ok(shares) => shares.into_iter().map(Ok).collect(),
        Err(failure) => works.iter().map(|_| Err(failure.clone())).collect(),
    };
    let mut responses = Vec::new();
    for ((share, work), transacted) in shares.into_iter().zip(&works).zip(transacted) {
        let worked = match share {
            Ok(share) if client.in_chaos() && client.chance(50) => {
                // The worker has stopped waiting.
                drop(undo_shares(&streams, GROUP, &[share]).await);
                let error =
                    Problem::not_applied(ErrorCode::DeadlineExceeded, "the deadline passed", "repeat");
                Err(WorkFailure { error, is_begun: true })
            }
            Ok(share) => share.complete(&streams, work).await,
            Err(failure) => Err(failure),
        };
        responses.push(Response { sent_us, worked, transacted });
    }
    let mut responses = responses.into_iter();
    exchanges.iter().map(|exchange| exchange.work.may_share().then(|| responses.next()).flatten()).collect()
}

impl Exchange {
    async fn send_alone(&self, client: &Customer, queue: &Queue) -> Response {
        let (streams, sent_us) = (NotingUndos(Connection::new(client), queue), client.now_us());
        let (transacted, worked) =
            join(self.transact(client), work(&streams, &self.work, || ready(()))).await;
        Response { sent_us, worked, transacted }
    }

    /// Sends the transactions as a node does: merged, and then each alone unless that has succeeded. A cluster of an
    /// earlier version refuses the merged transaction.
    async fn transact(&self, client: &Customer) -> Vec<Result<Reply, Problem>> {
        // The shards only select the revisions in the responses, which no worker reads.
        let mut merger = Merger::new(Sharding::ONE);
        for finish in &self.finishes {
            let is_member = matches!(&finish.request.op, Op::Once(key, command) if merger.add(key, command));
            assert!(is_member, "transactions that only increment can be merged");
        }
        if let Some(Merged { key, command, members }) = merger.finish() {
            match Reply::of_members(client.attempt(request(Op::Once(key, command))).await, &members) {
                Ok(replies) => return replies.into_iter().map(Ok).collect(),
                Err(Applied::NotApplied) => {}
                Err(_) => self.finishes.iter().for_each(|finish| finish.is_open.set(true)),
            }
        }
        join_all(self.finishes.iter().map(|finish| client.attempt(finish.request.clone()))).await
    }
}

/// The transaction that increments a job's counter and the common counter, and finishes the job.
fn finishing((number, job): &TakenJob) -> Command {
    let keys = [format!("{COUNTERS}{number}"), TOTAL.to_owned()];
    let then = keys.map(|key| TxnOp::Increment { key: key.into(), by: 1 }).into();
    let ack = TxnStep::Ack { group: GROUP.into(), job: job.clone() };
    let streams = TxnPart { compares: Vec::new(), then: vec![ack], otherwise: Vec::new() };
    Command::StreamTxn { txn: Txn { then, ..Txn::default() }, streams }
}

/// The outcome of a transaction's `ack`. An error says whether the transaction may have been applied nevertheless.
fn outcome_of(response: Result<Reply, Problem>) -> Result<JobOutcome, Applied> {
    match response.map(|reply| reply.body) {
        Ok(ReplyBody::Outcome(
            Outcome::StreamTxn { txn: TxnOutcome::Done { .. }, .. }
            | Outcome::Across { txn: TxnOutcome::Done { .. }, .. },
        )) => Ok(JobOutcome::Applied),
        Ok(ReplyBody::Outcome(Outcome::Stream { result: Err(Refusal::JobFenced), .. })) => {
            Ok(JobOutcome::Fenced)
        }
        Ok(_) => Err(Applied::NotApplied),
        Err(problem) if problem.applied == Applied::NotApplied && problem.code == ErrorCode::Fenced => {
            Ok(JobOutcome::Fenced)
        }
        Err(problem) => Err(problem.applied),
    }
}

impl<'a> Worker<'a> {
    pub fn new(client: &'a Customer, queue: &'a Queue) -> Worker<'a> {
        Worker {
            client,
            queue,
            member: client.unique().to_string(),
            streams: STREAMS,
            running: Vec::new(),
            former: Vec::new(),
        }
    }

    /// Acknowledges jobs while it gets any. Returns whether the last request has succeeded.
    pub async fn drain(&mut self) -> bool {
        loop {
            let results = self.running.drain(..).map(|job| (job, JobAction::Ack)).collect();
            let is_answered = self.exchange(self.prepare(results, Vec::new(), 100), None).await;
            if self.running.is_empty() {
                return is_answered;
            }
        }
    }

    /// Chooses the fate of each job, and returns the results and the jobs with transactions for the next request.
    async fn handle_jobs(&mut self) -> (Vec<(TakenJob, JobAction)>, Vec<TakenJob>) {
        let (client, mut results, mut finishing_jobs) = (self.client, Vec::new(), Vec::new());
        if !self.former.is_empty() && client.chance(500) {
            self.running.push(self.former.swap_remove(client.below(self.former.len() as u64) as usize));
        }
        // Only several transactions of one request are merged.
        let prefers_transactions = client.chance(150);
        for job in std::mem::take(&mut self.running) {
            let (error, delay_ms) = ("the handler has failed".to_owned(), self.queue.draw_delay_ms(client));
            let is_down = self.queue.history.borrow().jobs[&job.0].key == DOWN;
            let action = match client.below(100) {
                _ if is_down && client.chance(850) => JobAction::Fail { error, delay_ms: None },
                0..8 => {
                    self.running.push(job);
                    continue;
                }
                8..20 => {
                    self.former.push(job);
                    continue;
                }
                drawn if (drawn < 34 || prefers_transactions) && finishing_jobs.len() < FINISHES_MAX => {
                    finishing_jobs.push(job.clone());
                    self.former.extend(client.chance(300).then_some(job));
                    continue;
                }
                20..38 => {
                    self.ack_in_transaction(&job).await;
                    self.former.extend(client.chance(300).then_some(job));
                    continue;
                }
                38..58 => JobAction::Ack,
                58..70 => JobAction::Renew,
                70..76 => JobAction::Release,
                76..80 if self.queue.has_keys => JobAction::SnoozeKey { delay_ms },
                76..82 => JobAction::Snooze { delay_ms },
                82..96 => JobAction::Fail { error, delay_ms: client.chance(300).then_some(delay_ms) },
                _ => JobAction::Reject { error },
            };
            if action == JobAction::Renew {
                self.running.push(job.clone());
            } else if client.chance(200) {
                self.former.push(job.clone());
            }
            results.push((job, action));
        }
        (results, finishing_jobs)
    }

    fn prepare(
        &self,
        results: Vec<(TakenJob, JobAction)>,
        finishing_jobs: Vec<TakenJob>,
        max: u64,
    ) -> Exchange {
        let client = self.client;
        let work = Work {
            group: GROUP.into(),
            results: results.iter().map(|((_, job), action)| (job.clone(), action.clone())).collect(),
            has_transactions: !finishing_jobs.is_empty(),
            streams: self.streams.map(String::from).into(),
            holder: JobHolder { member: self.member.clone(), take_id: Some(client.unique()) },
            is_repeated: false,
            max,
            // A full response gives the other taken jobs back.
            bytes: if client.chance(100) { 1 } else { 1 << 20 },
            wait_ms: client.pick(&[0, 0, 80]),
            lease_ms: self.queue.lease_ms,
            is_sharded: self.queue.may_have_shards,
        };
        let finish = |job: TakenJob| Finish {
            request: once(client.unique(), finishing(&job)),
            job,
            first_sent_us: client.now_us(),
            is_open: Cell::new(false),
            outcome: None,
        };
        let finishes = finishing_jobs.into_iter().map(finish).collect();
        Exchange { work, asked_us: client.now_us(), results, finishes }
    }

    /// Sends a request, unless it has a response from a round, and usually repeats it after a failure. Returns whether it
    /// has succeeded.
    async fn exchange(&mut self, mut exchange: Exchange, mut of_round: Option<Response>) -> bool {
        let client = self.client;
        let has_succeeded = loop {
            let Response { sent_us, worked, transacted } = match of_round.take() {
                Some(response) => response,
                None => exchange.send_alone(client, self.queue).await,
            };
            for (place, (job, action)) in exchange.results.iter().enumerate() {
                let outcome = match &worked {
                    Ok(result) => Some(result.outcomes[place]),
                    Err(WorkFailure { error, is_begun: false }) if error.applied == Applied::NotApplied => {
                        break;
                    }
                    Err(_) => None,
                };
                self.note_report(job, action.clone(), false, outcome, sent_us);
            }
            // The response can also be lost between the server and the worker.
            let received = worked.ok().filter(|_| !(client.in_chaos() && client.chance(50)));
            for (finish, response) in exchange.finishes.iter_mut().zip(transacted) {
                let outcome = outcome_of(response);
                // A new era or a leap of the clocks may have ended the key, so a repetition proves no failure then.
                let may_be_forgotten = finish.is_open.get() && (client.is_cut() || self.queue.weeks > 0);
                *finish.is_open.get_mut() |=
                    !matches!(outcome, Ok(JobOutcome::Fenced) | Err(Applied::NotApplied));
                let is_proof = |outcome: &_| *outcome == JobOutcome::Applied || !may_be_forgotten;
                finish.outcome = outcome.ok().filter(is_proof).filter(|_| received.is_some());
            }
            if let Some(result) = received {
                result.jobs.into_iter().for_each(|job| self.begin_attempt(job, &exchange, sent_us));
                break true;
            }
            if client.chance(250) {
                break false;
            }
            exchange.work.is_repeated = true;
            client.back_off().await;
        };
        // Only the last response counts, so a repetition that misses its first outcome leaves a counter without a cause.
        for finish in
            exchange.finishes.iter().filter(|finish| finish.is_open.get() || finish.outcome.is_some())
        {
            self.note_report(&finish.job, JobAction::Ack, true, finish.outcome, finish.first_sent_us);
        }
        has_succeeded
    }

    fn begin_attempt(&mut self, Job { at, record, span, .. }: Job, exchange: &Exchange, sent_us: u64) {
        let (number, job) = (number_of(&record), JobToken { at, offset: record.offset, token: span.token });
        let attempt = Attempt {
            job: job.clone(),
            number: span.attempts,
            is_repeated: exchange.work.is_repeated,
            asked_us: exchange.asked_us,
            times_us: sent_us..self.client.now_us(),
        };
        self.queue.update(number, |history| history.attempts.push(attempt));
        self.running.push((number, job));
    }

    /// Finishes a job in a transaction of its own, without an idempotency key.
    async fn ack_in_transaction(&self, job: &TakenJob) {
        let sent_us = self.client.now_us();
        self.client.choose_node();
        let outcome = outcome_of(self.client.attempt(request(Op::Command(finishing(job)))).await);
        if outcome != Err(Applied::NotApplied) {
            self.note_report(job, JobAction::Ack, true, outcome.ok(), sent_us);
        }
    }

    fn note_report(
        &self,
        (number, job): &TakenJob,
        action: JobAction,
        is_counted: bool,
        outcome: Option<JobOutcome>,
        sent_us: u64,
    ) {
        let times_us = sent_us..outcome.map_or(u64::MAX, |_| self.client.now_us());
        let report = Report { token: job.token, action, is_counted, outcome, times_us };
        self.queue.update(*number, |history| history.reports.push(report));
    }
}
