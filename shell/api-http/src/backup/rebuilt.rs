//! Converts a value of a leaderless keyspace into operations that create it again. The value itself names replicas
//! of another cluster, which a new cluster must not count as its own.
//!
//! Everything that reads return is restored, with all siblings and the key's expiry time. Hidden concurrent parts
//! are not: of assignments on both sides of a partition only the one that reads return is restored, and of a field
//! with two kinds only the first.

use types::limits::LEASE_TTL_MS_MAX;
use values::{Body, Operation, Value};

/// Largest size of one command's members, in bytes.
const COMMAND_BYTES: usize = 256 * 1024;
/// Maximum number of operations in one command.
const OPERATIONS_MAX: usize = 100;
/// Smallest size that a member of a set counts for, so that the size of a command also limits its members.
const MEMBER_BYTES_MIN: usize = 32;

const _: () = assert!(COMMAND_BYTES / MEMBER_BYTES_MIN + OPERATIONS_MAX <= values::MEMBERS_MAX);

/// Commands that create the value again, each a list of operations, in order. There are none for an expired key.
/// Returns `None` if a counter's sum does not fit 64 bits, which only a merge can cause.
pub(super) fn commands(value: &Value, wall_ms: u64) -> Option<Vec<Vec<Operation>>> {
    let expiry = match value.expires() {
        Some((ends_ms, _)) if ends_ms <= wall_ms => return Some(Vec::new()),
        // The Redis API accepts longer times than `Expire` does.
        Some((at_ms, _)) if at_ms - wall_ms > LEASE_TTL_MS_MAX => Some(Operation::ExpireAt { at_ms }),
        Some((ends_ms, _)) => Some(Operation::Expire { ttl_ms: ends_ms - wall_ms }),
        None => None,
    };
    let mut all = Commands::default();
    match value.body() {
        Body::Register(register) => {
            let value = register.get().unwrap_or_default().to_vec();
            all.push(value.len(), Operation::Assign { value });
        }
        Body::Counter(counter) => all.push(0, Operation::Add { by: i64::try_from(counter.get()).ok()? }),
        Body::Set(set) => {
            inserts(set.members_from(&[])).for_each(|(bytes, insert)| all.push(bytes, insert));
        }
        Body::Map(map) => {
            for (name, field) in map.fields() {
                let within =
                    |operation| Operation::Within { field: name.to_vec(), operation: Box::new(operation) };
                if let Some(register) = &field.register {
                    // After `HSET` and `HINCRBY`, a field has a register and a counter, and its value is their sum.
                    let value = match field.number() {
                        Ok(sum) if field.counter.is_some() => sum.to_string().into_bytes(),
                        _ => register.get().unwrap_or_default().to_vec(),
                    };
                    all.push(name.len() + value.len(), Operation::Put { field: name.to_vec(), value });
                } else if let Some(counter) = &field.counter {
                    all.push(name.len(), within(Operation::Add { by: i64::try_from(counter.get()).ok()? }));
                } else if let Some(set) = &field.set {
                    inserts(set.members_from(&[]))
                        .for_each(|(bytes, insert)| all.push(name.len() + bytes, within(insert)));
                }
            }
        }
        Body::SortedSet(set) => {
            for (member, score) in set.by_score() {
                all.push(member.len(), Operation::Score { member: member.to_vec(), score });
            }
        }
        Body::Siblings(siblings) => {
            for (_, value) in siblings.values() {
                // Only separate writes create several siblings.
                all.0.push((value.len(), vec![Operation::Assign { value: value.to_vec() }]));
            }
        }
    }
    let mut commands: Vec<Vec<Operation>> = all.0.into_iter().map(|(_, operations)| operations).collect();
    if let (Some(expiry), Some(last)) = (expiry, commands.last_mut()) {
        last.push(expiry);
    }
    Some(commands)
}

/// Commands, each with its size in bytes.
#[derive(Default)]
struct Commands(Vec<(usize, Vec<Operation>)>);

impl Commands {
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

/// Members, grouped into insertions of bounded size.
fn inserts<'a>(members: impl Iterator<Item = &'a [u8]>) -> impl Iterator<Item = (usize, Operation)> {
    let mut parts: Vec<(usize, Vec<Vec<u8>>)> = Vec::new();
    for member in members {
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
