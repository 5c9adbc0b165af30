//! Values of the replay: plain bytes, counters and sets, each addition with its origin. The model shares no code with
//! the crate `values`.

use std::collections::BTreeMap;

use keyspace::{Command, provisional::Base};
use types::{clock::Dot, contract::Values};
use values::{Body, Operation, Value, codec::decode_value};

/// The change that added a member or an amount.
#[derive(Clone, Copy, Debug, Default)]
pub struct Origin {
    pub revision: u64,
    /// The provisional write, if the change was one.
    pub write: Option<Dot>,
}

/// The value of a key. Equality ignores origins, which clients cannot see.
#[derive(Clone, Debug)]
pub enum Content {
    Bytes(Vec<u8>),
    /// A sum with the origin of its last amount.
    Count(i128, Origin),
    Members(BTreeMap<Vec<u8>, Origin>),
}

impl PartialEq for Content {
    fn eq(&self, other: &Content) -> bool {
        match (self, other) {
            (Content::Bytes(one), Content::Bytes(other)) => one == other,
            (Content::Count(one, _), Content::Count(other, _)) => one == other,
            (Content::Members(one), Content::Members(other)) => one.keys().eq(other.keys()),
            _ => false,
        }
    }
}

/// An operation would lower a counter below this minimum.
#[derive(Clone, Copy, Debug)]
pub struct MinimumError(pub u64);

impl Content {
    /// Converts a stored value in a response.
    pub fn of_bytes(kind: Values, bytes: &[u8]) -> Content {
        let typed = decode_value(bytes).ok().filter(|_| kind != Values::Register);
        typed.map_or_else(|| Content::Bytes(bytes.to_vec()), |value| Content::of_value(&value))
    }

    /// Converts a typed value in a response.
    pub fn of_value(value: &Value) -> Content {
        let origin = Origin::default();
        match value.body() {
            Body::Counter(counter) => Content::Count(counter.get(), origin),
            Body::Set(set) => {
                Content::Members(set.members_from(b"").map(|member| (member.to_vec(), origin)).collect())
            }
            other => Content::Bytes(format!("{other:?}").into_bytes()),
        }
    }

    /// Returns the value after a put, a delete or operations.
    pub fn after(
        old: Option<&Content>,
        command: &Command,
        at_least: Option<u64>,
        origin: Origin,
    ) -> Result<Option<Content>, MinimumError> {
        let operations = match command {
            Command::Put { value, .. } => return Ok(Some(Content::Bytes(value.clone()))),
            Command::Operate { operations, .. } => operations,
            _ => return Ok(None),
        };
        let mut content = old.cloned().unwrap_or_else(|| match operations[0] {
            Operation::Add { .. } | Operation::Reset => Content::Count(0, Origin::default()),
            _ => Content::Members(BTreeMap::new()),
        });
        let before = content.sum();
        for operation in operations {
            match (&mut content, operation) {
                (Content::Count(sum, last), Operation::Add { by }) => {
                    (*sum, *last) = (*sum + i128::from(*by), origin)
                }
                (Content::Count(sum, last), Operation::Reset) => (*sum, *last) = (0, Origin::default()),
                (Content::Members(set), Operation::Insert { members }) => {
                    set.extend(members.iter().map(|member| (member.clone(), origin)));
                }
                (Content::Members(set), Operation::Remove { members }) => {
                    set.retain(|member, _| !members.contains(member))
                }
                _ => unreachable!("no client sends {operation:?} to this keyspace"),
            }
        }
        match at_least {
            Some(minimum) if content.sum() < before && content.sum() < minimum.into() => {
                Err(MinimumError(minimum))
            }
            _ => Ok(Some(content)),
        }
    }

    /// Returns a command without its effects on additions that a writer with this base had not seen. `None` if the
    /// command replaces the whole value.
    pub fn sparing_unseen(&self, command: &Command, base: &Base) -> Option<Command> {
        let mut command = command.clone();
        let Command::Operate { operations, .. } = &mut command else { return None };
        let is_seen = |origin: &Origin| {
            origin.revision <= base.revision || origin.write.is_some_and(|write| base.pending.contains(write))
        };
        operations.retain_mut(|operation| match (self, operation) {
            (Content::Count(_, last), Operation::Reset) => last.revision <= base.revision,
            (Content::Members(set), Operation::Insert { members } | Operation::Remove { members }) => {
                members.retain(|member| set.get(member).is_none_or(is_seen));
                true
            }
            _ => true,
        });
        Some(command)
    }

    /// Returns the length of a plain value. Only keyspaces with plain values have a quota here.
    pub fn bytes(&self) -> usize {
        if let Content::Bytes(bytes) = self { bytes.len() } else { 0 }
    }

    fn sum(&self) -> i128 {
        if let Content::Count(sum, _) = self { *sum } else { 0 }
    }
}
