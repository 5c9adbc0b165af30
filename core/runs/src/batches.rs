//! Applies operations on runs: those of one shard share their reads, and as few transactions as their sizes allow.
//!
//! Each operation has the outcome that it would have alone. A transaction whose compares fail is planned again from new
//! rows, and the operations of a refused transaction are tried one by one.

use std::collections::{BTreeMap, BTreeSet};

use keyspace::{Outcome, Txn, TxnOp, TxnResult};
use stream::{Refusal, TxnPart, limits::APPEND_RECORDS_MAX};
use types::{Applied, ErrorCode, Problem, Sharding, unexpected};

use crate::draft::{Changes, Draft, Planned, Stop};
use crate::joint::Footprint;
use crate::keys::{Part, RunKeys};
use crate::queue::{QUEUE_PREFIX, declare, puts_timer};
use crate::snapshot::{Missing, Snapshot};
use crate::store::{Store, branch_of, join, transact};

/// Size up to which operations share a transaction, in bytes: half of its limit.
const SHARED_BYTES_MAX: usize = types::limits::TXN_BYTES_MAX / 2;
/// Rounds in which operations share transactions. Afterwards, a busy run no longer delays the other runs.
const SHARED_ROUNDS: u32 = 3;
/// Rounds in which a missing stream counts as a queue that must be created.
const DECLARING_ROUNDS: u32 = 8;
/// Most rounds of a request. In each round that an operation loses, another change of its run succeeds.
const ROUNDS_MAX: u32 = 64;

/// An operation on a run, with its arguments.
pub(crate) type Planner<T, R> = fn(&mut Draft<'_>, &RunKeys, &T) -> Planned<R>;

/// The outcome of an operation; `None` if a compare of its user's transaction did not hold.
pub(crate) type Settled<R> = Result<Option<R>, Problem>;

/// Whether the first round reads the headers, or guesses that the runs do not exist.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Guess {
    Nothing,
    NewRuns,
}

/// Applies an operation to one run.
pub(crate) async fn apply_one<S: Store, T, R>(
    store: &S,
    item: (RunKeys, T),
    planner: Planner<T, R>,
) -> Result<R, Problem> {
    let items = [item];
    let mut outcomes = apply_all(store, &items, planner, Guess::Nothing).await?;
    outcomes.pop().ok_or_else(unexpected)
}

/// Applies an operation to several runs. After an error, it may be applied to some of them.
pub(crate) async fn apply_all<S: Store, T, R>(
    store: &S,
    items: &[(RunKeys, T)],
    planner: Planner<T, R>,
    guess: Guess,
) -> Result<Vec<R>, Problem> {
    let outcomes = apply_each(store, items, planner, guess).await;
    let is_untouched = outcomes.iter().all(|outcome| outcome.as_ref().is_err_and(Problem::retry_safe));
    let all: Result<Vec<R>, Problem> =
        outcomes.into_iter().map(|outcome| outcome?.ok_or_else(unexpected)).collect();
    all.map_err(|problem| if is_untouched { problem } else { after_effects(problem) })
}

/// The error of a request of which an earlier part may be applied.
pub(crate) fn after_effects(problem: Problem) -> Problem {
    Problem { applied: Applied::Unknown, ..problem }
}

/// Applies an operation to several runs, each of which succeeds or fails alone.
pub(crate) async fn apply_each<S: Store, T, R>(
    store: &S,
    items: &[(RunKeys, T)],
    planner: Planner<T, R>,
    guess: Guess,
) -> Vec<Settled<R>> {
    let sharding = store.sharding();
    let mut by_shard = BTreeMap::<u32, Vec<usize>>::new();
    for (number, (keys, _)) in items.iter().enumerate() {
        by_shard.entry(sharding.shard_of(keys.digest.as_bytes())).or_default().push(number);
    }
    let mut shards = Vec::new();
    for pending in by_shard.into_values() {
        let shard = Shard {
            items,
            planner,
            pending,
            alone: BTreeSet::new(),
            omits_timers: false,
            settled: Vec::new(),
        };
        shards.push(shard.settle(store, guess));
    }
    let mut settled: Vec<(usize, Settled<R>)> = join(shards).await.into_iter().flatten().collect();
    assert_eq!(settled.len(), items.len(), "each operation has one outcome");
    settled.sort_by_key(|(number, _)| *number);
    settled.into_iter().map(|(_, outcome)| outcome).collect()
}

/// The operations of one shard, by their places in `items`.
struct Shard<'a, T, R> {
    items: &'a [(RunKeys, T)],
    planner: Planner<T, R>,
    pending: Vec<usize>,
    /// The operations that share no transaction.
    alone: BTreeSet<usize>,
    /// Whether the keyspace has no room for timers. The search for lost wakeups then ends the waits, once they are overdue.
    /// A refusal would occupy all handlers, also those that could end other waits.
    omits_timers: bool,
    settled: Vec<(usize, Settled<R>)>,
}

/// The operations of one transaction. An outcome may rest on the earlier changes, so none counts before the write.
struct Batch<R> {
    changes: Changes,
    outcomes: Vec<(usize, Result<R, Problem>)>,
}

impl<R> Batch<R> {
    fn new() -> Batch<R> {
        Batch { changes: Changes::default(), outcomes: Vec::new() }
    }

    fn add(&mut self, number: usize, outcome: Result<R, Problem>, changes: Changes) {
        self.changes.absorb(changes);
        self.outcomes.push((number, outcome));
    }

    fn has_room(&self, changes: &Changes) -> bool {
        self.changes.bytes + changes.bytes <= SHARED_BYTES_MAX
            && self.changes.steps.len() + changes.steps.len() <= APPEND_RECORDS_MAX
    }
}

enum Written {
    Applied,
    /// The rows have changed since they were read, or a queue has just been created.
    Outdated,
    /// A compare of a user's transaction did not hold.
    Rejected,
    /// The transaction has timers, and has met a limit of streams.
    OutOfTimers,
}

impl<T, R> Shard<'_, T, R> {
    async fn settle<S: Store>(mut self, store: &S, guess: Guess) -> Vec<(usize, Settled<R>)> {
        for round in 0..ROUNDS_MAX {
            let mut snapshot = Snapshot::default();
            let is_guessed = round == 0 && guess == Guess::NewRuns;
            if is_guessed {
                for number in &self.pending {
                    snapshot.keys.insert(self.items[*number].0.part(Part::Header), None);
                }
            }
            if round == SHARED_ROUNDS {
                self.alone.extend(&self.pending);
            }
            // The operations whose rows do not fit into the snapshot.
            let mut later = Vec::new();
            let batches = loop {
                let mut missing = Missing::default();
                let batches = self.plan(store.wall_ms(), store.sharding(), &snapshot, &mut missing);
                if missing.is_empty() {
                    break batches;
                }
                drop(batches);
                if let Err(problem) = snapshot.load(store, missing).await {
                    if !snapshot.is_full() || self.pending.len() == 1 {
                        return self.fail(&problem, later);
                    }
                    later.extend(self.pending.split_off(self.pending.len() / 2));
                    snapshot = Snapshot::default();
                }
            };
            drop(snapshot);
            self.pending = later;
            let (mut writes, mut outcomes) = (Vec::new(), Vec::new());
            for mut batch in batches {
                batch.changes.steps.retain(|step| !(self.omits_timers && puts_timer(step)));
                writes.push(write(store, batch.changes, round < DECLARING_ROUNDS));
                outcomes.push(batch.outcomes);
            }
            for (written, outcomes) in join(writes).await.into_iter().zip(outcomes) {
                self.conclude(written, outcomes, is_guessed);
            }
            if self.pending.is_empty() {
                return self.settled;
            }
            self.pending.sort_unstable();
        }
        let message = format!("other requests have changed the run first, {ROUNDS_MAX} times");
        self.fail(&Problem::not_applied(ErrorCode::Overloaded, message, "send the request again"), Vec::new())
    }

    fn fail(mut self, problem: &Problem, later: Vec<usize>) -> Vec<(usize, Settled<R>)> {
        self.settled.extend(self.pending.iter().chain(&later).map(|number| (*number, Err(problem.clone()))));
        self.settled
    }

    /// The transactions of the pending operations. They are complete only if no row is missing.
    fn plan(
        &self,
        now_ms: u64,
        sharding: Sharding,
        snapshot: &Snapshot,
        missing: &mut Missing,
    ) -> Vec<Batch<R>> {
        let (mut batches, mut shared) = (Vec::new(), Batch::new());
        // The steps with users' writes stay apart from the other operations, which a user's conflict must not delay.
        let (mut joint, mut joint_keys) = (Batch::new(), BTreeSet::<Vec<u8>>::new());
        for &number in &self.pending {
            let (keys, arguments) = &self.items[number];
            let mut plan_after = |earlier: &Changes| {
                let mut draft = Draft::new(now_ms, snapshot, earlier, missing);
                match (self.planner)(&mut draft, keys, arguments) {
                    Ok(outcome) => Some((Ok(outcome), draft.own)),
                    Err(Stop::Refused(problem)) => Some((Err(problem), Changes::default())),
                    Err(Stop::Missing) => None,
                }
            };
            let Some((mut outcome, mut changes)) = plan_after(&shared.changes) else { continue };
            let needs_own = |changes: &Changes| changes.user.is_some() || self.alone.contains(&number);
            if !shared.outcomes.is_empty() && (needs_own(&changes) || !shared.has_room(&changes)) {
                let Some(planned) = plan_after(&Changes::default()) else { continue };
                (outcome, changes) = planned;
                if !needs_own(&changes) {
                    batches.push(std::mem::replace(&mut shared, Batch::new()));
                }
            }
            if !needs_own(&changes) {
                shared.add(number, outcome, changes);
                continue;
            }
            let shard = sharding.shard_of(keys.digest.as_bytes());
            if !self.alone.contains(&number)
                && let Some(footprint) = Footprint::of(&changes, |key| sharding.shard_of(key) == shard)
            {
                changes.bytes += footprint.user_bytes;
                if joint.has_room(&changes) && joint_keys.is_disjoint(&footprint.keys) {
                    joint_keys.extend(footprint.keys);
                    joint.add(number, outcome, changes);
                    continue;
                }
            }
            batches.push(Batch { changes, outcomes: vec![(number, outcome)] });
        }
        batches.extend([shared, joint]);
        batches
    }

    fn conclude(
        &mut self,
        written: Result<Written, Problem>,
        outcomes: Vec<(usize, Result<R, Problem>)>,
        is_guessed: bool,
    ) {
        let may_be_one = match &written {
            Ok(written) => matches!(written, Written::Rejected),
            Err(problem) => may_concern_one(problem),
        };
        // A full disk refuses a transaction before its compares, and a run that exists needs no write.
        if may_be_one && (outcomes.len() > 1 || is_guessed) {
            for (number, _) in outcomes {
                self.alone.insert(number);
                self.pending.push(number);
            }
            return;
        }
        for (number, outcome) in outcomes {
            match &written {
                Ok(Written::Applied) => self.settled.push((number, outcome.map(Some))),
                Ok(Written::Rejected) => self.settled.push((number, Ok(None))),
                Ok(Written::Outdated) => self.pending.push(number),
                Ok(Written::OutOfTimers) => {
                    self.omits_timers = true;
                    self.pending.push(number);
                }
                Err(problem) => self.settled.push((number, Err(problem.clone()))),
            }
        }
    }
}

/// Whether the other operations of a refused transaction may succeed without the operation that caused the refusal.
fn may_concern_one(problem: &Problem) -> bool {
    use ErrorCode::{Conflict, InvalidArgument, NoSpace, QuotaExceeded};
    problem.retry_safe() && matches!(problem.code, Conflict | InvalidArgument | NoSpace | QuotaExceeded)
}

/// Writes a transaction, and creates the queues that it lacks. Unless it `may_declare`, a missing stream is the user's own.
async fn write<S: Store>(store: &S, mut changes: Changes, may_declare: bool) -> Result<Written, Problem> {
    if !changes.has_writes() {
        return Ok(Written::Applied);
    }
    let mut user = changes.user.take();
    if let Some((txn, streams)) = user.take_if(|_| has_bug!(WritesOutsideStep))
        && !branch_of(transact(store, txn, streams).await?)?.0
    {
        return Ok(Written::Rejected);
    }
    let ends = std::mem::take(&mut changes.ends);
    let (mut txn, steps) = changes.into_txn();
    let has_timers = steps.iter().any(puts_timer);
    let mut streams = TxnPart::from(steps);
    if let Some((own, own_streams)) = user {
        // The result of this nested transaction says whose compare has failed.
        txn.otherwise.push(TxnOp::Txn(Txn { compares: txn.compares.clone(), ..Txn::default() }));
        txn.compares.extend(own.compares);
        txn.then.extend(own.then);
        streams.compares = own_streams.compares;
        streams.then.extend(own_streams.then);
    }
    let mut functions = BTreeSet::<String>::new();
    for step in &streams.then {
        functions.extend(step.stream().strip_prefix(QUEUE_PREFIX).map(str::to_owned));
    }
    let outcome = transact(store, txn, streams).await;
    if has_timers && matches!(outcome, Ok(Outcome::Stream { result: Err(Refusal::Limit { .. }), .. })) {
        return Ok(Written::OutOfTimers);
    }
    match outcome.and_then(branch_of) {
        Ok((true, _)) => {
            for (function, state) in ends {
                store.note_end(&function, state);
            }
            Ok(Written::Applied)
        }
        Ok((false, results)) if matches!(results.first(), Some(TxnResult::Txn { succeeded: true, .. })) => {
            Ok(Written::Rejected)
        }
        Ok((false, _)) => {
            types::mark!("run_write_conflicted");
            Ok(Written::Outdated)
        }
        Err(problem) if problem.code == ErrorCode::StreamNotFound && may_declare && !functions.is_empty() => {
            for function in &functions {
                declare(store, function).await?;
            }
            Ok(Written::Outdated)
        }
        Err(problem) => Err(problem),
    }
}
