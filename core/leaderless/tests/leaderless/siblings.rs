//! Siblings that clients write and resolve on several sides of a partition at once. Every acknowledged write exists in
//! the end, unless a client that had read it wrote a replacement. A replaced write never comes back.

use std::collections::{BTreeMap, BTreeSet};

use leaderless::{Change, Limits, Reply, Request, RequestError};
use proptest::prelude::*;
use types::clock::VersionVector;
use values::{Body, Context, Kind, Operation, SIBLINGS_MAX, Value};

use crate::world::{Faults, World};

const KEYS: u64 = 3;
const CLIENTS: usize = 5;
const PATIENCE_MS: u64 = 3_000;

/// So small that replicas often have to compare values.
const SMALL: Limits = Limits {
    outbox_bytes_max: 1_000,
    window_bytes: 400,
    waiting_bytes_max: 1_500,
    answer_bytes: 400,
    requests_max: 1_000,
};

/// Result of a client's read of a key.
#[derive(Clone, Debug, Default)]
struct ReadResult {
    context: Context,
    values: BTreeSet<u64>,
}

#[derive(Clone, Debug)]
enum PendingRequest {
    Read(u64),
    Write(u64),
}

#[derive(Clone, Debug, Default)]
struct Client {
    shown: BTreeMap<u64, ReadResult>,
    waits_for: Option<(u64, PendingRequest)>,
}

struct Run {
    world: World,
    clients: Vec<Client>,
    next: u64,
    /// Every write that may have happened: its key, and the values that its client had read.
    written: BTreeMap<u64, (u64, BTreeSet<u64>)>,
    acknowledged: BTreeSet<u64>,
}

fn name(key: u64) -> Vec<u8> {
    format!("key {key}").into_bytes()
}

fn shown(value: Option<&Value>) -> ReadResult {
    let Some(value) = value else { return ReadResult::default() };
    let Body::Siblings(siblings) = value.body() else { panic!("they are siblings") };
    let number = |bytes: &[u8]| String::from_utf8_lossy(bytes).parse().unwrap();
    let values = siblings.values().into_iter().map(|(_, value)| number(value)).collect();
    ReadResult { context: siblings.context(), values }
}

impl Run {
    fn new(machines: usize, seed: u64) -> Run {
        Run {
            world: World::new(Kind::Siblings, machines, SMALL, seed),
            clients: vec![Client::default(); CLIENTS],
            next: 1,
            written: BTreeMap::new(),
            acknowledged: BTreeSet::new(),
        }
    }

    fn ask(&mut self, client: usize) {
        let random = &mut self.world.random;
        let (at, key) = (random.below(self.world.machines.len() as u64) as usize, random.below(KEYS));
        let what = random.below(10);
        if self.world.machines[at].replica.is_none() {
            return;
        }
        if what < 4 {
            let after = VersionVector::default();
            let request = Request::Read { key: name(key), copies: 1, age_ms_max: None, after };
            let id = self.world.request(at, request, PATIENCE_MS);
            self.clients[client].waits_for = Some((id, PendingRequest::Read(key)));
            return;
        }
        let value = self.next;
        self.next += 1;
        let bytes = value.to_string().into_bytes();
        // Some clients have read nothing, or send no context.
        let read = match self.clients[client].shown.get(&key) {
            Some(shown) if what < 9 => shown.clone(),
            _ => ReadResult::default(),
        };
        let operation = match read.context.is_empty() {
            true => Operation::Assign { value: bytes },
            false => Operation::Replace { read: read.context.clone(), value: Some(bytes) },
        };
        let mut after = VersionVector::default();
        read.context.dots().for_each(|dot| after.add(dot).unwrap());
        let change = Change::Operate(vec![operation]);
        let id =
            self.world.request(at, Request::Change { key: name(key), change, copies: 1, after }, PATIENCE_MS);
        self.written.insert(value, (key, read.values));
        self.clients[client].waits_for = Some((id, PendingRequest::Write(value)));
    }

    fn turn(&mut self, client: usize) {
        let Some((id, asked)) = self.clients[client].waits_for.clone() else { return self.ask(client) };
        let Some(reply) = self.world.replies.get(&id).cloned() else {
            // The request's replica crashed: the outcome stays unknown.
            if self.world.random.percent(2) {
                self.clients[client].waits_for = None;
            }
            return;
        };
        self.clients[client].waits_for = None;
        match (asked, reply) {
            (PendingRequest::Read(key), Ok(Reply::Value { value, .. })) => {
                self.clients[client].shown.insert(key, shown(value.as_ref()));
            }
            (PendingRequest::Write(value), Ok(Reply::Changed { .. })) => {
                self.acknowledged.insert(value);
            }
            (PendingRequest::Write(value), Err(RequestError::Behind { .. } | RequestError::Operation(_))) => {
                self.written.remove(&value);
            }
            (_, Err(RequestError::LogSlow)) => {}
            (asked, reply) => panic!("{asked:?} was answered {reply:?}"),
        }
    }

    fn suffer(&mut self, steps: u64) {
        for _ in 0..steps {
            (0..CLIENTS).for_each(|client| self.turn(client));
            let world = &mut self.world;
            let (chance, at) =
                (world.random.below(400), world.random.below(world.machines.len() as u64) as usize);
            match chance {
                0..3 => {
                    world.faults = Faults {
                        loss: world.random.below(40),
                        repeat: world.random.below(30),
                        delay_ms: world.random.below(300),
                        sync_ms: world.random.below(100),
                    };
                }
                3..6 => {
                    (0..world.sides.len()).for_each(|at| world.sides[at] = world.random.below(3) as usize)
                }
                6..9 => world.sides.fill(0),
                9..13 if world.machines[at].replica.is_some() => world.crash(at),
                9..16 if world.machines[at].replica.is_none() => world.start(at),
                16..20 => world.checkpoint(at),
                _ => {}
            }
            world.step();
        }
    }

    fn check(&mut self) {
        // The last requests may not have reached any log yet.
        self.world.heal();
        self.world.run(PATIENCE_MS + 500);
        self.world.heal();
        (0..CLIENTS).for_each(|client| {
            if self.clients[client].waits_for.is_some() {
                self.turn(client);
            }
        });
        let mut beside = 0;
        for key in 0..KEYS {
            let after = VersionVector::default();
            let request = Request::Read { key: name(key), copies: 1, age_ms_max: None, after };
            let id = self.world.request(0, request, 1_000);
            let Ok(Reply::Value { value, .. }) = &self.world.replies[&id] else { panic!("it is read") };
            let shown = shown(value.as_ref()).values;
            beside += shown.len().saturating_sub(1) as u64;
            assert!(shown.len() <= SIBLINGS_MAX * self.world.machines.len());
            for value in &shown {
                assert!(self.written.get(value).is_some_and(|(of, _)| *of == key), "nobody wrote {value}");
            }
            for value in self.acknowledged.iter().filter(|value| self.written[value].0 == key) {
                let replaced = self.written.values().any(|(_, read)| read.contains(value));
                assert!(
                    shown.contains(value) || replaced,
                    "{value} was acknowledged and never read, and is gone"
                );
                let back = self.written[value].1.iter().find(|read| shown.contains(read));
                assert_eq!(back, None, "{value} took its place, and it is there");
            }
        }
        let status = self.world.machines[0].replica.as_ref().unwrap().status();
        assert_eq!(status.siblings, beside);
    }
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(ProptestConfig::default().cases / 10))]

    #[test]
    fn no_sibling_is_lost_unread(seed in any::<u64>(), machines in 2..5_usize) {
        let mut run = Run::new(machines, seed);
        run.suffer(1_000);
        run.check();
    }
}

#[cfg(feature = "planted")]
#[test]
fn the_planted_disregard_of_contexts_is_noticed() {
    use std::panic::{AssertUnwindSafe, catch_unwind};

    let fails = |seed: u64, is_planted: bool| {
        let run = || {
            let mut run = Run::new(3, seed);
            if is_planted {
                run.world.plant(types::Planted::ContextIgnored);
            }
            run.suffer(1_000);
            run.check();
        };
        catch_unwind(AssertUnwindSafe(run)).is_err()
    };
    let seed = (0..20).find(|seed| fails(*seed, true)).expect("it is noticed");
    println!("ContextIgnored: seed {seed}");
    assert!(!fails(seed, false), "without the bug all is well");
}
