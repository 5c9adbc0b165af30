//! Random histories of a queue with flow control. A plain model says how many jobs each key may start, and each take must
//! start exactly as many, shared fairly.

use std::collections::BTreeMap;

use fastrand::Rng;
use stream::consume::jobs::Job;
use stream::*;
use types::rows::StreamRow;

use super::{
    jobs::take,
    keyed::{add, cancel, change, fail, key, listed, queue, records, report, set},
    queues::{describe, restored},
    replica::{Replica, at},
};

const KEYS: [char; 5] = ['-', 'a', 'b', 'c', 'd'];
/// The parts of a token. A rate of `n` jobs a second adds `n` parts each millisecond.
const TOKEN: u64 = 1_000;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum State {
    ReadyAt(u64),
    Running,
    Dead,
}

#[derive(Clone, Copy, Default)]
struct Tenant {
    concurrency: Option<u32>,
    is_paused: bool,
    snoozed_until_ms: u64,
    spent: u64,
    failures: u32,
    probes: u32,
    probe_ms: u64,
}

struct Model {
    seed: u64,
    replica: Replica,
    concurrency: Option<u32>,
    limits: KeyLimits,
    /// The unfinished jobs, by offset.
    jobs: BTreeMap<u64, (char, State)>,
    tenants: BTreeMap<char, Tenant>,
    running: Vec<Job>,
    now_ms: u64,
}

impl Model {
    fn new(seed: u64, rng: &mut Rng) -> Model {
        let order = (rng.u32(0..4) == 0).then_some(true);
        let limits = KeyLimits {
            concurrency: (order.is_none() && rng.bool()).then(|| rng.u32(1..4)),
            rate: rng.bool().then(|| JobRate { jobs: rng.u32(1..6), per_s: 1 }),
            order,
            breaker: rng.bool().then(|| rng.u32(1..4)),
            is_paused: false,
        };
        // Every fourth queue is only fair, and so gives out jobs without labels.
        let limits = if seed.is_multiple_of(4) { KeyLimits::default() } else { limits };
        let concurrency = (rng.u32(0..3) == 0).then(|| rng.u32(2..8));
        let replica = queue(&[
            FlowChange::Fair(true),
            FlowChange::Concurrency(concurrency),
            FlowChange::KeyConcurrency(limits.concurrency),
            FlowChange::KeyRate(limits.rate),
            FlowChange::KeyOrder(limits.order),
            FlowChange::KeyBreaker(limits.breaker),
        ]);
        let tenants = BTreeMap::from(KEYS.map(|letter| (letter, Tenant::default())));
        Model {
            seed,
            replica,
            concurrency,
            limits,
            jobs: BTreeMap::new(),
            tenants,
            running: Vec::new(),
            now_ms: 0,
        }
    }

    fn states(&self, letter: char) -> impl Iterator<Item = (u64, State)> {
        self.jobs.iter().filter(move |(_, job)| job.0 == letter).map(|(offset, job)| (*offset, job.1))
    }

    fn running(&self, letter: char) -> u64 {
        self.states(letter).filter(|(_, state)| *state == State::Running).count() as u64
    }

    fn is_broken(&self, letter: char) -> bool {
        self.limits.breaker.is_some_and(|failures| self.tenants[&letter].failures >= failures)
    }

    /// The jobs of a key among which it may start some, and their number.
    fn startable(&self, letter: char) -> (Vec<u64>, u64) {
        let is_ordered = letter != '-' && self.limits.is_ordered();
        let first = self.states(letter).take(if is_ordered { 1 } else { usize::MAX });
        let ready = first.filter(|(_, state)| matches!(state, State::ReadyAt(ms) if *ms <= self.now_ms));
        let ready = Vec::from_iter(ready.map(|(offset, _)| offset));
        let (tenant, running, mut most) = (self.tenants[&letter], self.running(letter), ready.len() as u64);
        if letter == '-' {
            return (ready, most);
        }
        if let Some(limit) = tenant.concurrency.or(self.limits.concurrency) {
            most = most.min(u64::from(limit).saturating_sub(running));
        }
        if let Some(rate) = self.limits.rate {
            most = most.min((u64::from(rate.jobs) * TOKEN - tenant.spent) / TOKEN);
        }
        if self.is_broken(letter) {
            most = most.min(u64::from(running == 0 && tenant.probe_ms <= self.now_ms));
        }
        (ready, if tenant.is_paused || tenant.snoozed_until_ms > self.now_ms { 0 } else { most })
    }

    fn tenant(&mut self, letter: char) -> &mut Tenant {
        self.tenants.get_mut(&letter).unwrap()
    }

    fn delay_probe(&mut self, letter: char) {
        let attempt = self.tenants[&letter].probes + 1;
        let probe_ms = self.now_ms + Contract::default().backoff_ms(attempt, &RuleSet::Sixth.limits());
        self.tenant(letter).probe_ms = probe_ms;
    }

    fn close_breaker(&mut self, letter: char) {
        let tenant = self.tenant(letter);
        (tenant.failures, tenant.probes, tenant.probe_ms) = (0, 0, 0);
    }

    fn append(&mut self, rng: &mut Rng) {
        let mut letters = String::new();
        for _ in 0..rng.u32(1..4) {
            letters.push_str(&KEYS[rng.usize(..KEYS.len())].to_string().repeat(rng.usize(1..5)));
        }
        let (first, kind) = (describe(&self.replica).1.end, rng.u32(0..8));
        if kind < 2 {
            self.replica.end(self.replica.begin("t", &records(&letters)), kind == 1);
        } else {
            add(&self.replica, &letters);
        }
        if kind > 0 {
            self.jobs.extend((first..).zip(letters.chars().map(|letter| (letter, State::ReadyAt(0)))));
        }
    }

    fn take(&mut self, max: u64) {
        let seed = self.seed;
        let slots = self.concurrency.map_or(u64::MAX, |limit| u64::from(limit) - self.running.len() as u64);
        let startable: u64 = KEYS.iter().map(|letter| self.startable(*letter).1).sum();
        let (taken, mut served) = (take(&self.replica, max), Vec::new());
        assert_eq!(taken.len() as u64, max.min(slots).min(startable), "seed {seed}: {:?}", self.jobs);
        for job in &taken {
            let (offset, (letter, _)) = (job.record.offset, self.jobs[&job.record.offset]);
            let (ready, most) = self.startable(letter);
            assert!(most > 0 && ready.contains(&offset), "seed {seed}: job {offset} must wait");
            self.jobs.insert(offset, (letter, State::Running));
            if self.limits.rate.is_some() {
                self.tenant(letter).spent += TOKEN;
            }
            if self.is_broken(letter) {
                self.tenant(letter).probes += 1;
                self.delay_probe(letter);
            }
            // Jobs without a key may pass the keys.
            served.extend((letter != '-').then_some(letter));
        }
        let most_running = served.iter().map(|letter| self.running(*letter)).max().unwrap_or(0);
        for letter in KEYS.into_iter().filter(|letter| self.startable(*letter).1 > 0) {
            assert!(self.running(letter) + 1 >= most_running, "seed {seed}: {served:?} overtook {letter}");
        }
        self.running.extend(taken);
    }

    fn report(&mut self, number: usize, action: JobAction) {
        let job = self.running.swap_remove(number);
        let (offset, now_ms) = (job.record.offset, self.now_ms);
        let (letter, _) = self.jobs.remove(&offset).unwrap();
        let state = match action {
            JobAction::Ack => {
                self.close_breaker(letter);
                None
            }
            JobAction::Snooze { delay_ms } => Some(State::ReadyAt(now_ms + delay_ms)),
            JobAction::SnoozeKey { delay_ms } => {
                let tenant = self.tenant(letter);
                tenant.snoozed_until_ms = tenant.snoozed_until_ms.max(now_ms + delay_ms);
                Some(State::ReadyAt(now_ms + delay_ms))
            }
            JobAction::Fail { delay_ms, .. } => {
                self.tenant(letter).failures += u32::from(letter != '-');
                if self.is_broken(letter) {
                    self.delay_probe(letter);
                }
                delay_ms.map(|delay_ms| State::ReadyAt(now_ms + delay_ms))
            }
            JobAction::Reject { .. } => Some(State::Dead),
            _ => Some(State::ReadyAt(now_ms)),
        };
        self.jobs.extend(state.map(|state| (offset, (letter, state))));
        assert_eq!(report(&self.replica, &[job], action), [JobOutcome::Applied], "seed {}", self.seed);
    }

    fn pass(&mut self, ms: u64) {
        self.replica.pass(ms);
        self.now_ms += ms;
        let gained = self.limits.rate.map_or(0, |rate| ms * u64::from(rate.jobs));
        self.tenants.values_mut().for_each(|tenant| tenant.spent = tenant.spent.saturating_sub(gained));
    }

    fn return_dead(&mut self) {
        change(&self.replica, JobChange::Return { stream: at().stream, job: None }).unwrap();
        for (_, state) in self.jobs.values_mut().filter(|(_, state)| *state == State::Dead) {
            *state = State::ReadyAt(0);
        }
    }

    /// Labels all jobs, by the cancellation of a key that has none, and compares the list of keys.
    fn compare_keys(&self) {
        assert_eq!(cancel(&self.replica, 'z'), 0);
        let all = listed(&self.replica);
        for letter in KEYS {
            let own = all.iter().find(|state| state.key == key(letter));
            let shown = own.map_or((0, 0, false), |own| {
                (own.counts.sum(), own.counts[JobState::Running], own.reason == WaitReason::Worker)
            });
            let expected =
                (self.states(letter).count() as u64, self.running(letter), self.startable(letter).1 > 0);
            assert_eq!(shown, expected, "seed {}: {own:?}", self.seed);
        }
    }

    fn resume(&mut self, letter: char) {
        self.compare_keys();
        set(&self.replica, Some(letter), &[FlowChange::Paused(false), FlowChange::KeyConcurrency(None)]);
        let tenant = self.tenant(letter);
        *tenant = Tenant { spent: tenant.spent, ..Tenant::default() };
    }

    fn operate(&mut self, rng: &mut Rng) {
        let letter = KEYS[rng.usize(1..KEYS.len())];
        match rng.u32(0..7) {
            0 => {
                set(&self.replica, Some(letter), &[FlowChange::Paused(true)]);
                self.tenant(letter).is_paused = true;
            }
            1 if !self.limits.is_ordered() => {
                let limit = Some(rng.u32(1..5));
                set(&self.replica, Some(letter), &[FlowChange::KeyConcurrency(limit)]);
                self.tenant(letter).concurrency = limit;
            }
            2 => {
                let before = self.jobs.len();
                self.jobs.retain(|_, job| job.0 != letter || job.1 == State::Running);
                assert_eq!(
                    cancel(&self.replica, letter),
                    (before - self.jobs.len()) as u64,
                    "seed {}",
                    self.seed
                );
                self.resume(letter);
            }
            3 => self.return_dead(),
            4 => self.replica = restored(&self.replica),
            _ => self.resume(letter),
        }
    }

    /// Ends all pauses, and finishes all jobs.
    fn drain(&mut self) {
        KEYS[1..].iter().for_each(|letter| self.resume(*letter));
        self.return_dead();
        for _ in 0..self.jobs.len() + 5 {
            self.take(1_000);
            while !self.running.is_empty() {
                self.report(0, JobAction::Ack);
            }
            self.pass(1_000);
        }
    }
}

#[test]
fn each_take_starts_exactly_the_jobs_that_the_limits_allow() {
    for seed in 0..24 {
        let rng = &mut Rng::with_seed(seed);
        let mut model = Model::new(seed, rng);
        for _ in 0..300 {
            match rng.u32(0..20) {
                0..2 => model.append(rng),
                2..7 => model.take(rng.u64(1..9)),
                7..16 if !model.running.is_empty() => {
                    let delay_ms = rng.u64(0..3_000);
                    let action = match rng.u32(0..16) {
                        0..8 => JobAction::Ack,
                        8..12 => fail(delay_ms),
                        12 => JobAction::Release,
                        13 => JobAction::Snooze { delay_ms },
                        14 => JobAction::SnoozeKey { delay_ms },
                        _ => JobAction::Reject { error: "no".into() },
                    };
                    model.report(rng.usize(..model.running.len()), action);
                }
                19 => model.operate(rng),
                _ => model.pass(rng.u64(0..1_500)),
            }
            model.replica.check_invariants();
        }
        model.drain();
        assert_eq!((model.jobs.len(), model.replica.count_rows(StreamRow::JobKeys)), (0, 0), "seed {seed}");
    }
}
