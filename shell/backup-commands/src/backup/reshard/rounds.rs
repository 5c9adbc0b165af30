//! One piece of work on all old shards of a live reshard, each at the node that sends it.

use std::{
    cell::{Cell, RefCell},
    time::{Duration, Instant},
};

use cli_support::{
    client::{CallError, is_temporary},
    failure::{Failure, note},
    progress::Progress,
};
use futures_util::future::try_join_all;
use quorate::{
    api::reshard::{FrozenShard, PassReport, PassRequest, PassWork, ReshardProgress},
    wire::{AttemptError, Endpoint},
};
use tokio::{
    sync::{Mutex, watch},
    time::{sleep, timeout},
};

use super::{command::ReshardJob, unmovable};
use crate::{args::Unmovable, backup::PATIENCE};

/// Time limit of one request. It spans an election in a new shard.
const REQUEST_WAIT: Duration = Duration::from_secs(10);
/// Time without a connection to a sender after which the copy begins again. A restart would lose the sender anyway. In the
/// pause, any failure has this limit, since clients wait.
const SILENCE_MAX: Duration = Duration::from_secs(3);
/// Interval between the passes of a shard that waits for the other shards. They keep its notes small.
const WAITING_PASS_EVERY: Duration = Duration::from_secs(2);
/// Rows of a pass below which the next pass runs at full speed. It is then too short to disturb clients.
const FEW_ROWS: u64 = 5_000;
/// Shortest and longest pause before a request is repeated.
const RETRY_AFTER: (Duration, Duration) = (Duration::from_millis(2), Duration::from_millis(200));

/// The reason why passes have ended.
pub enum PassFailure {
    /// A sender cannot continue. A new reshard may succeed.
    Lost(Failure),
    /// A new reshard would fail too.
    Final(Failure),
}

impl From<Failure> for PassFailure {
    fn from(failure: Failure) -> PassFailure {
        PassFailure::Final(failure)
    }
}

/// The share of the cluster that the passes take.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Pace {
    /// About one full batch is in flight, which spares clients.
    Gentle,
    /// All shards send to all shards at once, and the keyspace's writes wait for this part of each 100 ms.
    Urgent { write_delay_ms: u64 },
}

impl Pace {
    /// The step by which the delay of writes rises. The nodes allow two steps.
    const DELAY_STEP_MS: u64 = 40;

    /// The next pace; `None` after the highest.
    fn faster(self) -> Option<Pace> {
        let write_delay_ms =
            if self == Pace::Gentle { 0 } else { self.write_delay_ms() + Pace::DELAY_STEP_MS };
        (write_delay_ms <= 2 * Pace::DELAY_STEP_MS).then_some(Pace::Urgent { write_delay_ms })
    }

    /// The memory of a sender's notes, in percent of its limit, from which this pace is too slow for the current pass.
    fn notes_percent_max(self) -> u64 {
        match self {
            Pace::Gentle => 25,
            Pace::Urgent { write_delay_ms: 0 } => 50,
            Pace::Urgent { .. } => 70,
        }
    }

    fn write_delay_ms(self) -> u64 {
        if let Pace::Urgent { write_delay_ms } = self { write_delay_ms } else { 0 }
    }
}

/// The node that sends an old shard.
pub struct ShardSender {
    pub node: u64,
    pub endpoint: Endpoint,
}

/// The rounds of one reshard.
pub struct Rounds<'a> {
    job: ReshardJob<'a>,
    number: u64,
    senders: Vec<ShardSender>,
    /// The index of each old shard after the freeze; empty before it.
    frozen: Vec<u64>,
    pace: Cell<Pace>,
    /// Whether the last round was a pass of few rows.
    follows_few_rows: bool,
    progress: &'a Progress,
    state: RefCell<ReshardProgress>,
    /// The visited and the planned rows of each old shard in the current round.
    rows: RefCell<Vec<Option<(u64, u64)>>>,
}

impl<'a> Rounds<'a> {
    pub fn new(
        job: ReshardJob<'a>,
        number: u64,
        senders: Vec<ShardSender>,
        progress: &'a Progress,
    ) -> Rounds<'a> {
        let (state, rows) = Default::default();
        Rounds {
            job,
            number,
            senders,
            frozen: Vec::new(),
            pace: Cell::new(Pace::Gentle),
            follows_few_rows: false,
            progress,
            state,
            rows,
        }
    }

    pub fn number(&self) -> u64 {
        self.number
    }

    /// Raises the pace, and explains that. The nodes learn of a delay at once. Returns false at the highest pace.
    pub async fn hurry(&self) -> bool {
        let (Some(pace), name) = (self.pace.get().faster(), self.job.wanted.name) else { return false };
        self.pace.set(pace);
        self.state.borrow_mut().write_delay_ms = pace.write_delay_ms();
        let remedy = match pace.write_delay_ms() {
            0 => "the nodes now copy at full speed".to_owned(),
            delay_ms => format!("its writes now wait up to {delay_ms} ms"),
        };
        self.announce(&format!("keyspace {name} changes too fast for the passes, so {remedy}"));
        self.show();
        self.job.target.renew(name, self.number).await;
        true
    }

    fn announce(&self, text: &str) {
        if !self.job.json {
            self.progress.suspend(|| note(text, None));
        }
    }

    pub fn announce_pause(&self) {
        let (name, state) = (self.job.wanted.name, survey::reshards::describe(&self.state.borrow()));
        self.announce(&format!("pausing keyspace {name} after {state}"));
    }

    pub fn expect_pause(&mut self, pause: Duration) {
        self.state.get_mut().expected_pause_ms = Some(pause.as_millis() as u64);
    }

    pub fn expected_pause(&self) -> Duration {
        Duration::from_millis(self.state.borrow().expected_pause_ms.unwrap_or(0))
    }

    /// No client is served from now on, so the rounds take all resources.
    pub fn follow_freeze(&mut self, shards: &[FrozenShard]) {
        self.frozen = shards.iter().map(|shard| shard.index).collect();
        self.pace.set(Pace::Urgent { write_delay_ms: 0 });
    }

    /// Whether a round of this work runs as fast as the last pass.
    pub fn is_urgent(&self, work: PassWork) -> bool {
        self.pace.get() != Pace::Gentle || self.follows_few_rows && work == PassWork::Pass
    }

    /// Does a piece of work on all old shards, and returns their last reports.
    pub async fn run(&mut self, work: PassWork) -> Result<Vec<PassReport>, PassFailure> {
        let state = self.state.get_mut();
        state.pass += u64::from(matches!(work, PassWork::Pass | PassWork::LastPass));
        state.comparing = work == PassWork::Comparison;
        *self.rows.get_mut() = vec![None; self.senders.len()];
        // The shards take turns, so shards of equal size end at about the same time.
        let (turns, working) = (Mutex::new(()), watch::Sender::new(self.senders.len()));
        let reports = try_join_all((0..self.senders.len()).map(async |shard| {
            let report = self.complete(shard, work, &turns).await?;
            working.send_modify(|working| *working -= 1);
            let mut others = working.subscribe();
            while self.frozen.is_empty()
                && timeout(WAITING_PASS_EVERY, others.wait_for(|working| *working == 0)).await.is_err()
            {
                self.complete(shard, PassWork::Pass, &turns).await?;
            }
            Ok::<_, PassFailure>(report)
        }))
        .await?;
        self.follows_few_rows =
            work == PassWork::Pass && reports.iter().map(|it| it.rows).sum::<u64>() < FEW_ROWS;
        Ok(reports)
    }

    async fn complete(
        &self,
        shard: usize,
        work: PassWork,
        turns: &Mutex<()>,
    ) -> Result<PassReport, PassFailure> {
        let (ShardSender { node, endpoint }, wanted) = (&self.senders[shard], self.job.wanted);
        let mut request = PassRequest::default();
        (request.shard, request.node, request.work) = (shard as u32, Some(*node), work);
        request.frozen_index = self.frozen.get(shard).copied().unwrap_or(0);
        [request.drop_idempotency_keys, request.drop_leases, request.drop_streams] =
            [Unmovable::IdempotencyKeys, Unmovable::Leases, Unmovable::Streams]
                .map(|kind| wanted.drop.contains(&kind));
        let (keyspace, mut failing_since) = (self.job.target.client().keyspace(wanted.name), None);
        let is_shown = self.rows.borrow()[shard].is_none();
        loop {
            self.job.target.check_renewals()?;
            request.urgent = self.is_urgent(work);
            let turn = if request.urgent { None } else { Some(turns.lock().await) };
            let result =
                keyspace.continue_pass(self.number, &request).response_of(endpoint, REQUEST_WAIT).await;
            drop(turn);
            match result {
                Ok(response) => {
                    let report = response.into_result();
                    unmovable::check_reports(wanted.name, std::slice::from_ref(&report), wanted.drop)?;
                    if is_shown {
                        self.rows.borrow_mut()[shard] = Some((report.rows, report.rows_planned));
                        self.show();
                    }
                    if report.done && report.work == work {
                        return Ok(report);
                    }
                    if report.notes_percent > self.pace.get().notes_percent_max() {
                        self.hurry().await;
                    }
                    failing_since = None;
                }
                Err(error) => {
                    let failed = failing_since.get_or_insert_with(Instant::now).elapsed();
                    judge(&self.senders[shard], error, failed, !self.frozen.is_empty())?;
                    sleep((failed / 4).clamp(RETRY_AFTER.0, RETRY_AFTER.1)).await;
                }
            }
        }
    }

    fn show(&self) {
        let (mut state, rows) = (self.state.borrow_mut(), self.rows.borrow());
        let done: u64 = rows.iter().flatten().map(|(done, _)| done).sum();
        let planned: u64 = rows.iter().flatten().map(|(_, planned)| planned).sum();
        // A shard without a report counts as an average shard.
        state.rows = planned * rows.len() as u64 / rows.iter().flatten().count().max(1) as u64;
        state.rows_left = state.rows.saturating_sub(done);
        self.progress.show(done, state.rows, &survey::reshards::describe(&state));
        self.job.target.report(Some(*state));
    }
}

/// Fails unless a request can be repeated, after requests have failed for this time.
fn judge(
    ShardSender { node, endpoint }: &ShardSender,
    error: AttemptError,
    failed: Duration,
    is_paused: bool,
) -> Result<(), PassFailure> {
    let is_gone = match &error {
        AttemptError::Problem(problem) => keyspace::holders_in(&problem.detail).is_some(),
        _ => true,
    };
    if is_temporary(&error) && failed < if is_gone || is_paused { SILENCE_MAX } else { PATIENCE } {
        return Ok(());
    }
    let error = CallError::of_read_at(endpoint, error);
    if error.code() == Some("KEYSPACE_NOT_FOUND") {
        let message = "the reshard was cancelled, or another command has taken it over".to_owned();
        let failure = Failure { message, ..error.into() };
        return Err(PassFailure::Lost(failure.next("`quorate status` shows whether a reshard is running")));
    }
    let is_lost = error.is_temporary() || error.code() == Some("CONFLICT");
    let mut failure = Failure::from(error);
    failure.message = format!("at node {node}: {}", failure.message);
    Err(if is_lost { PassFailure::Lost(failure) } else { PassFailure::Final(failure) })
}
