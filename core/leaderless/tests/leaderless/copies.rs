//! Writes that wait for further copies.

use leaderless::{Change, Limits, Request};
use types::clock::VersionVector;
use values::{Kind, Operation};

use crate::world::World;

fn add(world: &mut World, at: usize, copies: u32) -> u64 {
    let (key, change) = (b"n".to_vec(), Change::Operate(vec![Operation::Add { by: 1 }]));
    world.request(at, Request::Change { key, change, copies, after: VersionVector::default() }, 3_000)
}

/// Time of the slowest of many writes that need a copy on machine 1. `each_step` runs while they wait.
fn slowest_write_ms(each_step: fn(&mut World)) -> u64 {
    let mut world = World::new(Kind::Counter, 3, Limits::default(), 1);
    world.run(1_000);
    world.crash(2);
    let write = |_| {
        let (id, begun_ms) = (add(&mut world, 0, 2), world.now_ms);
        while !world.replies.contains_key(&id) {
            each_step(&mut world);
            world.step();
        }
        assert!(world.replies[&id].is_ok());
        world.now_ms - begun_ms
    };
    (0..100).map(write).max().unwrap()
}

#[test]
fn a_copy_that_is_syncing_during_a_periodic_report_is_acknowledged_before_the_next() {
    let slowest_ms = slowest_write_ms(|world| world.faults.sync_ms = 20);
    assert!(slowest_ms < 400, "{slowest_ms}");
}

#[test]
fn a_busy_replica_acknowledges_a_copy_after_its_sync() {
    let slowest_ms = slowest_write_ms(|world| {
        world.syncs_overlap = true;
        add(world, 1, 1);
        add(world, 1, 1);
    });
    assert!(slowest_ms <= 50, "{slowest_ms}");
}
