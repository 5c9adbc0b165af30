//! Converts a value of a leaderless keyspace into operations that create it again. The value itself names replicas
//! of another cluster, which a new cluster must not count as its own.
//!
//! Everything that reads return is restored, with all siblings and the key's expiry time. Hidden concurrent parts
//! are not: of assignments on both sides of a partition only the one that reads return is restored, and of a field
//! with two kinds only the first.
//!
//! Content that outlived a deletion of its key may end before the key. Such a value is written in
//! [stages](Value::stages), the earliest end first.

use types::limits::LEASE_TTL_MS_MAX;
use values::{Body, Counter, Field, Operation, Score, Set, Value};

/// Largest size of one command's members, in bytes.
const COMMAND_BYTES: usize = 256 * 1024;
/// Maximum number of operations in one command.
const OPERATIONS_MAX: usize = 100;
/// Smallest size that a member of a set counts for, so that the size of a command also limits its members.
const MEMBER_BYTES_MIN: usize = 32;
/// Most different expiry times within one value. Each needs a copy of the value.
const STAGES_MAX: usize = 32;

const _: () = assert!(COMMAND_BYTES / MEMBER_BYTES_MIN + OPERATIONS_MAX <= values::MEMBERS_MAX);

/// Commands that create the value again, each a list of operations, in order. There are none for an expired key.
///
/// # Errors
/// The limit that the value exceeds, which only a merge can cause.
pub(super) fn commands(value: &Value, wall_ms: u64) -> Result<Vec<Vec<Operation>>, &'static str> {
    let stages: Vec<(Option<u64>, Value)> = value.stages(wall_ms).take(STAGES_MAX + 1).collect();
    let (Some((_, whole)), Some((key_ms, rest))) = (stages.first(), stages.last()) else {
        return Ok(Vec::new());
    };
    if stages.len() > STAGES_MAX {
        return Err("its parts have too many different expiry times");
    }
    let mut commands = Vec::new();
    for (at, (ends_ms, stage)) in stages.iter().enumerate() {
        let later = stages.get(at + 1).map(|(_, later)| later.body());
        let mut all = Commands::default();
        if !stage.is_empty() {
            let is_staged = stages.len() > 1;
            all.add(stage.body(), later, is_staged.then(|| (whole.body(), rest.body())))?;
        }
        let until =
            (stages.len() > 1).then(|| Operation::AddUntil { at_ms: ends_ms.filter(|_| later.is_some()) });
        commands.extend(
            all.0.into_iter().map(|(_, added)| until.clone().into_iter().chain(added).collect::<Vec<_>>()),
        );
    }
    if let (Some(at_ms), Some(last)) = (key_ms.filter(|_| !rest.is_empty()), commands.last_mut()) {
        // The Redis API accepts longer times than `Expire` does.
        let ttl_ms = at_ms - wall_ms;
        last.push(if ttl_ms > LEASE_TTL_MS_MAX {
            Operation::ExpireAt { at_ms }
        } else {
            Operation::Expire { ttl_ms }
        });
    }
    Ok(commands)
}

/// The increment that a sum loses when it becomes the `later` sum; `None` if it stays.
fn increment(sum: Option<i128>, later: Option<i128>) -> Result<Option<Operation>, &'static str> {
    let Some(sum) = sum.filter(|sum| Some(*sum) != later) else { return Ok(None) };
    let by = i64::try_from(sum - later.unwrap_or(0)).map_err(|_| "a counter exceeds 64 bits")?;
    Ok(Some(Operation::Add { by }))
}

fn field_of<'a>(body: Option<&'a Body>, name: &[u8]) -> Option<&'a Field> {
    if let Some(Body::Map(map)) = body { map.field(name) } else { None }
}

/// Commands, each with its size in bytes.
#[derive(Default)]
struct Commands(Vec<(usize, Vec<Operation>)>);

impl Commands {
    /// Adds the content of a stage that the `later` stage lacks. `ends` has the first and last of several stages.
    fn add(
        &mut self,
        body: &Body,
        later: Option<&Body>,
        ends: Option<(&Body, &Body)>,
    ) -> Result<(), &'static str> {
        match body {
            Body::Register(register) if later.is_none() => {
                let value = register.get().unwrap_or_default().to_vec();
                self.push(value.len(), Operation::Assign { value });
            }
            Body::Siblings(siblings) if later.is_none() => {
                for (_, value) in siblings.values() {
                    // Only separate writes create several siblings.
                    self.0.push((value.len(), vec![Operation::Assign { value: value.to_vec() }]));
                }
            }
            Body::Register(_) | Body::Siblings(_) => {}
            Body::Counter(counter) => {
                let later = match later {
                    Some(Body::Counter(later)) if !later.is_empty() => Some(later.get()),
                    _ => None,
                };
                increment(Some(counter.get()), later)?.into_iter().for_each(|add| self.push(0, add));
            }
            Body::Set(set) => {
                let later = if let Some(Body::Set(later)) = later { Some(later) } else { None };
                inserts(set, later).for_each(|(bytes, insert)| self.push(bytes, insert));
            }
            Body::Map(map) => {
                for (name, field) in map.fields() {
                    let whole = field_of(ends.map(|(whole, _)| whole), name).unwrap_or(field);
                    let is_staged = ends.is_some_and(|(_, rest)| field_of(Some(rest), name) != Some(whole));
                    self.add_field(name, field, field_of(later, name), (whole, is_staged))?;
                }
            }
            Body::SortedSet(set) => {
                for (member, score) in set.by_score() {
                    let later =
                        if let Some(Body::SortedSet(later)) = later { later.score(member) } else { None };
                    let operation = match later {
                        _ if ends.is_none() => Operation::Score { member: member.to_vec(), score },
                        Some(later) if later == score => continue,
                        later => {
                            let by = Score::new(score.get() - later.map_or(0.0, Score::get));
                            Operation::AddScore {
                                member: member.to_vec(),
                                by: by.map_err(|_| "a score is not finite")?,
                            }
                        }
                    };
                    self.push(member.len(), operation);
                }
            }
        }
        Ok(())
    }

    /// Adds the content of a field that its `later` stage lacks. The field's first stage, `whole`, decides its kind.
    fn add_field(
        &mut self,
        name: &[u8],
        field: &Field,
        later: Option<&Field>,
        (whole, is_staged): (&Field, bool),
    ) -> Result<(), &'static str> {
        let within = |operation| Operation::Within { field: name.to_vec(), operation: Box::new(operation) };
        // After `HSET` and `HINCRBY`, a field has a register and a counter, and its value is their sum.
        let sum = whole.number().ok().filter(|_| whole.counter.is_some());
        let add = match &whole.register {
            Some(_) if is_staged && sum.is_some() => {
                let number = |field: &Field| field.number().ok().map(i128::from);
                increment(number(field), later.and_then(number))?
            }
            Some(register) => {
                if field.register.is_some() && later.is_none_or(|later| later.register.is_none()) {
                    let text = || register.get().unwrap_or_default().to_vec();
                    let value = sum.map_or_else(text, |sum| sum.to_string().into_bytes());
                    self.push(name.len() + value.len(), Operation::Put { field: name.to_vec(), value });
                }
                None
            }
            None if whole.counter.is_some() => {
                let count = |field: &Field| field.counter.as_ref().map(Counter::get);
                increment(count(field), later.and_then(count))?
            }
            None => {
                let later = later.and_then(|later| later.set.as_ref());
                for (bytes, insert) in field.set.iter().flat_map(|set| inserts(set, later)) {
                    self.push(name.len() + bytes, within(insert));
                }
                None
            }
        };
        add.into_iter().for_each(|add| self.push(name.len(), within(add)));
        Ok(())
    }

    fn push(&mut self, bytes: usize, operation: Operation) {
        match self.0.last_mut() {
            Some((held, operations))
                if *held + bytes <= COMMAND_BYTES && operations.len() < OPERATIONS_MAX =>
            {
                *held += bytes;
                operations.push(operation);
            }
            _ => self.0.push((bytes, vec![operation])),
        }
    }
}

/// The members that the `later` set lacks, grouped into insertions of bounded size.
fn inserts(set: &Set, later: Option<&Set>) -> impl Iterator<Item = (usize, Operation)> + use<> {
    let mut parts: Vec<(usize, Vec<Vec<u8>>)> = Vec::new();
    for member in set.members_from(&[]).filter(|member| later.is_none_or(|later| !later.contains(member))) {
        let counted = member.len().max(MEMBER_BYTES_MIN);
        match parts.last_mut() {
            Some((bytes, part)) if *bytes + counted <= COMMAND_BYTES => {
                *bytes += counted;
                part.push(member.to_vec());
            }
            _ => parts.push((counted, vec![member.to_vec()])),
        }
    }
    parts.into_iter().map(|(bytes, members)| (bytes, Operation::Insert { members }))
}

#[cfg(test)]
mod tests {
    use types::{Hlc, clock::Dot};
    use values::{Kind, Rules, Stamp, UnloadedSize};

    use super::*;

    fn apply(value: &mut Value, actor: u64, at_ms: u64, operations: &[Operation]) {
        let dot = Dot { actor, counter: value.seen().get(actor) + 1 };
        let stamp = Stamp { at: Hlc::at_ms(at_ms), dot };
        value.apply_beside(UnloadedSize::default(), operations, stamp, Rules::Concurrent).unwrap();
    }

    fn count_at(mut value: Value, now_ms: u64) -> i128 {
        value.end(now_ms, Dot { actor: 99, counter: 1 }).unwrap();
        let Body::Counter(counter) = value.body() else { panic!("it is a counter") };
        counter.get()
    }

    #[test]
    fn an_increment_keeps_the_expiry_under_which_it_was_made() {
        for key_ms in [None, Some(9_000)] {
            let mut one = Value::new(Kind::Counter);
            apply(&mut one, 1, 10, &[Operation::Add { by: 1 }, Operation::ExpireAt { at_ms: 5_000 }]);
            let mut other = one.clone();
            apply(&mut other, 2, 20, &[Operation::Add { by: 7 }]);
            one.clear(Dot { actor: 1, counter: 2 }).unwrap();
            apply(&mut one, 1, 30, &[Operation::Add { by: 100 }]);
            key_ms.into_iter().for_each(|at_ms| apply(&mut one, 1, 40, &[Operation::ExpireAt { at_ms }]));
            one.merge(&other).unwrap();

            let mut restored = Value::new(Kind::Counter);
            for (at_ms, operations) in (1_000..).zip(commands(&one, 1_000).unwrap()) {
                apply(&mut restored, 3, at_ms, &operations);
            }
            for (now_ms, count) in
                [(4_000, 107), (6_000, 100), (10_000, if key_ms.is_some() { 0 } else { 100 })]
            {
                assert_eq!([one.clone(), restored.clone()].map(|value| count_at(value, now_ms)), [count; 2]);
            }
        }
    }
}
