//! Increments that race with removals and expiry, on replicas that follow the concurrent rules.

use std::collections::BTreeMap;

use leaderless::{Change, Conditions, DiskAllowance, Limits, Reply, Request};
use proptest::{prelude::*, sample::select};
use types::clock::VersionVector;
use values::{Answer, Body, Kind, Operation, Score, Value};

use crate::world::{Faults, World};

const KEY: &[u8] = b"key";
/// Client timeout, long enough for every request to get a reply.
const PATIENCE_MS: u64 = 120_000;

/// So small that replicas often have to compare values.
const SMALL: Limits = Limits {
    outbox_bytes_max: 2_000,
    window_bytes: 600,
    waiting_bytes_max: 1_500,
    answer_bytes: 400,
    requests_max: 1_000,
};

fn switch(world: &mut World, at: usize) {
    world.keep_parts(at);
    world.machines[at].replica.as_mut().unwrap().use_concurrent_rules();
}

fn world(kind: Kind, limits: Limits, seed: u64) -> World {
    let mut world = World::new(kind, 3, limits, seed);
    (0..3).for_each(|at| switch(&mut world, at));
    world.run(1_000);
    world
}

fn request(world: &mut World, at: usize, change: Change) -> u64 {
    let request = Request::Change { key: KEY.into(), change, copies: 1, after: VersionVector::default() };
    world.request(at, request, PATIENCE_MS)
}

/// Makes a change, and lets it reach the replicas on its side.
fn change(world: &mut World, at: usize, change: Change) {
    let id = request(world, at, change);
    world.run(50);
    assert!(world.replies[&id].is_ok());
}

fn increment(kind: Kind, name: u64, by: i64) -> Change {
    let name = name.to_string().into_bytes();
    Change::Operate(vec![match kind {
        Kind::Map => Operation::AddToField { field: name, by },
        Kind::SortedSet => Operation::AddScore { member: name, by: Score::new(by as f64).unwrap() },
        _ => Operation::Add { by },
    }])
}

fn removal(kind: Kind, name: u64) -> Change {
    let name = name.to_string().into_bytes();
    Change::Operate(vec![match kind {
        Kind::Map => Operation::RemoveField { field: name },
        Kind::SortedSet => Operation::Remove { members: vec![name] },
        _ => Operation::Reset,
    }])
}

fn expire(ttl_ms: u64) -> Change {
    Change::Operate(vec![Operation::Expire { ttl_ms }])
}

fn read(world: &mut World, at: usize, copies: u32) -> Option<Value> {
    let request =
        Request::Read { key: KEY.into(), copies, age_ms_max: None, after: VersionVector::default() };
    let id = world.request(at, request, 1_000);
    if copies > 1 {
        world.run(20);
    }
    let Ok(Reply::Value { value, .. }) = &world.replies[&id] else { panic!("it is read") };
    value.clone()
}

/// The sums of a value by field or member. A counter's sum has the name 0.
fn sums(value: Option<Value>) -> BTreeMap<u64, i64> {
    let number = |name: &[u8]| values::number(Some(name)).unwrap() as u64;
    match value.as_ref().map(Value::body) {
        Some(Body::Counter(counter)) => [(0, counter.get() as i64)].into(),
        Some(Body::Map(map)) => {
            map.fields().map(|(name, field)| (number(name), field.number().unwrap())).collect()
        }
        Some(Body::SortedSet(set)) => {
            set.by_score().into_iter().map(|(name, score)| (number(name), score.get() as i64)).collect()
        }
        _ => BTreeMap::new(),
    }
}

/// Whether no replica has a row of a value, of a piece, or of an index of keys, expiry times or floors.
fn is_nothing_left(world: &World) -> bool {
    world.machines.iter().flat_map(|machine| machine.rows.rows.keys()).all(|row| !b"vpkef".contains(&row[0]))
}

/// Changes the faults now and then. Replicas crash only if `may_crash`.
fn disturb(world: &mut World, at: usize, may_crash: bool) {
    let random = &mut world.random;
    match random.below(200) {
        0..2 => {
            let (loss, repeat) = (random.below(40), random.below(30));
            world.faults = Faults { loss, repeat, delay_ms: random.below(300), sync_ms: random.below(50) };
        }
        2..4 => world.sides.fill_with(|| random.below(3) as usize),
        4 => world.sides.fill(0),
        5..8 => world.checkpoint(at),
        8..14 if may_crash => {
            world.crash(at);
            world.start(at);
        }
        _ => {}
    }
    world.step();
}

fn settle(world: &mut World) {
    world.heal();
    world.run(3_000);
    world.heal();
}

/// The requests of a run. Each increment of a name adds another power of two, so sums are masks of increments.
#[derive(Default)]
struct History {
    /// The name and amount of each increment, by request.
    increments: BTreeMap<u64, (u64, i64)>,
    /// The name of each removal, by request; `None`: the whole key.
    removals: BTreeMap<u64, Option<u64>>,
    /// Increments of each name that a replica had before it was asked to remove them.
    removed: BTreeMap<u64, i64>,
}

/// Makes random increments and removals under faults. There are enough names for values in parts.
fn suffer(world: &mut World, kind: Kind, before_step: impl Fn(&mut World, u64)) -> History {
    let mut history = History::default();
    let (names, rarity) = if kind == Kind::Counter { (1, 2_400) } else { (24, 300) };
    for step in 0..1_000 {
        before_step(world, step);
        let (at, name) = (world.random.below(3) as usize, world.random.below(names));
        let count = history.increments.values().filter(|(of, _)| *of == name).count();
        match world.random.below(rarity) {
            0..120 if count < 50 => {
                let id = request(world, at, increment(kind, name, 1 << count));
                history.increments.insert(id, (name, 1 << count));
            }
            chance @ 120..136 => {
                let name = (chance > 120).then_some(name);
                for (of, sum) in sums(read(world, at, 1)) {
                    *history.removed.entry(of).or_default() |=
                        if name.is_none_or(|name| name == of) { sum } else { 0 };
                }
                let id = request(world, at, name.map_or(Change::Delete, |name| removal(kind, name)));
                history.removals.insert(id, name);
            }
            _ => {}
        }
        // A replica crashes only while no request waits, so that every outcome is known.
        let mut asked = history.increments.keys().chain(history.removals.keys());
        let is_idle = asked.all(|id| world.replies.contains_key(id));
        disturb(world, at, is_idle);
    }
    settle(world);
    history
}

fn kinds() -> impl Strategy<Value = Kind> {
    select(vec![Kind::Counter, Kind::Map, Kind::SortedSet])
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(ProptestConfig::default().cases / 10))]

    #[test]
    fn sums_have_the_increments_that_no_removal_saw(kind in kinds(), seed in any::<u64>(), small in any::<bool>()) {
        let mut world = world(kind, if small { SMALL } else { Limits::default() }, seed);
        let history = suffer(&mut world, kind, |_, _| {});
        let mut found = sums(read(&mut world, 0, 1));
        let context = |id: &u64| match &world.replies[id] {
            Ok(Reply::Changed { context, .. }) => context,
            other => panic!("it was answered {other:?}"),
        };
        for (id, (name, amount)) in &history.increments {
            let may_have_seen = |(removal, of): (&u64, &Option<u64>)| {
                of.is_none_or(|of| of == *name) && context(id) <= context(removal)
            };
            let sum = found.entry(*name).or_default();
            if *sum & amount == 0 {
                prop_assert!(history.removals.iter().any(may_have_seen), "{amount} of {name} is lost");
            } else {
                let removed = history.removed.get(name).unwrap_or(&0);
                prop_assert!(removed & amount == 0, "{amount} of {name} is back");
            }
            *sum &= !amount;
        }
        prop_assert!(found.values().all(|rest| *rest == 0), "nobody added {found:?}");
        change(&mut world, 0, Change::Delete);
        settle(&mut world);
        prop_assert!(is_nothing_left(&world));
    }

    #[test]
    fn replicas_converge_while_they_switch_their_rules(kind in kinds(), seed in any::<u64>()) {
        let mut world = World::new(kind, 3, SMALL, seed);
        suffer(&mut world, kind, |world, step| {
            (0..3).filter(|at| step > 250 * (*at as u64 + 1)).for_each(|at| switch(world, at));
            if step % 50 == 0 {
                request(world, step as usize % 3, expire(1 + step));
            }
        });
        change(&mut world, 0, Change::Delete);
        settle(&mut world);
        prop_assert!(is_nothing_left(&world));
    }

    /// Clients increment, and set a time to live if the result is 1. Every window ends.
    #[test]
    fn a_rate_limiter_locks_out_nobody(kind in kinds(), seed in any::<u64>()) {
        let mut world = world(kind, Limits::default(), seed);
        world.faults = Faults { delay_ms: 40, sync_ms: 20, ..Faults::default() };
        let mut waiting = BTreeMap::new();
        for step in 0..600 {
            let at = world.random.below(3) as usize;
            if step < 500 {
                waiting.insert(request(&mut world, at, increment(kind, 0, 1)), at);
            }
            world.step();
            let answered: Vec<_> = waiting.extract_if(.., |id, _| world.replies.contains_key(id)).collect();
            for (id, at) in answered {
                let Ok(Reply::Changed { answers, .. }) = &world.replies[&id] else { panic!("it is counted") };
                let is_first = match answers[0] {
                    Answer::Scored { score, .. } => score.get() == 1.0,
                    ref count => *count == Answer::Count { value: 1 },
                };
                if is_first {
                    request(&mut world, at, expire(500));
                }
            }
        }
        settle(&mut world);
        prop_assert_eq!(read(&mut world, 0, 1), None);
        prop_assert!(is_nothing_left(&world));
    }
}

/// A deletion on one side, and an increment on the other. The read merges the copies before the replicas do.
#[test]
fn a_read_of_several_copies_subtracts_what_was_deleted() {
    for at in [0, 1] {
        let mut world = world(Kind::Counter, Limits::default(), 1);
        change(&mut world, 1, increment(Kind::Counter, 0, 100));
        world.sides = vec![0, 1, 2];
        change(&mut world, 0, Change::Delete);
        change(&mut world, 1, increment(Kind::Counter, 0, 1));
        world.sides = vec![0, 0, 2];
        assert_eq!(sums(read(&mut world, at, 2)), [(0, 1)].into());
    }
}

/// Floors of a replica that is away stay, also over a restart, and the key does not exist meanwhile.
#[test]
fn floors_stay_until_their_replica_has_seen_the_deletion() {
    let mut world = world(Kind::SortedSet, Limits::default(), 1);
    (0..20).for_each(|name| change(&mut world, 1, increment(Kind::SortedSet, name, 100)));
    world.sides = vec![0, 1, 0];
    change(&mut world, 0, Change::Delete);
    change(&mut world, 1, increment(Kind::SortedSet, 7, 1));
    world.run(10_000);
    world.checkpoint(0);
    world.crash(0);
    world.start(0);
    assert_eq!(read(&mut world, 0, 1), None);
    assert_eq!(world.machines[0].replica.as_ref().unwrap().status().keys, 0);
    settle(&mut world);
    assert_eq!(sums(read(&mut world, 0, 1)), [(7, 1)].into());
}

/// The deletion follows an addition that the replica has no room for, so it arrives only by anti-entropy.
#[test]
fn a_replica_with_little_space_learns_of_a_deletion_with_floors() {
    let mut world = world(Kind::Counter, Limits::default(), 1);
    change(&mut world, 1, increment(Kind::Counter, 0, 100));
    let short = Conditions { room: DiskAllowance::Removals, ..Conditions::default() };
    world.machines[1].replica.as_mut().unwrap().follow(&short);
    change(&mut world, 0, increment(Kind::Counter, 0, 1));
    change(&mut world, 0, Change::Delete);
    world.run(20_000);
    assert_eq!(read(&mut world, 1, 1), None);
    world.machines[1].replica.as_mut().unwrap().follow(&Conditions::default());
    settle(&mut world);
    assert!(is_nothing_left(&world));
}

#[test]
fn the_floors_of_a_lost_disk_are_dropped() {
    let mut world = world(Kind::Counter, Limits::default(), 1);
    change(&mut world, 1, increment(Kind::Counter, 0, 100));
    world.wipe(1);
    change(&mut world, 0, Change::Delete);
    world.run(10_000);
    assert!(!is_nothing_left(&world), "the replica may return with its disk");
    world.start(1);
    switch(&mut world, 1);
    settle(&mut world);
    assert!(is_nothing_left(&world));
}

/// A replica was down while the time to live was extended. It does not end the key at the old time when it returns.
#[test]
fn a_returning_replica_catches_up_before_it_ends_keys() {
    let mut world = world(Kind::Counter, Limits::default(), 1);
    change(&mut world, 0, increment(Kind::Counter, 0, 100));
    change(&mut world, 0, expire(1_000));
    world.crash(0);
    change(&mut world, 1, expire(60_000));
    world.run(5_000);
    world.start(0);
    settle(&mut world);
    assert_eq!(sums(read(&mut world, 0, 1)), [(0, 100)].into());
}
