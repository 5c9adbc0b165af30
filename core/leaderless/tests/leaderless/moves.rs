//! A group whose holders move from the machines 0, 1 and 2 to the machines 2, 3 and 4.

use leaderless::{Change, Conditions, CopyCounts, Limits, Placement, Replica, Reply, Request, RequestError};
use types::{NodeId, ReplicaId, clock::VersionVector, topology::Holders};
use values::{Kind, Operation};

use crate::world::World;

const ALL: [usize; 5] = [0, 1, 2, 3, 4];

fn placement(at: usize, generation: u64) -> Placement {
    let (old, new) = ([0, 1, 2].map(NodeId).to_vec(), [2, 3, 4].map(NodeId).to_vec());
    let holders = match generation {
        0 => Holders::fixed(old),
        1 => Holders { generation, current: new, outgoing: old, needs_all_outgoing: false },
        _ => Holders { generation, ..Holders::fixed(new) },
    };
    let own = NodeId(at as u64);
    let peers = (0..5).map(NodeId).filter(|node| *node != own);
    Placement {
        own,
        holders,
        peers: peers.clone().map(types::Replica::founder).collect(),
        writers: peers.filter(|node| node.0 < 3 || generation > 0).collect(),
        is_first_holder: at < 3,
    }
}

fn follow(world: &mut World, machines: &[usize], generation: u64) {
    machines.iter().for_each(|at| world.place(*at, placement(*at, generation)));
}

/// Three holders and two learners, on these sides of a partition.
fn before_the_move(sides: [usize; 5]) -> World {
    let mut world = World::new(Kind::Counter, 5, Limits::default(), 1);
    world.sides = sides.to_vec();
    follow(&mut world, &ALL, 0);
    world.run(1_000);
    world
}

fn replica(world: &mut World, at: usize) -> &mut Replica {
    world.machines[at].replica.as_mut().unwrap()
}

fn add(copies: u32) -> Request {
    let change = Change::Operate(vec![Operation::Add { by: 1 }]);
    Request::Change { key: b"n".to_vec(), change, copies, after: VersionVector::default() }
}

fn read(copies: u32, age_ms_max: Option<u64>) -> Request {
    Request::Read { key: b"n".to_vec(), copies, age_ms_max, after: VersionVector::default() }
}

fn run(world: &mut World, at: usize, request: Request) -> Result<Reply, RequestError> {
    let id = world.request(at, request, 4_000);
    world.run(4_200);
    world.replies.remove(&id).unwrap()
}

#[test]
fn learners_copy_the_data_but_count_for_nothing() {
    let mut world = before_the_move([0, 1, 1, 0, 0]);
    assert_eq!(run(&mut world, 0, add(2)), Err(RequestError::FewCopies { copies: 1, asked: 2 }));
    let learner = replica(&mut world, 3);
    assert_eq!(learner.status().keys, 1);
    assert!(!learner.serves() && !learner.has_caught_up());
    world.sides = vec![0, 0, 0, 0, 1];
    world.run(2_000);
    assert!(replica(&mut world, 3).has_caught_up() && !replica(&mut world, 3).serves());
    world.sides = vec![0, 0, 0, 1, 1];
    world.run(4_000);
    assert!(run(&mut world, 1, read(1, Some(1_000))).is_ok(), "absent learners delay no bounded read");
}

#[test]
fn a_quorum_during_the_move_has_both_majorities() {
    let mut world = before_the_move([0, 0, 0, 1, 1]);
    follow(&mut world, &ALL, 1);
    assert!(matches!(run(&mut world, 0, add(2)), Err(RequestError::FewCopies { .. })));
    assert!(matches!(run(&mut world, 0, read(2, None)), Err(RequestError::FewAnswers { .. })));
    world.sides = vec![1, 0, 0, 0, 1];
    assert!(matches!(run(&mut world, 1, add(2)), Ok(Reply::Changed { copies: 3, .. })));
}

#[test]
fn a_quorum_write_is_found_by_the_new_holders_alone() {
    let mut world = before_the_move([0, 0, 1, 1, 1]);
    assert!(run(&mut world, 0, add(2)).is_ok());
    follow(&mut world, &ALL, 1);
    world.run(1_000);
    assert!(!replica(&mut world, 1).has_handed_over() && !replica(&mut world, 3).serves());
    // Machine 4 is alone, so only machine 3 can bring the write into the last read.
    world.sides = vec![1, 0, 0, 0, 2];
    world.run(5_000);
    assert!(replica(&mut world, 1).has_handed_over());
    follow(&mut world, &ALL, 2);
    world.sides = vec![1, 1, 1, 0, 0];
    world.crash(3);
    world.start(3);
    assert!(replica(&mut world, 3).serves(), "a restart keeps the record of the copy");
    assert!(!replica(&mut world, 4).serves(), "a holder without the data serves no client");
    assert_eq!([3, 4].map(|at| replica(&mut world, at).status().keys), [1, 0]);
    assert!(matches!(run(&mut world, 3, read(2, None)), Ok(Reply::Value { value: Some(_), copies: 2, .. })));
}

#[test]
fn a_replica_that_missed_the_move_gets_no_quorum_and_proves_no_age() {
    let mut world = before_the_move([0; 5]);
    follow(&mut world, &[1, 2, 3, 4], 1);
    world.run(2_000);
    assert!(matches!(run(&mut world, 0, read(2, None)), Err(RequestError::FewAnswers { .. })));
    assert!(matches!(run(&mut world, 0, read(1, Some(1_000))), Err(RequestError::Old { .. })));
    let (quorum, all) = (world.request(0, add(2), 4_000), world.request(0, add(3), 4_000));
    world.run(1_000);
    assert!(world.replies.is_empty());
    follow(&mut world, &[0], 1);
    assert!(world.replies[&quorum].is_ok());
    assert!(matches!(world.replies[&all], Ok(Reply::Changed { copies: 5, .. })));
}

#[test]
fn a_new_holder_serves_only_once_no_crash_can_undo_the_move() {
    let mut world = before_the_move([0; 5]);
    let make_durable = |world: &mut World, machines: &[usize], durable_generation| {
        let conditions = Conditions { durable_generation, ..Conditions::default() };
        machines.iter().for_each(|at| replica(world, *at).follow(&conditions));
    };
    make_durable(&mut world, &[0, 1, 2], 0);
    follow(&mut world, &ALL, 1);
    assert!(run(&mut world, 0, read(1, Some(1_000))).is_ok(), "the old holders wait for no disk");
    assert!(!replica(&mut world, 3).serves(), "after crashes, the old holders would miss its writes");
    make_durable(&mut world, &[1, 2], 1);
    world.run(2_000);
    assert!(replica(&mut world, 3).serves());
    world.sides = vec![0, 0, 0, 1, 1];
    assert!(run(&mut world, 3, add(1)).is_ok());
    for (at, generation) in [(0, 0), (1, 1), (2, 1)] {
        world.crash(at);
        follow(&mut world, &[at], generation);
        world.start(at);
    }
    for at in 0..3 {
        assert!(matches!(run(&mut world, at, read(1, Some(1_000))), Err(RequestError::Old { .. })));
    }
}

#[test]
fn a_leaving_replica_has_drained_once_all_holders_have_its_writes() {
    let mut world = before_the_move([1, 0, 0, 0, 0]);
    assert!(run(&mut world, 0, add(1)).is_ok());
    assert!(!replica(&mut world, 0).is_drained());
    follow(&mut world, &ALL, 2);
    world.sides = vec![0, 0, 0, 0, 1];
    world.run(3_000);
    assert!(!replica(&mut world, 0).serves() && !replica(&mut world, 0).is_drained());
    world.sides.fill(0);
    world.run(3_000);
    assert!(replica(&mut world, 0).is_drained());
    assert_eq!(replica(&mut world, 4).status().keys, 1);
}

#[test]
fn a_removed_replica_delays_no_bounded_read() {
    let mut world = before_the_move([0; 5]);
    follow(&mut world, &ALL, 2);
    world.crash(0);
    assert!(matches!(run(&mut world, 2, read(1, Some(1_000))), Err(RequestError::Old { .. })));
    let mut without = placement(2, 2);
    without.peers.remove(0);
    without.writers.remove(0);
    world.place(2, without);
    assert!(run(&mut world, 2, read(1, Some(1_000))).is_ok());
}

#[test]
fn the_reports_of_an_earlier_disk_do_not_count_for_a_new_disk() {
    let mut world = before_the_move([0; 5]);
    let Ok(Reply::Changed { context, .. }) = run(&mut world, 0, add(3)) else { panic!("all holders run") };
    let spread = Request::Spread { after: context, copies: 3 };
    assert_eq!(run(&mut world, 0, spread.clone()), Ok(Reply::Spread { copies: 3 }));
    world.wipe(1);
    world.run(100);
    let mut replaced = placement(0, 0);
    replaced.peers[0].id = ReplicaId(9);
    world.place(0, replaced);
    assert_eq!(run(&mut world, 0, spread), Ok(Reply::Spread { copies: 2 }));
}

#[test]
fn requests_keep_their_levels_when_the_counts_change() {
    let converted = |copies, from, to| {
        let mut request = add(copies);
        request.convert_copies(from, to);
        request
    };
    let [one, three, five] =
        [1, 3, 5].map(|all| CopyCounts::of(&Holders::fixed((0..all).map(NodeId).collect())));
    assert_eq!([1, 2, 3].map(|copies| converted(copies, three, five)), [1, 3, 5].map(add));
    assert_eq!([1, 3, 5].map(|copies| converted(copies, five, three)), [1, 2, 3].map(add));
    assert_eq!(converted(1, one, three), add(3));
    let moving = Holders { outgoing: vec![NodeId(0)], ..Holders::fixed(vec![NodeId(1)]) };
    assert_eq!(CopyCounts::of(&moving), CopyCounts { all: 2, quorum: 2 });
}
