//! The maximum age that a replica reports for its copy, while messages take seconds and all replicas accept writes. The
//! copy must have every write that was acknowledged longer ago.

use std::collections::BTreeMap;

use leaderless::{Change, Limits, Reply, Request};
use proptest::prelude::*;
use types::clock::VersionVector;
use values::{Body, Kind, Operation};

use crate::world::{Faults, World};

/// Writes are spread over several keys, so that values stay short.
const KEYS: u64 = 10;
/// Client timeout, long enough for every request to get a reply.
const PATIENCE_MS: u64 = 60_000;
/// The longest delay of a message, in milliseconds.
const DELAY_MS_MAX: u64 = 1_500;
/// Number of writes and reads.
const STEPS: u64 = 250;

fn name(key: u64) -> Vec<u8> {
    format!("key {key}").into_bytes()
}

/// Writes and reads every ten milliseconds. Returns how many reads reported an age.
fn suffer(mut world: World) -> u64 {
    // After one second, all replicas have heard from each other.
    world.run(1_000);
    let (mut asked, mut known_ms, mut aged) = (BTreeMap::new(), BTreeMap::new(), 0);
    for step in 0..STEPS {
        if step % 50 == 0 {
            let delay_ms = world.random.below(DELAY_MS_MAX);
            world.faults = Faults { delay_ms, loss: world.random.below(20), ..Faults::default() };
        }
        let (writer, reader) = (world.random.below(3) as usize, world.random.below(3) as usize);
        let after = VersionVector::default();
        let change = Change::Operate(vec![Operation::Insert { members: vec![step.to_be_bytes().to_vec()] }]);
        let write = Request::Change { key: name(step % KEYS), change, copies: 1, after: after.clone() };
        asked.insert(world.request(writer, write, PATIENCE_MS), step);
        asked.retain(|id, member| {
            let is_known = world.replies.contains_key(id);
            if is_known {
                known_ms.insert(*member, world.now_ms);
            }
            !is_known
        });
        let key = world.random.below(KEYS);
        let read = Request::Read { key: name(key), copies: 1, age_ms_max: None, after };
        let id = world.request(reader, read, PATIENCE_MS);
        let Ok(Reply::Value { value, age_ms, .. }) = &world.replies[&id] else {
            panic!("it is read at once")
        };
        if let Some(age_ms) = age_ms {
            aged += 1;
            let has = |member: u64| {
                value.as_ref().is_some_and(|value| match value.body() {
                    Body::Set(set) => set.contains(&member.to_be_bytes()),
                    other => panic!("not a set: {other:?}"),
                })
            };
            let is_old =
                |(member, at_ms): &(&u64, &u64)| *member % KEYS == key && *at_ms + age_ms < world.now_ms;
            let mut old = known_ms.iter().filter(is_old);
            let missed = old.find(|(member, _)| !has(**member));
            assert_eq!(missed, None, "{reader} says at {} that it is {age_ms} ms old", world.now_ms);
        }
        world.step();
    }
    aged
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(ProptestConfig::default().cases / 10))]

    #[test]
    fn a_copy_is_no_older_than_it_says(seed in any::<u64>()) {
        let aged = suffer(World::new(Kind::Set, 3, Limits::default(), seed));
        prop_assert!(aged > 0, "{} reads say how old they are", aged);
    }
}

#[cfg(feature = "planted")]
#[test]
fn the_planted_age_by_arrival_is_noticed() {
    use std::panic::{AssertUnwindSafe, catch_unwind};

    let fails = |seed: u64, is_planted: bool| {
        let run = || {
            let mut world = World::new(Kind::Set, 3, Limits::default(), seed);
            if is_planted {
                world.plant(types::Planted::AgeByArrival);
            }
            suffer(world)
        };
        catch_unwind(AssertUnwindSafe(run)).is_err()
    };
    let seeds: Vec<u64> = (0..20).filter(|seed| fails(*seed, true)).collect();
    println!("AgeByArrival: seeds {seeds:?}");
    assert!(seeds.len() >= 10, "it is noticed in {seeds:?} alone");
    assert!(!fails(seeds[0], false), "without the bug all is well");
}
