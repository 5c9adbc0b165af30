//! The commit across shards, on shards in memory whose steps the tests order.

mod convoys;
mod equivalence;
mod functions;
mod leases;
mod merged;
mod steps;

use std::collections::{BTreeMap, BTreeSet};

use keyspace::{
    Command, Effect, Expect, Fence, IdempotencyKey, IdempotencyTerms, LeaseCommand, Outcome, Terms, apply,
    apply_with,
    codec::{decode_outcome, encode_outcome},
    commit::{Age, AttemptId, CommitState, Plan, Premise, Step, StepOutcome, Vote},
    entry::encode_entry,
    idempotency::Retention,
};
use storage::{ReadRows, Row};
use types::{GroupId, LeaseId, LogPosition, Sharding, limits::CONVOY_SEATS};

use crate::memory::MemoryRows;

/// Two replicas of a shard. Only the first keeps its index of holds between entries.
#[derive(Default)]
struct Replicas {
    rows: MemoryRows,
    commits: CommitState,
    restarted: MemoryRows,
}

struct Shards {
    sharding: Sharding,
    replicas: Vec<Replicas>,
    term: u64,
    quota_bytes: Option<u64>,
    attempts: u64,
}

/// A prepared request.
struct Attempt {
    id: AttemptId,
    plan: Plan,
    votes: BTreeMap<u32, Vote>,
    premises: BTreeMap<u32, Premise>,
}

/// The Prepare for the parts that attempts have in a shard.
fn prepare_at(attempts: &[Attempt], shard: u32) -> Command {
    let parts = attempts.iter().filter_map(|own| Some((own.id, own.plan.parts.get(&shard)?.clone())));
    Step::prepare(Age::ZERO, parts.collect()).at(shard)
}

fn group(shard: u32) -> GroupId {
    GroupId::of_keyspace(1).shard(shard)
}

fn put(key: &[u8], value: &str, lease: Option<LeaseId>) -> Command {
    Command::Put { key: key.to_vec(), value: value.into(), expect: Expect::Anything, lease }
}

fn grant(id: LeaseId) -> Command {
    Command::Lease(LeaseCommand::Grant { id: Some(id), ttl_ms: 1_000, beside: Vec::new(), owner: None })
}

fn done(effect: Effect) -> Outcome {
    let Effect::Done { outcome, .. } = effect else { panic!("{effect:?}") };
    outcome
}

fn of_step(effect: Effect) -> StepOutcome {
    match done(effect) {
        Outcome::Step { outcome, .. } => *outcome,
        outcome => panic!("{outcome:?}"),
    }
}

impl Shards {
    fn new(shards: u32) -> Shards {
        let replicas = (0..shards).map(|_| Replicas::default()).collect();
        Shards { sharding: Sharding::xxh3(shards), replicas, term: 1, quota_bytes: None, attempts: 0 }
    }

    /// A key with a prefix in a shard.
    fn key(&self, prefix: &str, shard: u32) -> Vec<u8> {
        (100..1_000)
            .map(|number| format!("{prefix}{number}").into_bytes())
            .find(|key| self.sharding.shard_of(key) == shard)
            .unwrap()
    }

    fn rows(&self, shard: u32) -> &MemoryRows {
        &self.replicas[shard as usize].rows
    }

    fn get(&self, key: &[u8]) -> Option<Row> {
        let shard = self.sharding.shard_of(key);
        self.rows(shard).get(group(shard), key).unwrap()
    }

    /// Applies a command of one shard.
    fn log(&mut self, command: &Command, key: Option<&str>) -> Effect {
        let retention = Retention { ttl_ms: 1_000, keys_max: 1_000, automatic: None };
        let terms = Terms {
            once: key.map(|key| IdempotencyTerms {
                key: IdempotencyKey::new(key.into()).unwrap(),
                elapsed_ms: 0,
                retention,
            }),
            quota_bytes: self.quota_bytes,
            sharding: Some(self.sharding).filter(|sharding| command.concerns_guests(*sharding)),
            sees_paged_values: command
                .inners()
                .filter_map(Command::txn)
                .any(keyspace::Txn::may_read_paged_values),
            ..Terms::default()
        };
        let (shard, data) = (command.shard(self.sharding).unwrap(), encode_entry(&terms, command));
        let (group, Replicas { rows, commits, restarted }) =
            (group(shard), &mut self.replicas[shard as usize]);
        let position = LogPosition { index: rows.state(group).applied_index + 1, term: self.term };
        let effect = apply_with(rows, commits, group, position, &data).unwrap();
        assert_eq!(apply(restarted, group, position, &data).unwrap(), effect);
        let state = rows.state(group);
        assert_eq!(restarted.state(group), state);
        assert_eq!(rows.recount(group), (state.state_hash, state.keys, state.bytes));
        if let Some(Effect::Done { outcome, .. }) = &effect {
            assert_eq!(&decode_outcome(&encode_outcome(outcome)).unwrap(), outcome);
        }
        effect.unwrap()
    }

    /// Prepares a request across shards; `None` if a shard does not vote.
    fn prepare(&mut self, command: &Command, fence: Option<&Fence>) -> Option<Attempt> {
        self.prepare_under(std::slice::from_ref(command), fence)?.pop()
    }

    /// Prepares requests of one home as a convoy. Some of the attempts may lack votes.
    fn prepare_all(&mut self, commands: &[Command]) -> Option<Vec<Attempt>> {
        self.prepare_under(commands, None)
    }

    fn prepare_under(&mut self, commands: &[Command], fence: Option<&Fence>) -> Option<Vec<Attempt>> {
        self.attempts += CONVOY_SEATS;
        let mut attempts = Vec::from_iter((self.attempts..).zip(commands).map(|(number, command)| {
            let plan = Plan::of(command, fence, self.sharding, 0).unwrap().expect("the request spans shards");
            let id = AttemptId { group: group(plan.home), term: self.term, boot: 0, number };
            Attempt { id, plan, votes: BTreeMap::new(), premises: BTreeMap::new() }
        }));
        let mut shards = BTreeSet::from_iter(attempts.iter().flat_map(|own| own.plan.parts.keys().copied()));
        shards.remove(&attempts[0].plan.home);
        for shard in shards {
            let prepare = prepare_at(&attempts, shard);
            prepare.validate().unwrap();
            let effect = Some(self.log(&prepare, None)).filter(|effect| *effect != Effect::Held);
            let votes = match effect.map(of_step) {
                Some(StepOutcome::Voted(vote)) => vec![Some((vote, None))],
                Some(StepOutcome::VotedAll(all)) => {
                    all.into_iter().map(|own| own.map(|(vote, premise)| (vote, Some(premise)))).collect()
                }
                _ => {
                    attempts.iter().for_each(|attempt| self.release(attempt));
                    return None;
                }
            };
            let own = attempts.iter_mut().filter(|attempt| attempt.plan.parts.contains_key(&shard));
            for (attempt, (vote, premise)) in own.zip(votes).filter_map(|(own, vote)| Some((own, vote?))) {
                attempt.votes.insert(shard, vote);
                attempt.premises.extend(premise.map(|premise| (shard, premise)));
            }
        }
        Some(attempts)
    }

    fn decide(&mut self, attempt: &Attempt, key: Option<&str>) -> Effect {
        let Attempt { id, plan, votes, premises } = attempt;
        self.log(&plan.decide(*id, Age::ZERO, (votes, premises), key.is_some()), key)
    }

    /// Runs all steps after a Decide with this outcome, and returns the response.
    fn finish(&mut self, attempt: &Attempt, mut response: Outcome) -> Outcome {
        if let Outcome::Step { outcome, .. } = response.clone()
            && let StepOutcome::Decided { succeeded, own, decision } = *outcome
        {
            let mut assigned = BTreeMap::new();
            for (shard, finish) in decision.iter().flat_map(|decision| decision.finishes()) {
                let [first, second] = [(); 2].map(|()| of_step(self.log(&finish, None)));
                assert_eq!(first, second, "a repeated Finish returns the same numbers");
                let StepOutcome::Finished(Some(numbers)) = first else { panic!("{first:?}") };
                assigned.insert(shard, numbers);
            }
            response = attempt.plan.outcome(succeeded, own, attempt.votes.clone(), &assigned);
            self.log(&Step::Forget { decisions: vec![(attempt.id, assigned)] }.at(attempt.plan.home), None);
        }
        self.release(attempt);
        response
    }

    fn release(&mut self, attempt: &Attempt) {
        for shard in attempt.votes.keys() {
            self.log(&Step::Release { attempts: vec![attempt.id] }.at(*shard), None);
        }
    }

    fn commit(&mut self, attempt: &Attempt, key: Option<&str>) -> Outcome {
        let decided = done(self.decide(attempt, key));
        self.finish(attempt, decided)
    }

    fn spans(&self, command: &Command) -> bool {
        keyspace::commit::home(command, None, self.sharding, 0).unwrap().is_some()
    }

    /// Carries out any request that meets no hold.
    fn run(&mut self, command: &Command, key: Option<&str>) -> Outcome {
        if !self.spans(command) {
            return done(self.log(command, key));
        }
        let attempt = self.prepare(command, None).unwrap();
        self.commit(&attempt, key)
    }
}
