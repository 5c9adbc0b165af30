//! One request across shards at the leader of its home: Prepare, Decide and Finish, in as many attempts as it needs.

use std::{collections::BTreeMap, slice, sync::Arc};

use keyspace::{
    Outcome,
    commit::{Age, Decision, Plan, StepOutcome},
};
use types::{
    Applied, ErrorCode, Problem, Receipt, contract::Ack, limits::CONVOY_SEATS, shard::NO_REVISION, unexpected,
};

use super::{Finishes, ShardLeader, finish_of, numbers_of, step_outcome, votes::Attempt};
use crate::{
    api::{Op, Reply, ReplyBody, Request},
    problems,
    request::{steps, streams::consumes},
};

/// Most time that a request keeps for its Decide and Finish, in milliseconds.
const RESERVED_MS_MAX: u64 = 1_000;
/// Pause after a Finish that has overtaken an earlier one of its convoy, in milliseconds. That Finish may be lost, and a
/// settler then repeats it only in its next round.
const EARLY_FINISH_PAUSE_MS: u64 = 50;

/// The facts with which a request across shards arrives at its home.
pub(crate) struct Arrival {
    pub request: Arc<Request>,
    pub plan: Plan,
    pub age: Age,
    pub boot: u64,
    /// A shard that is contended, or lacks a leader.
    pub first_shard: Option<u32>,
    /// Whether the cluster has convoys, and all shards of the request have leaders.
    pub may_share: bool,
    /// Whether the request appends to a stream with `ack = all`.
    pub has_all_stream: bool,
}

/// A request across shards.
pub(crate) struct Transaction {
    pub(super) home: ShardLeader,
    pub(super) request: Arc<Request>,
    pub(super) plan: Arc<Plan>,
    pub(super) age: Age,
    pub(super) boot: u64,
    /// The next attempt waits in this shard before it holds anything.
    pub(super) first_shard: Option<u32>,
    /// The end of the wait for votes.
    pub(super) votes_by_ms: u64,
    pub(super) deadline_ms: u64,
    /// See [`Plan::shared_keys`]; `None` if the request runs outside the convoys.
    pub(super) shared_keys: Option<Arc<[u64]>>,
    pub(super) has_all_stream: bool,
    /// Size of the largest convoy that the request may lead.
    pub(super) seats_max: u64,
    /// Whether the request has waited at its home for the keys of another request.
    pub(super) has_followed: bool,
}

impl Transaction {
    pub fn new(home: ShardLeader, arrival: Arrival) -> Transaction {
        let Arrival { request, plan, age, boot, first_shard, may_share, has_all_stream } = arrival;
        let deadline_ms = home.task.deadline_ms();
        Transaction {
            shared_keys: may_share.then(|| plan.shared_keys()).flatten().map(Arc::from),
            home,
            request,
            plan: Arc::new(plan),
            age,
            boot,
            first_shard,
            votes_by_ms: deadline_ms,
            deadline_ms,
            has_all_stream,
            seats_max: CONVOY_SEATS,
            has_followed: false,
        }
    }

    /// Carries out the request. `NOT_LEADER` means that it had no effect, and belongs to the next leader.
    pub async fn run(mut self) -> Result<Reply, Problem> {
        // The queue serves the oldest request. If requests could wait until their deadlines, an overloaded key would go
        // only to those without the time to use it.
        self.votes_by_ms -= (self.home.task.left_ms() / 5).min(RESERVED_MS_MAX);
        loop {
            self.home.task.set_deadline(self.votes_by_ms);
            let (mut attempt, voted) = match self.await_turn_at_home().await {
                Ok(()) => self.vote().await,
                Err(problem) => (self.begin(None), Err(problem)),
            };
            let result = self.conclude(&mut attempt, voted).await;
            self.end(attempt);
            let problem = match result {
                Ok(reply) => return Ok(self.name_shards(reply)),
                Err(problem) => problem,
            };
            if problem.applied != Applied::NotApplied {
                return Err(problem);
            }
            if self.home.read(|_| ()).await.is_none() && self.home.task.left_ms() > 0 {
                return Err(problems::not_leader(None));
            }
            if !steps::is_restart(&problem) {
                return Err(problem);
            }
            types::mark!("attempt_gave_way");
            types::planted!(if types::Planted::RestartLosesPlace.is_planted() {
                self.age = Age::at_ms(self.age.wall_ms() + 60_000);
            });
        }
    }

    /// Begins an attempt outside a convoy.
    pub(super) fn begin(&self, trip: Option<u64>) -> Attempt {
        let id = self.home.ledger.with(|ledger| ledger.begin(self.home.group, self.home.term, self.boot, 1));
        Attempt::new(id, self.age, self.plan.clone(), self.consumes(), trip)
    }

    fn end(&mut self, mut attempt: Attempt) {
        self.release(&mut attempt);
        self.home
            .ledger
            .with(|ledger| (ledger.running.remove(&attempt.id), ledger.undecided.remove(&attempt.id)));
        if let Some(trip) = attempt.trip {
            self.with_convoys(|convoys| convoys.end(trip));
        }
    }

    pub(super) fn consumes(&self) -> bool {
        self.request.options.consumes
            || matches!(&self.request.op, Op::Command(whole) | Op::Once(_, whole) if consumes(whole))
    }

    /// Waits until no older request needs the keys in the home, if the home is the request's first shard.
    async fn await_turn_at_home(&mut self) -> Result<(), Problem> {
        if self.first_shard.take_if(|shard| *shard == self.plan.home).is_none() {
            return Ok(());
        }
        // The queue answers a Decide without votes at the transaction's turn, and does not log it.
        let attempt = self.begin(None);
        let result = self.decide(&attempt, false).await;
        self.end(attempt);
        result.map(drop).or_else(|problem| if steps::is_restart(&problem) { Ok(()) } else { Err(problem) })
    }

    /// Decides and finishes an attempt.
    async fn conclude(
        &mut self,
        attempt: &mut Attempt,
        voted: Result<(), Problem>,
    ) -> Result<Reply, Problem> {
        let may_wait = self.home.task.left_ms() > 0;
        self.home.task.set_deadline(self.deadline_ms);
        if let Err(problem) = voted {
            return self.first_response(attempt, problem, may_wait).await;
        }
        types::planted!(if let Some(reply) = self.planted_refusal(attempt).await {
            return reply;
        });
        let decided = self.decide(attempt, true).await;
        self.home.ledger.with(|ledger| ledger.undecided.remove(&attempt.id));
        let Reply { body, receipt } = match decided {
            Ok(reply) => reply,
            Err(problem) => {
                // The Decide may still commit. The parts then wait for a settler.
                if problem.applied != Applied::NotApplied
                    && !types::has_bug!(types::Planted::ReleaseAfterUnknown.is_planted())
                {
                    attempt.unneeded.clear();
                }
                self.first_shard = Some(self.home.shard());
                return Err(problem);
            }
        };
        // A refusal, or the response to an earlier request with the same idempotency key.
        if !matches!(body, ReplyBody::Outcome(Outcome::Step { .. })) {
            return Ok(Reply { body, receipt });
        }
        let outcome = step_outcome(body);
        if outcome.as_ref().is_err_and(steps::is_restart) {
            self.note_wrong_guess(attempt.id);
        }
        let StepOutcome::Decided { succeeded, own, decision } = outcome? else {
            return Err(unexpected());
        };
        let (finishes, receipt) = match decision {
            Some(decision) => self.finish(attempt, &decision, receipt).await?,
            None => (Finishes::new(), receipt),
        };
        let outcome =
            self.plan.outcome(succeeded, own, std::mem::take(&mut attempt.votes), &numbers_of(&finishes));
        Ok(Reply { body: ReplyBody::Outcome(outcome), receipt })
    }

    /// The result of a request whose Prepare has failed. A retry needs only the home's idempotency record.
    async fn first_response(
        &mut self,
        attempt: &mut Attempt,
        problem: Problem,
        may_wait: bool,
    ) -> Result<Reply, Problem> {
        if steps::is_restart(&problem)
            || !matches!(self.request.op, Op::Once(..))
            || self.home.task.left_ms() == 0
        {
            return Err(problem);
        }
        // Without votes, the Decide cannot count a part.
        attempt.votes.clear();
        self.release(attempt);
        self.first_shard = Some(self.home.shard());
        match self.decide(attempt, true).await {
            Ok(reply) if reply.receipt.deduplicated => Ok(reply),
            // A restart waits for the decision of a first try, which holds the key.
            Err(found)
                if may_wait && steps::is_restart(&found) || found.code == ErrorCode::IdempotencyKeyReused =>
            {
                Err(found)
            }
            _ => Err(problem),
        }
    }

    async fn decide(&mut self, attempt: &Attempt, gives_way: bool) -> Result<Reply, Problem> {
        let key = if let Op::Once(key, _) = &self.request.op { Some(key) } else { None };
        let decide =
            self.plan.decide(attempt.id, attempt.age, (&attempt.votes, &attempt.premises), key.is_some());
        let op = match key {
            Some(key) => Op::Once(key.clone(), decide),
            None => Op::Command(decide),
        };
        let mut request = Request::new(self.home.keyspace.clone(), op);
        (request.options.ack, request.options.gives_way) = (self.request.options.ack, gives_way);
        request.options.consumes = self.request.options.consumes;
        request.options.session = self.request.options.session.clone();
        request.options.session.join(&attempt.session);
        self.home.task.call_at(self.home.group, request).await
    }

    /// Applies the parts that write. Returns their numbers, and the receipt of the whole request.
    async fn finish(
        &mut self,
        attempt: &mut Attempt,
        decision: &Decision,
        decided: Receipt,
    ) -> Result<(Finishes, Receipt), Problem> {
        attempt.unneeded.retain(|shard| !decision.writers.contains(shard));
        self.release(attempt);
        let mut open = BTreeMap::new();
        for &shard in &decision.writers {
            open.insert(self.send_finish(attempt, decision, &decided, shard)?, shard);
        }
        let (mut finishes, mut receipts) = (Finishes::new(), vec![decided]);
        while let Some((shard, result)) = self.home.next_result(&mut open).await {
            match result.and_then(finish_of) {
                Ok((assigned @ Some(_), receipt)) => {
                    finishes.insert(shard, assigned);
                    receipts.push(receipt);
                }
                Ok((None, _)) => {
                    return Err(steps::unfinished(&self.home.keyspace, shard, ErrorCode::Unavailable));
                }
                Err(problem) if problem.applied == Applied::Applied => return Err(problem),
                Err(problem) if steps::is_restart(&problem) => {
                    self.home.task.pause(EARLY_FINISH_PAUSE_MS).await;
                    if self.home.task.left_ms() == 0 {
                        return Err(steps::unfinished(
                            &self.home.keyspace,
                            shard,
                            ErrorCode::DeadlineExceeded,
                        ));
                    }
                    open.insert(self.send_finish(attempt, decision, &receipts[0], shard)?, shard);
                }
                Err(problem) => return Err(steps::unfinished(&self.home.keyspace, shard, problem.code)),
            }
        }
        self.home.ledger.with(|ledger| ledger.finished.insert(attempt.id, finishes.clone()));
        Ok((finishes, Receipt::of_all(receipts).expect("the Decide has a receipt")))
    }

    /// Returns the number of the step.
    fn send_finish(
        &mut self,
        attempt: &Attempt,
        decision: &Decision,
        decided: &Receipt,
        shard: u32,
    ) -> Result<u64, Problem> {
        let mut request = self.home.request(decision.finish(shard).ok_or_else(unexpected)?);
        request.options.ack =
            attempt.on_all_voters.contains(&shard).then_some(Ack::All).or(self.request.options.ack);
        if !types::has_bug!(types::Planted::FinishOmitsPositions.is_planted()) {
            request.options.session = decided.session.clone();
        }
        Ok(self.home.send(shard, request))
    }

    fn release(&mut self, attempt: &mut Attempt) {
        self.home.release(slice::from_mut(attempt));
    }

    fn name_shards(&self, mut reply: Reply) -> Reply {
        let mut shards = Vec::from_iter(self.plan.parts.keys().copied());
        shards.sort_by_key(|shard| *shard != self.plan.home);
        if let ReplyBody::Outcome(outcome) = &reply.body {
            reply.receipt.revision = Some(outcome.revision()).filter(|revision| *revision != NO_REVISION);
        }
        (reply.receipt.shards, reply.receipt.shard_numbers) =
            (Some(shards.len() as u32), Some(shards.into()));
        reply
    }

    #[cfg(feature = "planted")]
    async fn planted_refusal(&mut self, attempt: &Attempt) -> Option<Result<Reply, Problem>> {
        use keyspace::commit::{Step, Vote};

        let refusal = |vote: &Vote| vote.fenced.as_deref().or(vote.branches.then.refusal()).cloned();
        let refusal = attempt
            .votes
            .values()
            .find_map(refusal)
            .filter(|_| types::Planted::RefusalSkipsDecide.is_planted())?;
        let nothing = self.home.request(Step::Release { attempts: Vec::new() }.at(self.home.shard()));
        let reply = self.home.task.call_at(self.home.group, nothing).await;
        Some(reply.map(|reply| Reply { body: ReplyBody::Outcome(refusal), ..reply }))
    }
}
