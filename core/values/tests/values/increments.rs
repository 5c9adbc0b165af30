//! Concurrent increments, removals and expiry under [`Rules::Concurrent`], compared with a record of the operations.
//! Each increment adds another power of two, so a sum shows which increments it includes.

use std::collections::BTreeSet;

use proptest::{collection::vec, prelude::*, sample::select};
use types::{Hlc, clock::Dot, limits::VALUE_BYTES_MAX};
use values::{
    Body, Kind, MEMBERS_MAX, Operation, Refusal, Rules, Stamp, UnloadedSize, Value,
    codec::{decode_value, encode_value},
};

use crate::replicas::score;

const REPLICAS: usize = 3;
const KINDS: [Kind; 3] = [Kind::Counter, Kind::Map, Kind::SortedSet];
const NAME: &[u8] = b"n";
const LONG_AFTER_MS: u64 = 1_000_000;

/// Copies of one value. Each change takes a millisecond.
struct Copies {
    kind: Kind,
    values: Vec<Value>,
    now_ms: u64,
    rules: Rules,
}

impl Copies {
    fn new(kind: Kind) -> Copies {
        Copies { kind, values: vec![Value::new(kind); REPLICAS], now_ms: 0, rules: Rules::Concurrent }
    }

    fn dot(&mut self, at: usize) -> Dot {
        self.now_ms += 1;
        Dot { actor: at as u64, counter: self.values[at].seen().get(at as u64) + 1 }
    }

    fn try_apply(&mut self, at: usize, operation: Operation) -> Result<(), Refusal> {
        let stamp = Stamp { dot: self.dot(at), at: Hlc::at_ms(self.now_ms) };
        self.values[at].apply_beside(UnloadedSize::default(), &[operation], stamp, self.rules).map(drop)
    }

    fn apply(&mut self, at: usize, operation: Operation) {
        self.try_apply(at, operation).unwrap();
    }

    fn add(&mut self, at: usize, by: i64) {
        let operation = match self.kind {
            Kind::Map => Operation::AddToField { field: NAME.into(), by },
            Kind::SortedSet => Operation::AddScore { member: NAME.into(), by: score(by as f64) },
            Kind::Set => Operation::Insert { members: vec![by.to_string().into()] },
            _ => Operation::Add { by },
        };
        self.apply(at, operation);
    }

    /// Removes all increments: by a deletion, by the removal of the field or member, or by assigning 0.
    fn remove(&mut self, at: usize, way: u8) {
        let operation = match (self.kind, way) {
            (_, 0) => {
                let dot = self.dot(at);
                self.values[at].clear(dot).unwrap();
                return;
            }
            (Kind::Map, 1) => Operation::RemoveField { field: NAME.into() },
            (Kind::Map, _) => Operation::SetField { field: NAME.into(), value: b"0".into() },
            (Kind::SortedSet, 1) => Operation::Remove { members: vec![NAME.into()] },
            (Kind::SortedSet, _) => Operation::Score { member: NAME.into(), score: score(0.0) },
            _ => Operation::Reset,
        };
        self.apply(at, operation);
    }

    fn drop_floors(&mut self, at: usize) {
        let dot = self.dot(at);
        self.values[at].drop_floors(dot.actor, &BTreeSet::from([NAME.into()]), dot).unwrap();
    }

    fn expire(&mut self, at: usize, at_ms: u64) {
        self.apply(at, Operation::ExpireAt { at_ms });
    }

    /// Ends everything that is over at this time. Returns whether there was anything.
    fn end(&mut self, at: usize, now_ms: u64) -> bool {
        let is_due = self.values[at].next_end().is_some_and(|(at_ms, _)| at_ms <= now_ms);
        if is_due {
            let dot = self.dot(at);
            self.values[at].end(now_ms, dot).unwrap();
        }
        is_due
    }

    fn merge(&mut self, into: usize, from: usize) {
        let other = decode_value(&encode_value(&self.values[from])).unwrap();
        assert_eq!(other, self.values[from]);
        self.values[into].merge(&other).unwrap();
    }

    fn agree(&mut self) {
        (1..REPLICAS).for_each(|from| self.merge(0, from));
        (1..REPLICAS).for_each(|into| self.merge(into, 0));
        assert!(self.values.iter().all(|value| *value == self.values[0]));
    }

    fn sum(&self, at: usize) -> i64 {
        match self.values[at].body() {
            Body::Counter(counter) => counter.get() as i64,
            Body::Map(map) => map.field(NAME).map_or(0, |field| field.number().unwrap()),
            Body::SortedSet(set) => set.score(NAME).unwrap_or_default().get() as i64,
            Body::Set(set) => set.members_from(b"").map(|member| values::number(Some(member)).unwrap()).sum(),
            other => panic!("{other:?} has no sum"),
        }
    }

    fn expires(&self, at: usize) -> Option<u64> {
        self.values[at].expires().map(|(at_ms, _)| at_ms)
    }
}

#[derive(Clone, Copy, Debug)]
enum Step {
    Add,
    Remove(u8),
    DropFloors,
    MergeFrom(usize),
    Expire(u64),
    End,
}

fn steps(with_expiry: bool) -> impl Strategy<Value = Vec<(usize, Step)>> {
    let step = prop_oneof![
        5 => Just(Step::Add),
        1 => (0..3_u8).prop_map(Step::Remove),
        1 => Just(Step::DropFloors),
        5 => (0..REPLICAS).prop_map(Step::MergeFrom),
        2 => (1..8_u64).prop_map(move |ttl_ms| if with_expiry { Step::Expire(ttl_ms) } else { Step::Add }),
        2 => Just(Step::End),
    ];
    vec((0..REPLICAS, step), 0..50)
}

/// The increments that a replica has seen, as masks.
#[derive(Clone, Copy, Debug, Default)]
struct SeenIncrements {
    all: i64,
    /// Those that a removal had seen.
    removed: i64,
    /// Those that the end of a time to live had seen. They may be gone.
    ended: i64,
}

/// Runs steps, and checks each sum. Returns the copies, and the increments that were made under an expiry.
fn run(kind: Kind, steps: &[(usize, Step)]) -> (Copies, i64) {
    let (mut copies, mut seen, mut expiring) = (Copies::new(kind), [SeenIncrements::default(); REPLICAS], 0);
    for (number, &(at, step)) in steps.iter().enumerate() {
        match step {
            Step::Add => {
                let has_expiry = copies.expires(at).is_some() && !copies.values[at].is_empty();
                expiring |= i64::from(has_expiry) << number;
                seen[at].all |= 1 << number;
                copies.add(at, 1 << number);
            }
            Step::Remove(way) => {
                seen[at].removed = seen[at].all;
                copies.remove(at, way);
            }
            Step::DropFloors => copies.drop_floors(at),
            Step::MergeFrom(from) => {
                let SeenIncrements { all, removed, ended } = seen[from];
                let own = &mut seen[at];
                (own.all, own.removed, own.ended) = (own.all | all, own.removed | removed, own.ended | ended);
                copies.merge(at, from);
            }
            Step::Expire(ttl_ms) => copies.expire(at, copies.now_ms + ttl_ms),
            Step::End => {
                if copies.end(at, copies.now_ms) {
                    seen[at].ended = seen[at].all;
                }
            }
        }
        let (SeenIncrements { all, removed, ended }, sum) = (seen[at], copies.sum(at));
        assert_eq!(sum & !(all & !removed), 0, "step {number}: a removed increment is there");
        assert_eq!(all & !removed & !ended & !sum, 0, "step {number}: an increment is lost");
    }
    (copies, expiring)
}

proptest! {
    #[test]
    fn a_sum_has_the_increments_that_no_removal_has_seen(kind in select(KINDS.to_vec()), steps in steps(false)) {
        let (mut copies, _) = run(kind, &steps);
        copies.agree();
        copies.remove(0, 0);
        copies.agree();
        (0..REPLICAS).for_each(|at| copies.drop_floors(at));
        copies.agree();
        prop_assert!(copies.values[0].is_gone(), "{:?}", copies.values[0]);
    }

    #[test]
    fn increments_end_with_their_expiry(kind in select(KINDS.to_vec()), steps in steps(true)) {
        let (mut copies, expiring) = run(kind, &steps);
        copies.agree();
        copies.end(0, LONG_AFTER_MS);
        prop_assert_eq!(copies.sum(0) & expiring, 0);
        prop_assert_eq!(copies.values[0].next_end(), None);
    }

    /// Without a deletion, increments follow the key's latest expiry, in whatever order its changes arrive.
    #[test]
    fn a_later_expiry_applies_to_concurrent_increments(kind in select(KINDS.to_vec()), steps in steps(true)) {
        let deletes = |step: &Step| matches!(step, Step::Remove(_) | Step::End);
        let steps: Vec<_> = steps.into_iter().filter(|(_, step)| !deletes(step)).collect();
        let (copies, _) = run(kind, &steps);
        prop_assert!(!copies.values.iter().any(Value::has_orphans));
    }

    #[test]
    fn merging_is_commutative_associative_and_idempotent(kind in select(KINDS.to_vec()), steps in steps(true)) {
        let merged = |one: &Value, other: &Value| {
            let mut merged = one.clone();
            merged.merge(other).unwrap();
            merged
        };
        let (Copies { values, .. }, _) = run(kind, &steps);
        let [a, b, c] = [&values[0], &values[1], &values[2]];
        prop_assert_eq!(merged(a, b), merged(b, a));
        prop_assert_eq!(merged(&merged(a, b), c), merged(a, &merged(b, c)));
        prop_assert_eq!(merged(&merged(a, b), b), merged(a, b));
    }

    #[test]
    fn damaged_encodings_are_canonical_or_rejected(
        kind in select(KINDS.to_vec()),
        steps in steps(true),
        at in any::<prop::sample::Index>(),
        byte in prop_oneof![0..4_u8, any::<u8>()],
    ) {
        let mut damaged = encode_value(&run(kind, &steps).0.values[0]);
        let at = at.index(damaged.len());
        damaged[at] = byte;
        if let Ok(value) = decode_value(&damaged) {
            prop_assert_eq!(encode_value(&value), damaged);
        }
    }
}

/// Two replicas have added 1 and 2 to a key that expires at 100.
fn expiring(kind: Kind) -> Copies {
    let mut copies = Copies::new(kind);
    copies.add(0, 1);
    copies.expire(0, 100);
    copies.agree();
    copies.add(1, 2);
    copies.agree();
    copies
}

const COLLECTIONS: [Kind; 4] = [Kind::Counter, Kind::Map, Kind::SortedSet, Kind::Set];

#[test]
fn an_addition_that_outlives_a_deletion_keeps_its_expiry() {
    for kind in COLLECTIONS {
        let mut copies = expiring(kind);
        copies.remove(0, 0);
        copies.add(1, 4);
        copies.agree();
        assert_eq!((copies.sum(2), copies.expires(2)), (4, Some(100)), "{kind}");
        assert!(!copies.end(2, 99) && copies.end(2, 100) && copies.values[2].is_empty(), "{kind}");
    }
}

#[test]
fn a_late_addition_does_not_end_the_next_life_of_its_key() {
    for (kind, next_expiry) in COLLECTIONS.into_iter().flat_map(|kind| [(kind, None), (kind, Some(200))]) {
        let mut copies = expiring(kind);
        assert!(copies.end(0, 100));
        copies.add(0, 8);
        next_expiry.into_iter().for_each(|at_ms| copies.expire(0, at_ms));
        copies.add(1, 4);
        copies.agree();
        copies.add(1, 16);
        assert_eq!((copies.sum(1), copies.expires(1)), (28, next_expiry), "{kind}");
        assert!(copies.end(1, 100));
        assert_eq!((copies.sum(1), copies.expires(1)), (24, next_expiry), "{kind}");
    }
}

#[test]
fn persist_keeps_concurrent_additions() {
    for kind in COLLECTIONS {
        let mut copies = expiring(kind);
        copies.apply(0, Operation::Persist);
        copies.add(1, 4);
        assert!(!copies.end(0, 101), "{kind}: an addition may still be on its way");
        copies.agree();
        assert!(copies.end(2, LONG_AFTER_MS));
        assert_eq!((copies.sum(2), copies.values[2].next_end()), (7, None), "{kind}");
    }
}

#[test]
fn persist_applies_to_an_inherited_expiry() {
    let mut copies = expiring(Kind::Counter);
    copies.remove(0, 0);
    copies.add(1, 4);
    copies.agree();
    copies.apply(2, Operation::Persist);
    copies.end(2, LONG_AFTER_MS);
    assert_eq!((copies.sum(2), copies.expires(2)), (4, None));
}

/// Values in the formats of the plain rules keep their sums and times, and removals of them are exact too.
#[test]
fn plain_values_keep_their_meaning() {
    let counter = [2, 2, 2, 0, 2, 1, 1, 2, 0, 1, 10, 1, 1, 14, 1, 0, 2, 9, 100];
    let mut copies = Copies::new(Kind::Counter);
    copies.values.fill(decode_value(&counter).unwrap());
    assert_eq!((copies.sum(0), copies.expires(0)), (12, Some(100)));
    assert_eq!(encode_value(&copies.values[0]), counter);
    for kind in KINDS {
        let mut copies = Copies { rules: Rules::Plain, ..Copies::new(kind) };
        copies.add(1, 5);
        copies.expire(1, 100);
        copies.agree();
        assert_eq!(encode_value(&copies.values[0])[0], 2, "{kind}");
        copies.rules = Rules::Concurrent;
        copies.add(1, 1);
        copies.remove(0, 0);
        assert_eq!(copies.sum(1), 6, "{kind}");
        copies.agree();
        assert_eq!((copies.sum(0), copies.expires(0)), (1, Some(100)), "{kind}");
    }
}

#[test]
fn a_value_does_not_grow_with_its_increments() {
    for kind in KINDS {
        let mut copies = expiring(kind);
        for round in 0..1_000 {
            (0..REPLICAS).for_each(|at| copies.add(at, 1));
            copies.expire(round % REPLICAS, LONG_AFTER_MS);
            copies.agree();
        }
        assert_eq!(copies.sum(0), 3_003);
        assert!(encode_value(&copies.values[0]).len() < 120, "{:?}", copies.values[0]);
    }
}

#[test]
fn merged_scores_stay_finite() {
    let mut copies = Copies::new(Kind::SortedSet);
    let add = || Operation::AddScore { member: NAME.into(), by: score(f64::MAX) };
    (0..2).for_each(|at| copies.apply(at, add()));
    copies.agree();
    let Body::SortedSet(set) = copies.values[2].body() else { panic!("it is a sorted set") };
    assert_eq!(set.score(NAME), Some(score(f64::MAX)));
    assert_eq!(copies.try_apply(2, add()), Err(Refusal::ScoreNotFinite));
}

/// The floors of a replica that is away do not take the room of members.
#[test]
fn floors_count_towards_no_limit() {
    let name_bytes = VALUE_BYTES_MAX / MEMBERS_MAX - 20;
    let add_all = |value: &mut Value, actor: u64, counter| {
        let member = |number| format!("{actor}{number:name_bytes$}").into_bytes();
        let all: Vec<_> = (0..MEMBERS_MAX)
            .map(|number| Operation::AddScore { member: member(number), by: score(1.0) })
            .collect();
        let stamp = Stamp { at: Hlc::at_ms(counter), dot: Dot { actor, counter } };
        value.apply_beside(UnloadedSize::default(), &all, stamp, Rules::Concurrent).unwrap().1.len()
    };
    let mut value = Value::new(Kind::SortedSet);
    add_all(&mut value, 1, 1);
    value.clear(Dot { actor: 2, counter: 1 }).unwrap();
    assert!(add_all(&mut value, 2, 2) > VALUE_BYTES_MAX);
    assert_eq!((value.body().members(), value.spent_floors().len()), (MEMBERS_MAX, MEMBERS_MAX));
}
