//! Concurrent assignments that reads do not return. Of several assignments of the same place, a read returns the
//! one with the greatest stamp. The others are kept beside it until a writer that has seen them sets the place
//! again.

use types::Hlc;

use crate::{
    dots::Dots,
    value::{Body, Stamp, Value},
};

/// A concurrent assignment that reads do not return.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct HiddenAssignment {
    /// The field or member that it set; `None`: the value itself.
    pub part: Option<Vec<u8>>,
    /// The assigned bytes, or a score as text.
    pub value: Vec<u8>,
    /// The assignment.
    pub stamp: Stamp,
    /// The assignment that reads return.
    pub read: Stamp,
}

impl Value {
    /// All such assignments: of a register, of the registers in a map, and of scores.
    pub fn unread(&self) -> Vec<HiddenAssignment> {
        match &self.body {
            Body::Register(register) => beside(None, &register.0, Clone::clone),
            Body::Map(map) => {
                let registers =
                    map.0.iter().filter_map(|(name, field)| Some((name, field.register.as_ref()?)));
                registers.flat_map(|(name, register)| beside(Some(name), &register.0, Clone::clone)).collect()
            }
            Body::SortedSet(set) => {
                let text = |score: &crate::Score| score.to_string().into_bytes();
                set.0.iter().flat_map(|(member, score)| beside(Some(member), &score.assigned, text)).collect()
            }
            Body::Counter(_) | Body::Set(_) | Body::Siblings(_) => Vec::new(),
        }
    }
}

fn beside<V: Clone>(
    part: Option<&Vec<u8>>,
    dots: &Dots<(Hlc, V)>,
    shown: impl Fn(&V) -> Vec<u8>,
) -> Vec<HiddenAssignment> {
    let all = || dots.iter().map(|(dot, (at, value))| (Stamp { at: *at, dot: *dot }, value));
    let Some(read) = all().map(|(stamp, _)| stamp).max() else { return Vec::new() };
    let others = all().filter(|(stamp, _)| *stamp != read);
    others
        .map(|(stamp, value)| HiddenAssignment { part: part.cloned(), value: shown(value), stamp, read })
        .collect()
}
