//! Lists while a replica fetches values from another: each reply depends on its post.

use leaderless::{Change, Limits, Reply, Request, Span};
use types::clock::VersionVector;
use values::{Kind, Operation};

use crate::world::World;

const PAIRS: usize = 30;

/// No changes are buffered for unreachable peers, and values are fetched one by one.
const SMALL: Limits = Limits {
    outbox_bytes_max: 0,
    window_bytes: 400,
    waiting_bytes_max: 1_500,
    answer_bytes: 1,
    requests_max: 1_000,
};

fn write(world: &mut World, key: String, after: VersionVector) -> VersionVector {
    let change = Change::Operate(vec![Operation::Assign { value: b"text".to_vec() }]);
    let id = world.request(0, Request::Change { key: key.into_bytes(), change, copies: 1, after }, 1_000);
    world.step();
    match world.replies.remove(&id) {
        Some(Ok(Reply::Changed { context, .. })) => context,
        other => panic!("it is not written: {other:?}"),
    }
}

/// Number of replies that the second replica lists without their posts, while it fetches both from the first.
fn orphans(causal: bool) -> usize {
    let mut world = World::new(Kind::Register, 2, SMALL, 1);
    world.run(1_000);
    world.sides[1] = 1;
    for pair in 0..PAIRS {
        let seen = write(&mut world, format!("post {pair}"), VersionVector::default());
        write(&mut world, format!("reply {pair}"), seen);
    }
    world.run(1_000);
    world.sides[1] = 0;
    let (mut orphans, mut listed) = (0, 0);
    while !world.agrees() || listed < 2 * PAIRS {
        let list = Request::List {
            span: Span::default(),
            keys_max: 1_000,
            causal,
            descending: false,
            after: VersionVector::default(),
        };
        let id = world.request(1, list, 60_000);
        world.step();
        let Some(Ok(Reply::Listed { items, .. })) = world.replies.remove(&id) else { continue };
        listed = items.len();
        let has = |key: String| items.iter().any(|(known, _)| *known == key.as_bytes());
        orphans +=
            (0..PAIRS).filter(|pair| has(format!("reply {pair}")) && !has(format!("post {pair}"))).count();
    }
    orphans
}

#[test]
fn a_causal_list_has_no_effect_without_its_cause() {
    assert!(orphans(false) > 0, "the values did not come one by one: nothing is shown");
    assert_eq!(orphans(true), 0);
}
