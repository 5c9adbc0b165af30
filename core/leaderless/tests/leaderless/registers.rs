//! Registers that are set on several sides at the same time: every assignment that was answered is read in the end, or
//! was replaced by a change whose replica had seen it, or is listed as superseded.

use std::collections::{BTreeMap, BTreeSet};

use leaderless::{Change, LISTED_MAX, Limits, Reply, Request};
use proptest::prelude::*;
use types::clock::VersionVector;
use values::{Kind, Operation};

use crate::world::{Faults, World};

const KEYS: u64 = 4;
/// Client timeout, long enough for every request to get a reply.
const PATIENCE_MS: u64 = 60_000;

/// So small that replicas often have to compare values.
const SMALL: Limits = Limits {
    outbox_bytes_max: 1_000,
    window_bytes: 400,
    waiting_bytes_max: 1_500,
    answer_bytes: 400,
    requests_max: 1_000,
};

fn name(key: u64) -> Vec<u8> {
    format!("key {key}").into_bytes()
}

fn set(key: Vec<u8>, value: u64) -> Request {
    let operations = vec![Operation::Assign { value: value.to_string().into_bytes() }];
    Request::Change { key, change: Change::Operate(operations), copies: 1, after: VersionVector::default() }
}

fn delete(key: u64) -> Request {
    Request::Change { key: name(key), change: Change::Delete, copies: 1, after: VersionVector::default() }
}

/// Keys, each with a value that it was set to.
type Assignments = BTreeSet<(Vec<u8>, Vec<u8>)>;

/// The superseded writes that a replica lists, and the number of further writes.
fn listed(world: &World, at: usize) -> (Assignments, u64) {
    let machine = &world.machines[at];
    let replica = machine.replica.as_ref().unwrap();
    let (mut all, mut after) = (BTreeSet::new(), Vec::new());
    loop {
        let page = replica.superseded(&machine.rows, &after, 1_000).unwrap();
        all.extend(page.writes.iter().map(|(_, write)| (write.key.clone(), write.value.clone())));
        match page.writes.last().filter(|_| page.more) {
            Some((place, _)) => after.clone_from(place),
            None => return (all, page.dropped),
        }
    }
}

struct Run {
    world: World,
    /// By request: the replica, the key, and the value unless the request is a deletion.
    asked: BTreeMap<u64, (usize, u64, Option<u64>)>,
}

impl Run {
    fn new(machines: usize, seed: u64) -> Run {
        Run { world: World::new(Kind::Register, machines, SMALL, seed), asked: BTreeMap::new() }
    }

    fn suffer(&mut self, steps: u64) {
        for value in 0..steps {
            let world = &mut self.world;
            let random = &mut world.random;
            let (chance, at) = (random.below(200), random.below(world.machines.len() as u64) as usize);
            let key = random.below(KEYS);
            let answered = |(id, (of, ..)): (&u64, &(usize, u64, Option<u64>))| {
                *of != at || world.replies.contains_key(id)
            };
            match chance {
                0 => {
                    world.faults = Faults {
                        loss: world.random.below(40),
                        repeat: world.random.below(30),
                        delay_ms: world.random.below(300),
                        sync_ms: world.random.below(100),
                    };
                }
                1..4 => {
                    (0..world.sides.len()).for_each(|at| world.sides[at] = world.random.below(3) as usize)
                }
                4..6 => world.sides.fill(0),
                // Crash only a replica without waiting requests, so that the outcome of every request is known.
                6..9 if self.asked.iter().all(answered) => {
                    world.crash(at);
                    world.start(at);
                }
                9..12 => world.checkpoint(at),
                12..60 => {
                    let id = world.request(at, set(name(key), value), PATIENCE_MS);
                    self.asked.insert(id, (at, key, Some(value)));
                }
                60..64 => {
                    let id = world.request(at, delete(key), PATIENCE_MS);
                    self.asked.insert(id, (at, key, None));
                }
                _ => {}
            }
            world.step();
        }
    }

    fn check(&mut self) {
        self.world.heal();
        // The last requests may not have reached any log yet.
        self.world.run(500);
        self.world.heal();
        let context = |id: &u64| match &self.world.replies[id] {
            Ok(Reply::Changed { context, .. }) => context,
            other => panic!("it was answered {other:?}"),
        };
        let asked: Vec<_> =
            self.asked.iter().map(|(id, (_, key, value))| (*id, *key, *value, context(id).clone())).collect();
        for at in 0..self.world.machines.len() {
            let (listed, dropped) = listed(&self.world, at);
            assert_eq!(dropped, 0);
            for (key, value) in &listed {
                let is_it = |of: u64, made: Option<u64>| {
                    name(of) == *key && made.is_some_and(|made| made.to_string().as_bytes() == value)
                };
                assert!(
                    asked.iter().any(|(_, of, made, _)| is_it(*of, *made)),
                    "nobody wrote what is listed"
                );
            }
            for key in 0..KEYS {
                let request = Request::Read {
                    key: name(key),
                    copies: 1,
                    age_ms_max: None,
                    after: VersionVector::default(),
                };
                let id = self.world.request(at, request, 1_000);
                let Ok(Reply::Value { value, .. }) = &self.world.replies[&id] else { panic!("it is read") };
                let read = value.as_ref().map(|value| match value.body() {
                    values::Body::Register(register) => register.get().unwrap().to_vec(),
                    other => panic!("not a register: {other:?}"),
                });
                for (id, of, made, context) in asked.iter().filter(|(_, of, ..)| *of == key) {
                    let Some(made) = made.map(|made| made.to_string().into_bytes()) else { continue };
                    let saw_it = |(other, of, _, theirs): &(u64, u64, Option<u64>, VersionVector)| {
                        *of == key && other != id && context <= theirs
                    };
                    let known = read.as_ref() == Some(&made) || listed.contains(&(name(*of), made.clone()));
                    assert!(
                        known || asked.iter().any(saw_it),
                        "{} of key {key} was acknowledged, and went in silence",
                        made.escape_ascii()
                    );
                }
            }
        }
    }
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(ProptestConfig::default().cases / 10))]

    #[test]
    fn no_assignment_goes_in_silence(seed in any::<u64>(), machines in 2..6_usize) {
        let mut run = Run::new(machines, seed);
        run.suffer(1_000);
        run.check();
    }
}

#[test]
fn the_list_has_an_end_and_counts_what_is_beyond() {
    const MORE: u64 = 50;
    let mut world = World::new(Kind::Register, 3, Limits::default(), 1);
    world.run(1_000);
    world.sides = vec![0, 1, 1];
    for number in 0..LISTED_MAX + MORE {
        for at in 0..2 {
            world.request(at, set(name(number), number), PATIENCE_MS);
        }
        world.step();
    }
    world.heal();
    for at in 0..3 {
        let (listed, dropped) = listed(&world, at);
        assert_eq!((listed.len() as u64, dropped), (LISTED_MAX, MORE));
        assert!((MORE..LISTED_MAX + MORE).all(|number| listed.iter().any(|(key, _)| *key == name(number))));
    }
}

#[cfg(feature = "planted")]
#[test]
fn the_planted_silence_is_noticed() {
    use std::panic::{AssertUnwindSafe, catch_unwind};

    let fails = |seed: u64, is_planted: bool| {
        let run = || {
            let mut run = Run::new(3, seed);
            if is_planted {
                run.world.plant(types::Planted::SupersededInSilence);
            }
            run.suffer(1_000);
            run.check();
        };
        catch_unwind(AssertUnwindSafe(run)).is_err()
    };
    let seed = (0..20).find(|seed| fails(*seed, true)).expect("it is noticed");
    println!("SupersededInSilence: seed {seed}");
    assert!(!fails(seed, false), "without the bug all is well");
}
