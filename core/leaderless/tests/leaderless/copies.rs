//! Writes that wait for further copies.

use leaderless::{Change, Limits, Request};
use types::clock::VersionVector;
use values::{Kind, Operation};

use crate::world::World;

#[test]
fn a_copy_is_acknowledged_once_it_is_written_and_not_at_the_next_periodic_report() {
    let mut world = World::new(Kind::Counter, 3, Limits::default(), 1);
    world.run(1_000);
    world.crash(2);
    // Some periodic reports are sent while the second copy waits for its sync.
    world.faults.sync_ms = 20;
    for _ in 0..100 {
        let (key, change) = (b"n".to_vec(), Change::Operate(vec![Operation::Add { by: 1 }]));
        let request = Request::Change { key, change, copies: 2, after: VersionVector::default() };
        let (id, begun_ms) = (world.request(0, request, 3_000), world.now_ms);
        while !world.replies.contains_key(&id) {
            world.step();
        }
        assert!(world.replies[&id].is_ok());
        assert!(world.now_ms - begun_ms < 400, "a write took {} ms", world.now_ms - begun_ms);
    }
}
