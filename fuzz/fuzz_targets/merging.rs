//! Replicas of one value that change independently and merge in any order: merging is commutative, associative and
//! idempotent.
#![no_main]

use types::{Hlc, clock::Dot, contract::Values};
use values::{Body, Operation, Score, Stamp, Value};

const REPLICAS: usize = 3;
/// Bit of a step that merges two copies. A step without it changes one copy.
const MERGES: u8 = 0x80;

fn operation(kind: Values, name: u8, how: u8) -> Operation {
    let (name, value) = (vec![b'a' + name % 4], vec![how]);
    match kind {
        Values::Register | Values::Siblings => Operation::Assign { value },
        Values::Counter if how == 0 => Operation::Reset,
        Values::Counter => Operation::Add { by: i64::from(how.cast_signed()) },
        Values::Set | Values::SortedSet if how.is_multiple_of(3) => Operation::Remove { members: vec![name] },
        Values::Set => Operation::Insert { members: vec![name] },
        Values::SortedSet => {
            Operation::Score { member: name, score: Score::new(f64::from(how)).expect("it is finite") }
        }
        Values::Map if how.is_multiple_of(5) => Operation::RemoveField { field: name },
        Values::Map if how.is_multiple_of(2) => Operation::Put { field: name, value },
        Values::Map => {
            let inner = [Values::Counter, Values::Set][usize::from(how / 2 % 2)];
            Operation::Within { field: name, operation: Box::new(operation(inner, how / 4, how / 16)) }
        }
    }
}

/// Returns an operation on the copy: one that any value accepts, a write by a client that has read the siblings, or
/// an operation of the value's kind.
fn operation_on(copy: &Value, name: u8, how: u8) -> Operation {
    match (copy.body(), how % 16) {
        (_, 1) => Operation::Expire { ttl_ms: 1 + u64::from(name) },
        (_, 2) => Operation::Persist,
        (Body::Siblings(siblings), 3..8) => {
            Operation::Replace { read: siblings.context(), value: how.is_multiple_of(2).then(|| vec![name]) }
        }
        _ => operation(copy.kind(), name, how),
    }
}

fn merged(one: &Value, other: &Value) -> Value {
    let mut merged = one.clone();
    merged.merge(other).expect("there are few replicas");
    merged
}

// The first byte chooses the kind of values. Each step is then three bytes: the copy and the step's kind, the name,
// and the details.
libfuzzer_sys::fuzz_target!(|input: &[u8]| {
    let Some((kind, steps)) = input.split_first() else { return };
    let kind = Values::ALL[usize::from(*kind) % Values::ALL.len()];
    let mut copies = [(); REPLICAS].map(|()| Value::new(kind));
    let mut done = [0; REPLICAS];
    for (at_ms, step) in (1..).zip(steps.as_chunks::<3>().0) {
        let (what, name, how) = (step[0], step[1], step[2]);
        let at = usize::from(what & !MERGES) % REPLICAS;
        if what & MERGES != 0 {
            copies[at] = merged(&copies[at], &copies[usize::from(name) % REPLICAS]);
            continue;
        }
        let dot = Dot { actor: at as u64, counter: done[at] + 1 };
        // A rejected operation, for instance on a field of another kind, leaves the value unchanged.
        let applied =
            copies[at].apply(&[operation_on(&copies[at], name, how)], Stamp { at: Hlc::at_ms(at_ms), dot });
        done[at] += u64::from(applied.is_ok());
    }
    let [a, b, c] = &copies;
    assert_eq!(merged(a, b), merged(b, a));
    assert_eq!(merged(&merged(a, b), c), merged(a, &merged(b, c)));
    assert_eq!(merged(a, a), *a);
    assert_eq!(merged(&merged(a, b), b), merged(a, b));
});
