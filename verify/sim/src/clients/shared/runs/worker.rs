//! A worker of one function. Its executions share their requests. During the faults, it forgets executions, repeats
//! operations, and continues executions whose jobs it has lost.

use std::{collections::BTreeMap, future::ready};

use futures_util::future::join;
use runs::{Action, Claim, Commit, Operation, Reply, Step, StepKind, StepState, Verdict};
use scenario::swarm::Feature;
use stream::{
    JobAction, JobHolder, JobToken,
    consume::jobs::{Job, Work, work},
};
use types::{ErrorCode, Problem};

use super::{Runs, store::NodeStore};
use crate::{
    checks::{jobs::Times, runs::Sighting},
    clients::shared::{Customer, consumer::Connection, jobs::may_have_shards},
    world::{failure::Violation, plan::MS},
};

/// The lease of a wakeup. It is short, so that other workers get the runs of a stalled worker during the faults.
const LEASE_MS: u64 = 500;
/// The wait of a job whose operation was refused, as in the client libraries.
const REFUSED_MS: u64 = 1_000;
/// Most jobs of a take.
const TAKE_MAX: u64 = 4;

/// One call of a function, under one job.
struct Execution {
    id: String,
    job: JobToken,
    /// The next operation, which is repeated until it has an outcome.
    action: Action,
    records: BTreeMap<String, Step>,
    /// The number of the last applied commit.
    applied: u32,
    /// The number of the last commit.
    sequence: u32,
    is_stopping: bool,
    stalled_until_us: u64,
}

impl Execution {
    fn of(Job { at, record, span, .. }: Job) -> Execution {
        let id = String::from_utf8_lossy(record.value.as_deref().unwrap_or_default()).into_owned();
        let claim =
            Claim { version: 1, attempt: span.attempts, timestamp_ms: record.timestamp_ms.max(0) as u64 };
        Execution {
            id,
            job: JobToken { at, offset: record.offset, token: span.token },
            action: Action::Claim(claim),
            records: BTreeMap::new(),
            applied: 0,
            sequence: 0,
            is_stopping: false,
            stalled_until_us: 0,
        }
    }

    fn operation(&self) -> Operation {
        let JobToken { offset, token, .. } = self.job;
        Operation { id: self.id.clone(), offset, token, action: self.action.clone() }
    }

    /// The name of the signal for which the next operation begins to wait.
    fn awaited_signal(&self) -> Option<&str> {
        let Action::Commit(commit) = &self.action else { return None };
        commit.steps.last().filter(|step| step.kind == StepKind::Wait).map(|step| step.name.as_str())
    }

    /// The records that the next operation writes, and that its outcome does not repeat.
    fn own_records(&self) -> Vec<Step> {
        let Action::Commit(commit) = &self.action else { return Vec::new() };
        let mut records = Vec::new();
        for step in commit.steps.iter().filter(|step| step.error.is_none() && !step.kind.waits()) {
            let state = if step.kind == StepKind::Child { StepState::Waiting } else { StepState::Completed };
            records.push(Step {
                name: step.name.clone(),
                state,
                value: step.value.clone(),
                ..Step::default()
            });
        }
        records
    }
}

pub(super) struct Worker<'a> {
    client: &'a Customer,
    runs: &'a Runs,
    function: &'static str,
    member: String,
    executions: Vec<Execution>,
    /// The results for the next take.
    results: Vec<(JobToken, JobAction)>,
}

pub(super) async fn run(client: &Customer, runs: &Runs, function: &'static str) {
    let mut worker = Worker::new(client, runs, function);
    while client.begin_round().await {
        let _open = client.enter(Feature::Runs);
        if worker.take().await.is_none() || worker.execute().await.is_none() {
            client.back_off().await;
        }
        if worker.results.is_empty() || client.chance(300) {
            client.think().await;
        }
    }
}

impl<'a> Worker<'a> {
    pub fn new(client: &'a Customer, runs: &'a Runs, function: &'static str) -> Worker<'a> {
        let member = client.unique().to_string();
        Worker { client, runs, function, member, executions: Vec::new(), results: Vec::new() }
    }

    /// Works until a take gets no job. Returns `None` after a failed request.
    pub async fn drain(&mut self) -> Option<()> {
        loop {
            self.take().await?;
            if self.executions.is_empty() {
                return Some(());
            }
            self.execute().await?;
        }
    }

    /// Sends the results, and takes further jobs. The jobs of a failed request return after their leases.
    async fn take(&mut self) -> Option<()> {
        let (client, queue) = (self.client, runs::queue_name(self.function));
        let request = Work {
            group: queue.clone(),
            results: std::mem::take(&mut self.results),
            has_transactions: false,
            streams: vec![queue],
            holder: JobHolder { member: self.member.clone(), take_id: Some(client.unique()) },
            is_repeated: false,
            max: TAKE_MAX,
            bytes: 1 << 20,
            wait_ms: 0,
            lease_ms: LEASE_MS,
            is_sharded: client.plan.swarm.as_ref().is_some_and(may_have_shards),
        };
        let taken = work(&Connection::new(client), &request, || ready(())).await.ok()?;
        self.executions.extend(taken.jobs.into_iter().map(Execution::of));
        Some(())
    }

    /// Continues the executions until all have ended or stalled. Returns `None` after an operation without an outcome.
    async fn execute(&mut self) -> Option<()> {
        let client = self.client;
        loop {
            let now_us = client.now_us();
            // A stalled execution does the most harm while its successor runs.
            let running = self.executions.iter().filter(|it| it.stalled_until_us <= now_us);
            let running = Vec::from_iter(running.map(|it| it.id.clone()));
            if running.is_empty() {
                return Some(());
            }
            let store = NodeStore::reach(client).await?;
            let is_due = |it: &mut Execution| {
                it.stalled_until_us <= now_us || running.contains(&it.id) && client.chance(400)
            };
            let due = Vec::from_iter(self.executions.extract_if(.., is_due));
            let sent_us = client.now_us();
            let outcomes = self.send(&store, &due).await;
            let (times_us, mut is_answered) = (sent_us..client.now_us(), true);
            for (execution, outcome) in due.into_iter().zip(outcomes) {
                match outcome {
                    // The response is lost between the server and the worker.
                    Ok(_) if client.in_chaos() && client.chance(100) => self.executions.push(execution),
                    Ok(reply) => self.absorb(execution, reply, &times_us),
                    Err(problem)
                        if matches!(problem.code, ErrorCode::Fenced | ErrorCode::InvalidArgument) =>
                    {
                        self.give_up(execution, &problem);
                    }
                    Err(_) => {
                        is_answered = false;
                        self.executions.push(execution);
                    }
                }
            }
            if !is_answered {
                return None;
            }
        }
    }

    /// Sends the operations. A signal often reaches another node just when its run begins to wait.
    async fn send(&self, store: &NodeStore<'_>, due: &[Execution]) -> Vec<Result<Reply, Problem>> {
        let awaited = due.iter().find_map(|it| Some((it.id.as_str(), it.awaited_signal()?)));
        let rival = match awaited.filter(|_| self.client.chance(400)) {
            Some(signal) => NodeStore::reach(self.client).await.map(|other| (other, signal)),
            None => None,
        };
        let signal = async {
            if let Some((other, (id, name))) = &rival {
                super::signal(self.client, other, id, name).await;
            }
        };
        let operations = due.iter().map(Execution::operation).collect();
        let (outcomes, ()) = join(runs::work(store, self.function, operations), signal).await;
        outcomes.expect("the function's name and the number of operations are valid")
    }

    fn give_up(&mut self, execution: Execution, problem: &Problem) {
        let client = self.client;
        if problem.code != ErrorCode::Fenced && !client.is_cut() && !client.shop.may_have_lost_all() {
            let message = format!("{:?} is refused: {problem}", execution.operation());
            client.require(Err(Violation::safety("answers_fit", message)));
        }
        self.results.push((execution.job, JobAction::Snooze { delay_ms: REFUSED_MS }));
    }

    /// Notes the outcome of an operation, and obeys its verdict.
    fn absorb(&mut self, mut execution: Execution, reply: Reply, times_us: &Times) {
        let (client, id) = (self.client, execution.id.clone());
        let mut records = Vec::new();
        // After a snooze, the outcome of a commit is unknown.
        if !matches!(reply.verdict, Verdict::Conflict | Verdict::Snooze { .. }) {
            (records, execution.applied) = (execution.own_records(), execution.sequence);
        }
        records.extend(reply.steps);
        self.runs.note_steps(&id, &records, times_us);
        execution.records.extend(records.into_iter().map(|step| (step.name.clone(), step)));
        let claimed =
            reply.run.into_iter().flat_map(|run| [Sighting::Input(run.input), Sighting::Unfinished]);
        self.runs.note(&id, claimed.chain(reply.ended.map(Sighting::Ended)), times_us);
        let result = match reply.verdict {
            Verdict::Continue | Verdict::Conflict => None,
            Verdict::Ack => Some(JobAction::Ack),
            Verdict::Snooze { delay_ms } => Some(JobAction::Snooze { delay_ms }),
            Verdict::Fail { delay_ms } => {
                Some(JobAction::Fail { error: "a step failed".to_owned(), delay_ms: Some(delay_ms) })
            }
        };
        if let Some(result) = result {
            self.results.push((execution.job, result));
            return;
        }
        // A conflict does not say whether the run stops, so the execution keeps what it knows.
        execution.is_stopping |= reply.stopping;
        let next = self.runs.program(&id).replay(client, &execution.records, execution.is_stopping);
        execution.sequence += 1;
        execution.action = Action::Commit(Box::new(Commit {
            after: execution.applied,
            sequence: execution.sequence,
            ..next
        }));
        if client.in_chaos() && client.chance(120) {
            match client.below(4) {
                // The process crashes.
                0 => return,
                1 => {}
                // A library gives the job back after an outage, while its handler may still run.
                _ => self.results.push((execution.job.clone(), JobAction::Release)),
            }
            execution.stalled_until_us = client.now_us() + client.below(3 * LEASE_MS) * MS;
        }
        self.executions.push(execution);
    }
}
