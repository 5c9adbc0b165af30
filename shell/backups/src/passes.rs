//! One request's work on a pass of a live reshard: it lets an old shard's sender read, and sends its batches.

use std::time::Duration;

use futures_util::future::{BoxFuture, join_all};
use keyspace::{
    Command, QueryAnswer, Restore,
    reshard::passes::{Batch, PassError, PassStep, StepVerdict},
};
use node::{Op, Options, ReplyBody, Request, senders::SenderLoan};
use types::{
    Applied, ErrorCode, Problem,
    contract::{Ack, Read},
    limits::{LEASE_KEYS_MAX, LEASES_MAX, SHARDS_MAX},
    shard::client_name,
    unexpected,
};

use crate::{calls::NodeCalls, pacing::Pacing};

/// Most changes of a server's batch. Clients' writes wait while a replica applies one. Each batch takes a commit, so
/// smaller batches lengthen the copy.
pub const BATCH_CHANGES: usize = 256;
/// Most rows that a sender visits between two pauses. They take about as long as one write.
const ROWS_PER_ROUND: u64 = 1_024;
/// Time after which a batch with expiries is sent again with the present clock. G-DEADLINE allows a delay of 1 s.
const CLOCK_AGE_MAX: Duration = Duration::from_millis(250);

/// The bounds of one request's work, by [`NodeCalls::now`].
#[derive(Clone, Copy, Debug)]
pub struct PassBudget {
    /// A time at or after the beginning of the loan. An earlier time would let deadlines come early.
    pub lent_at: Duration,
    /// The time from which the request begins no further round.
    pub until: Duration,
    /// The deadline of its batches.
    pub deadline: Duration,
    /// Whether all new shards get batches at once, without pauses. Otherwise the sender yields to clients: about one
    /// batch is in flight, and pauses follow it.
    pub is_urgent: bool,
}

/// Continues a sender's work until it is done, or the time is up. The future blocks on the disk.
///
/// # Errors
/// After `CONFLICT` and `CORRUPT`, the sender has ended. After any other error, a later request continues its work.
pub fn continue_pass<'a>(
    node: &'a dyn NodeCalls,
    loan: &'a mut SenderLoan,
    budget: PassBudget,
) -> BoxFuture<'a, Result<(), Problem>> {
    Box::pin(async move {
        let mut pass = PassWork { node, loan, budget, pacing: Pacing::default() };
        while !pass.is_done() {
            let begun = node.now();
            pass.round().await?;
            if !budget.is_urgent && !pass.is_done() {
                pass.rest(begun).await;
            }
            if node.now() >= budget.until {
                break;
            }
        }
        Ok(())
    })
}

struct PassWork<'a> {
    node: &'a dyn NodeCalls,
    loan: &'a mut SenderLoan,
    budget: PassBudget,
    pacing: Pacing,
}

impl PassWork<'_> {
    fn is_done(&mut self) -> bool {
        self.loan.sender().progress().is_done
    }

    /// Pauses after a round that has begun at this time.
    async fn rest(&mut self, begun: Duration) {
        let ended = self.node.now();
        if let Some(pause) = self.pacing.after_round(ended.saturating_sub(begun)) {
            self.node.sleep(pause).await;
            self.pacing.on_paused(self.node.now().saturating_sub(ended));
        }
    }

    /// The old shard's clock.
    fn clock_ms(&self) -> u64 {
        self.loan.clock_ms + self.node.now().saturating_sub(self.budget.lent_at).as_millis() as u64
    }

    fn time_left(&self) -> Duration {
        self.budget.deadline.saturating_sub(self.node.now())
    }

    /// Sends a batch. Its wait for a leader would postpone its expiries, so such a batch waits only briefly each time.
    async fn send(&self, shard: u32, batch: Batch) -> Result<ReplyBody, Problem> {
        let mut patience = if batch.has_expiries() { CLOCK_AGE_MAX } else { self.time_left() };
        loop {
            let (begun, step) =
                (self.node.now(), PassStep::Batch(Batch { clock_ms: self.clock_ms(), ..batch.clone() }));
            let op = Op::Command(Command::Restore { shard, restore: Restore::Pass(step) });
            let options = Options { ack: Some(Ack::Quorum), ..Options::default() };
            let is_last = patience >= self.time_left();
            let reply = self.call(&self.loan.successor, op, options, patience.min(self.time_left())).await;
            let has_waited = self.node.now().saturating_sub(begun) >= patience / 2;
            match reply {
                // A slow shard must get the time to confirm a batch.
                Err(problem) if has_waited && !is_last => {
                    patience *= if problem.applied == Applied::NotApplied { 1 } else { 2 }
                }
                reply => return reply,
            }
        }
    }

    async fn call(
        &self,
        keyspace: &str,
        op: Op,
        options: Options,
        time_limit: Duration,
    ) -> Result<ReplyBody, Problem> {
        let time_limit = time_limit.max(Duration::from_millis(1));
        let request = Request { keyspace: keyspace.to_owned(), op, options };
        Ok(self.node.request(request, time_limit, Some(client_name(keyspace))).await?.body)
    }

    async fn round(&mut self) -> Result<(), Problem> {
        if self.loan.sender().needs_stream_clock().map_err(|error| self.loan.fail(error.into()))? {
            let clock_ms = self.first_shard_clock_ms().await?;
            self.loan.sender().follow_stream_clock(clock_ms).map_err(|error| self.loan.fail(error.into()))?;
        }
        let in_flight = if self.budget.is_urgent { SHARDS_MAX as usize } else { 1 };
        self.loan.sender().work(ROWS_PER_ROUND, in_flight).map_err(|error| self.loan.fail(error))?;
        let sent_at = self.node.now();
        let clock_ms = self.clock_ms();
        let batches = self.loan.sender().batches(clock_ms, in_flight);
        let this = &*self;
        let send = |(shard, batch)| async move {
            let reply = this.send(shard, batch).await;
            (shard, reply, this.node.now().saturating_sub(sent_at))
        };
        let mut result = Ok(());
        for (shard, reply, took) in join_all(batches.into_iter().map(send)).await {
            self.pacing.on_batch(shard, took);
            match reply.and_then(ReplyBody::into_outcome) {
                Ok(outcome) => self.follow(shard, StepVerdict::of(&outcome))?,
                Err(problem) => result = Err(Problem { applied: Applied::Unknown, ..problem }),
            }
        }
        result
    }

    fn follow(&mut self, shard: u32, verdict: StepVerdict) -> Result<(), Problem> {
        let error = match verdict {
            StepVerdict::Applied => {
                self.loan.sender().confirm(shard);
                return Ok(());
            }
            StepVerdict::Refused => {
                PassError::Outdated("a new shard expects another sender or batch, as after a restart")
            }
            StepVerdict::Differs => {
                PassError::Differs(format!("new shard {shard} has other rows than it was sent"))
            }
            StepVerdict::TooManyLeases => {
                let message = format!("new shard {shard} would have more than {LEASES_MAX} leases");
                return Err(Problem::not_applied(ErrorCode::InvalidArgument, message, "use more shards"));
            }
            StepVerdict::TooManyLeaseKeys(id) => {
                let message =
                    format!("lease {id} would have more than {LEASE_KEYS_MAX} keys in new shard {shard}");
                let next_step = "use more shards, move keys to other leases, or pass --drop leases";
                return Err(Problem::not_applied(ErrorCode::InvalidArgument, message, next_step));
            }
        };
        Err(self.loan.fail(error))
    }

    async fn first_shard_clock_ms(&self) -> Result<u64, Problem> {
        let options = Options { shard: Some(0), read: Some(Read::Strong), ..Options::default() };
        let query = Op::Query(keyspace::Query::Stream(stream::Query::Clock));
        match self.call(client_name(&self.loan.successor), query, options, self.time_left()).await? {
            ReplyBody::Answer(QueryAnswer::Stream {
                result: Ok(stream::Answer::Clock(clock_ms)), ..
            }) => Ok(clock_ms),
            _ => Err(unexpected()),
        }
    }
}
