//! Values that are longer than a message and than a record of the log, and the limit of their growth.

use leaderless::{Change, Conditions, Limits, Reply, Request, RequestError};
use proptest::prelude::*;
use types::clock::VersionVector;
use values::{Body, Context, Kind, Operation, Refusal, Siblings};

use crate::world::{Faults, World};

fn change(world: &mut World, at: usize, key: &str, operation: Operation) -> u64 {
    let (change, after) = (Change::Operate(vec![operation]), VersionVector::default());
    world.request(at, Request::Change { key: key.into(), change, copies: 1, after }, 60_000)
}

fn siblings(world: &mut World, at: usize, key: &str) -> Siblings {
    let after = VersionVector::default();
    let id = world.request(at, Request::Read { key: key.into(), copies: 1, age_ms_max: None, after }, 1_000);
    let Some(Ok(Reply::Value { value, .. })) = world.replies.remove(&id) else { panic!("it is read") };
    match value.as_ref().map(|value| value.body()) {
        Some(Body::Siblings(siblings)) => siblings.clone(),
        _ => Siblings::default(),
    }
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(ProptestConfig::default().cases / 20))]

    #[test]
    fn long_values_and_their_neighbours_reach_every_replica(seed in any::<u64>()) {
        long_values_replicate(siblings_world(seed));
    }
}

/// A postponed write is between two of its pieces when the replicas first agree.
#[test]
fn the_pieces_of_a_postponed_write_are_removed() {
    long_values_replicate(siblings_world(16_688_198_756_267_644_365));
}

#[cfg(feature = "planted")]
#[test]
fn the_planted_drop_of_long_responses_is_noticed() {
    let fails = |seed: &u64| {
        let run = || {
            let mut world = siblings_world(*seed);
            world.plant(types::Planted::LongValueDropped);
            long_values_replicate(world);
        };
        std::panic::catch_unwind(run).is_err()
    };
    let seed = (0..100).find(fails).expect("the bug is noticed");
    long_values_replicate(siblings_world(seed));
}

fn siblings_world(seed: u64) -> World {
    World::new(Kind::Siblings, 3, Limits { window_bytes: 1_000, ..Limits::default() }, seed)
}

fn long_values_replicate(mut world: World) {
    world.conditions = Conditions { bytes_max: 4_000, ..Conditions::default() };
    for at in 0..3 {
        world.crash(at);
        world.start(at);
    }
    // A sync can end between two pieces of a record, and so can a checkpoint.
    world.syncs_overlap = true;
    world.faults = Faults { loss: 10, repeat: 10, delay_ms: 30, sync_ms: 30 };
    let mut asked = Vec::new();
    for number in 0..20_u8 {
        let at = world.random.below(3) as usize;
        let (key, bytes) =
            if number % 2 == 0 { ("long", 1 + world.random.below(9_000)) } else { ("short", 9) };
        let value = vec![number; bytes as usize];
        asked.push((change(&mut world, at, key, Operation::Assign { value: value.clone() }), key, value));
        for _ in 0..world.random.below(60) {
            world.step();
            let at = world.random.below(3) as usize;
            match world.random.below(60) {
                0..10 => world.checkpoint(at),
                10 => {
                    world.crash(at);
                    world.start(at);
                }
                _ => {}
            }
        }
    }
    world.run(1_000);
    for at in 0..3 {
        // The next record removes the pieces that a crash has left.
        change(&mut world, at, "last", Operation::Assign { value: vec![1] });
    }
    world.run(1_000);
    world.heal();
    world.run(1_000);
    for (id, key, value) in asked {
        let has_it = |at| siblings(&mut world, at, key).values().iter().any(|(_, own)| *own == value);
        let is_everywhere = (0..3).all(has_it);
        assert!(is_everywhere || !world.replies.contains_key(&id), "write {} is lost", value[0]);
    }
}

#[test]
fn a_key_with_many_long_siblings_accepts_only_writes_that_resolve_them() {
    let mut world = World::new(Kind::Siblings, 13, Limits::default(), 1);
    // Only the first replica merges all siblings, which saves time.
    world.sides = (0..13).collect();
    for at in 0..13 {
        change(&mut world, at, "k", Operation::Assign { value: vec![at as u8; 1_500_000] });
    }
    world.run(20);
    for at in 1..13 {
        world.sides[at] = 0;
        while siblings(&mut world, 0, "k").len() <= at {
            world.run(100);
        }
        world.crash(at);
    }
    let all = siblings(&mut world, 0, "k");
    let mut replace = |read: Context, value: Option<Vec<u8>>| {
        let id = change(&mut world, 0, "k", Operation::Replace { read, value });
        world.run(20);
        world.replies.remove(&id).expect("it is answered")
    };
    let one = Context::of(all.values()[0].0.dot);
    let refused = replace(one.clone(), Some(vec![1]));
    assert!(matches!(refused, Err(RequestError::Operation(Refusal::TooLarge { .. }))), "{refused:?}");
    assert!(replace(one, None).is_ok());
    assert!(replace(all.context(), Some(vec![1])).is_ok());
    assert_eq!(world.machines[0].replica.as_ref().expect("it runs").long_values(), None);
}
