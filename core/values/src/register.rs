//! A register: the bytes of the last assignment. Concurrent assignments are kept side by side until a later
//! assignment has seen them. A read returns the one with the greatest stamp.

use types::{Hlc, clock::VersionVector};

use crate::{dots::Dots, value::Stamp};

/// Bytes that the last assignment set.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Register(pub(crate) Dots<(Hlc, Vec<u8>)>);

impl Register {
    /// The bytes; `None` before the first assignment.
    pub fn get(&self) -> Option<&[u8]> {
        let last = self.0.iter().max_by_key(|(dot, (at, _))| Stamp { at: *at, dot: *dot });
        last.map(|(_, (_, value))| value.as_slice())
    }

    /// The timestamp of the assignment that reads return.
    pub fn assigned_at(&self) -> Option<Hlc> {
        self.0.iter().map(|(_, (at, _))| *at).max()
    }

    pub(crate) fn assign(&mut self, value: Vec<u8>, stamp: Stamp) {
        self.0 = Dots::replaced_by(stamp.dot, (stamp.at, value));
    }

    pub(crate) fn merge(&mut self, seen: &VersionVector, other: &Register, others_seen: &VersionVector) {
        self.0 = self.0.merged(seen, &other.0, others_seen);
    }
}
