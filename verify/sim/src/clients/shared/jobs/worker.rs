//! A worker of the shared group. It sends every kind of result, abandons jobs, and returns with old tokens.

use std::{future::ready, rc::Rc};

use keyspace::{Command, Outcome, Txn, TxnOp, TxnOutcome};
use node::{Op, ReplyBody};
use scenario::swarm::Feature;
use stream::{
    Answer, Change, ChangeResult, Fetch, FetchResults, JobAction, JobChange, JobHolder, JobOutcome, JobToken,
    Query, Refusal, TxnPart, TxnStep,
    consume::{
        Streams,
        jobs::{Job, Work, WorkFailure, work},
    },
};
use types::{Applied, ErrorCode, Problem};

use super::{COUNTERS, GROUP, Queue, STREAMS, number_of};
use crate::{
    checks::jobs::{Attempt, Report},
    clients::shared::{Customer, consumer::Connection, request},
};

/// A job that the worker has taken, with its number.
type TakenJob = (i64, JobToken);

pub(super) struct Worker<'a> {
    client: &'a Customer,
    queue: &'a Queue,
    member: String,
    running: Vec<TakenJob>,
    /// Jobs that the worker has ended or abandoned, and may still report.
    former: Vec<TakenJob>,
}

/// A connection that notes the jobs which a request gives back. The worker would not learn of them.
pub(super) struct NotingUndos<'a>(pub Connection<'a>, pub &'a Queue);

impl Streams for NotingUndos<'_> {
    type Error = Problem;

    async fn command(&self, command: stream::Command) -> Result<Result<ChangeResult, Refusal>, Problem> {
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

pub(super) async fn run(client: Customer, queue: Rc<Queue>) {
    let mut worker = Worker::new(&client, &queue);
    while client.begin_round().await {
        let _open = client.enter(Feature::Jobs);
        let results = worker.handle_jobs().await;
        worker.exchange(results, client.pick(&[0, 1, 2, 3, 8])).await;
        client.think().await;
    }
}

impl<'a> Worker<'a> {
    pub fn new(client: &'a Customer, queue: &'a Queue) -> Worker<'a> {
        Worker { client, queue, member: client.unique().to_string(), running: Vec::new(), former: Vec::new() }
    }

    /// Acknowledges jobs while it gets any. Returns whether the last request has succeeded.
    pub async fn drain(&mut self) -> bool {
        loop {
            let results = self.running.drain(..).map(|job| (job, JobAction::Ack)).collect();
            let is_answered = self.exchange(results, 100).await;
            if self.running.is_empty() {
                return is_answered;
            }
        }
    }

    /// Chooses the fate of each job, and returns the results for the next request.
    async fn handle_jobs(&mut self) -> Vec<(TakenJob, JobAction)> {
        let (client, mut results) = (self.client, Vec::new());
        if !self.former.is_empty() && client.chance(500) {
            self.running.push(self.former.swap_remove(client.below(self.former.len() as u64) as usize));
        }
        for job in std::mem::take(&mut self.running) {
            let (error, delay_ms) = ("the handler has failed".to_owned(), self.queue.draw_delay_ms(client));
            let action = match client.below(100) {
                0..8 => {
                    self.running.push(job);
                    continue;
                }
                8..20 => {
                    self.former.push(job);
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
        results
    }

    /// Sends results and takes jobs, and usually repeats a failed request. Returns whether it has succeeded.
    async fn exchange(&mut self, results: Vec<(TakenJob, JobAction)>, max: u64) -> bool {
        let client = self.client;
        let mut asked = Work {
            group: GROUP.into(),
            results: results.iter().map(|((_, job), action)| (job.clone(), action.clone())).collect(),
            streams: STREAMS.map(String::from).into(),
            holder: JobHolder { member: self.member.clone(), take_id: Some(client.unique()) },
            is_repeated: false,
            max,
            // A full response gives the other taken jobs back.
            bytes: if client.chance(100) { 1 } else { 1 << 20 },
            wait_ms: client.pick(&[0, 0, 80]),
            lease_ms: self.queue.lease_ms,
            is_sharded: self.queue.may_have_shards,
        };
        loop {
            let sent_us = client.now_us();
            let response =
                work(&NotingUndos(Connection::new(client), self.queue), &asked, || ready(())).await;
            // The response can also be lost between the server and the worker.
            let is_lost = client.in_chaos() && client.chance(50);
            for (place, (job, action)) in results.iter().enumerate() {
                let outcome = match &response {
                    Ok(result) => Some(result.outcomes[place]),
                    Err(WorkFailure { error, is_begun: false }) if error.applied == Applied::NotApplied => {
                        break;
                    }
                    Err(_) => None,
                };
                self.note_report(job, action.clone(), false, outcome, sent_us);
            }
            if let Some(result) = response.ok().filter(|_| !is_lost) {
                result.jobs.into_iter().for_each(|job| self.begin_attempt(job, asked.is_repeated, sent_us));
                return true;
            }
            if client.chance(250) {
                return false;
            }
            asked.is_repeated = true;
            client.back_off().await;
        }
    }

    fn begin_attempt(&mut self, Job { at, record, span, .. }: Job, is_repeated: bool, sent_us: u64) {
        let (number, job) = (number_of(&record), JobToken { at, offset: record.offset, token: span.token });
        let attempt = Attempt {
            job: job.clone(),
            number: span.attempts,
            is_repeated,
            times_us: sent_us..self.client.now_us(),
        };
        self.queue.update(number, |history| history.attempts.push(attempt));
        self.running.push((number, job));
    }

    async fn ack_in_transaction(&self, taken @ (number, job): &TakenJob) {
        let then = vec![TxnOp::Increment { key: format!("{COUNTERS}{number}").into(), by: 1 }];
        let ack = TxnStep::Ack { group: GROUP.into(), job: job.clone() };
        let streams = TxnPart { compares: Vec::new(), then: vec![ack], otherwise: Vec::new() };
        let command = Command::StreamTxn { txn: Txn { then, ..Txn::default() }, streams };
        let sent_us = self.client.now_us();
        self.client.choose_node();
        let outcome = match self.client.attempt(request(Op::Command(command))).await.map(|reply| reply.body) {
            Ok(ReplyBody::Outcome(
                Outcome::StreamTxn { txn: TxnOutcome::Done { .. }, .. }
                | Outcome::Across { txn: TxnOutcome::Done { .. }, .. },
            )) => Some(JobOutcome::Applied),
            Ok(ReplyBody::Outcome(Outcome::Stream { result: Err(Refusal::JobFenced), .. })) => {
                Some(JobOutcome::Fenced)
            }
            Err(problem) if problem.applied != Applied::NotApplied => None,
            Err(problem) if problem.code == ErrorCode::Fenced => Some(JobOutcome::Fenced),
            Ok(_) | Err(_) => return,
        };
        self.note_report(taken, JobAction::Ack, true, outcome, sent_us);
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
