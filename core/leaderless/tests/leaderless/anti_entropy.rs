//! The cost of comparing values. `KEYS=1000000 cargo test --profile sim -p leaderless anti_entropy -- --nocapture`
//! measures it with that many keys.

use leaderless::{Change, Limits, Request};
use types::clock::VersionVector;
use values::{Kind, Operation};

use crate::world::World;

fn set(world: &mut World, at: usize, key: u64, value: &str) {
    let change = Change::Operate(vec![Operation::Assign { value: value.as_bytes().to_vec() }]);
    let key = format!("user/{key:09}").into_bytes();
    world.request(at, Request::Change { key, change, copies: 1, after: VersionVector::default() }, 60_000);
}

#[test]
fn a_comparison_costs_what_differs() {
    let keys: u64 = std::env::var("KEYS").map_or(4_000, |keys| keys.parse().unwrap());
    // Nothing is kept for peers that are away, so that everything must be found by comparing.
    let limits = Limits { outbox_bytes_max: 0, requests_max: usize::MAX, ..Limits::default() };
    let mut world = World::new(Kind::Register, 2, limits, 1);
    world.run(1_000);
    world.sides = vec![0, 1];
    for key in 0..keys {
        set(&mut world, 0, key, "a value of some thirty bytes...");
        if key % 1_000 == 0 {
            world.step();
        }
    }
    world.run(1_000);
    world.bytes = 0;
    let filled_ms = world.heal();
    let (filled, data) = (world.bytes, keys * (14 + 31));

    world.sides = vec![0, 1];
    for number in 0..50 {
        set(&mut world, 0, number * (keys / 50), "changed on one side............");
        set(&mut world, 1, number * (keys / 50) + 7, "changed on the other side......");
    }
    world.run(1_000);
    world.bytes = 0;
    let healed_ms = world.heal();
    let healed = world.bytes;

    world.wipe(1);
    world.bytes = 0;
    let refilled_ms = world.heal();
    println!(
        "{keys} keys, {data} bytes of keys and values: 100 differences {healed} bytes in {healed_ms} ms; an empty replica \
         {filled} bytes in {filled_ms} ms, after a lost disk {} in {refilled_ms} ms",
        world.bytes
    );
    // One difference costs three groups of sixteen digests, the fingerprints of its neighbours, and its own value.
    assert!(healed < 100 * 1_200 + keys / 10, "{healed} bytes for 100 differences");
    assert!(world.bytes < 3 * data + 1_000_000, "{} bytes for {data}", world.bytes);
}

/// `FIELDS=40000 cargo test --profile sim -p leaderless anti_entropy::a_change -- --nocapture` measures the cost with
/// that many fields.
#[test]
#[allow(clippy::disallowed_methods, reason = "what it costs is measured, and decides nothing")]
fn a_change_of_a_large_map_costs_what_it_names() {
    let fields: usize = std::env::var("FIELDS").map_or(600, |fields| fields.parse().unwrap());
    let put = |field: usize, value: u8| Operation::Put {
        field: format!("field {field}").into_bytes(),
        value: vec![value; 16],
    };
    let mut costs = Vec::new();
    for in_parts in [false, true] {
        let mut world = World::new(Kind::Map, 3, Limits::default(), 1);
        if in_parts {
            (0..3).for_each(|at| world.keep_parts(at));
        }
        let change = |world: &mut World, at: usize, operations| {
            let (key, after) = (b"map".to_vec(), VersionVector::default());
            let change = Change::Operate(operations);
            world.request(at, Request::Change { key, change, copies: 1, after }, 60_000)
        };
        world.run(1_000);
        // Each replica writes a third of the fields while partitioned, since one replica alone may not accept so many.
        world.sides = vec![0, 1, 2];
        for at in 0..3 {
            let own: Vec<usize> = (0..fields).filter(|field| field % 3 == at).collect();
            own.chunks(10_000).for_each(|some| {
                change(&mut world, at, some.iter().map(|field| put(*field, b'a')).collect());
            });
            world.step();
        }
        world.heal();
        let (before, began) = (world.machines[0].rows.written, std::time::Instant::now());
        let changes = 30;
        for field in 0..changes {
            let id = change(&mut world, 0, vec![put(field, b'b')]);
            world.run(100);
            assert!(world.replies[&id].is_ok());
        }
        let each_us = began.elapsed().as_micros() as usize / changes;
        let bytes = (world.machines[0].rows.written - before) / changes;
        println!(
            "{fields} fields, in parts: {in_parts}: a change writes {bytes} bytes, and takes three replicas {each_us} us"
        );
        world.heal();
        costs.push(bytes);
    }
    assert!(
        costs[0] > 20 * fields && costs[1] < 1_000,
        "{costs:?} bytes for a change of one of {fields} fields"
    );
}
