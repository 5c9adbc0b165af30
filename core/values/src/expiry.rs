//! The expiry time of a key, as part of its value. The last assignment decides, and merging treats it as it treats
//! the other parts.
//!
//! - A register that is set, and a sibling that is written, never expire unless the same request sets a time. So a
//!   time does not apply to a later write, nor to a concurrent write that did not know of it.
//! - Members, fields and amounts that are added to a counter, a set, a map or a sorted set live as long as the key.
//! - A key that is created again does not inherit its old time.
//!
//! Nothing here reads a clock: the caller compares the times, and removes an expired key with a regular change.

use types::{Hlc, clock::Dot};

use crate::{
    dots::Dots,
    operation::{Answer, Operation},
    parts::UnloadedSize,
    value::{Body, Stamp, Value},
};

/// Assignments of a key's expiry: each has its timestamp, and the expiry in milliseconds since the Unix epoch.
pub(crate) type Expiry = Dots<(Hlc, u64)>;

impl Value {
    /// The key's expiry in milliseconds since the Unix epoch, and the operation that set it; `None`: the key does
    /// not expire.
    pub fn expires(&self) -> Option<(u64, Dot)> {
        let said = self.expiry.iter().map(|(dot, (at, ends_ms))| (Stamp { at: *at, dot: *dot }, *ends_ms));
        let (said, ends_ms) = said.max()?;
        let written_later = match &self.body {
            Body::Register(register) => {
                register.0.iter().any(|(dot, (at, _))| Stamp { at: *at, dot: *dot } > said)
            }
            Body::Siblings(siblings) => siblings.values().iter().any(|(write, _)| *write > said),
            Body::Counter(_) | Body::Set(_) | Body::Map(_) | Body::SortedSet(_) => false,
        };
        (!written_later).then_some((ends_ms, said.dot))
    }

    fn ends_at(&mut self, at_ms: u64, stamp: Stamp) -> Answer {
        let existed = !self.is_empty();
        if existed {
            self.expiry = Dots::replaced_by(stamp.dot, (stamp.at, at_ms));
        }
        Answer::Assigned { existed }
    }

    /// Applies the effect of an operation on the expiry. Returns a result for operations that have no other effect.
    pub(crate) fn keep_time(
        &mut self,
        rest: UnloadedSize,
        operation: &Operation,
        stamp: Stamp,
    ) -> Option<Answer> {
        match operation {
            Operation::Expire { ttl_ms } => {
                Some(self.ends_at(stamp.at.wall_ms().saturating_add(*ttl_ms), stamp))
            }
            Operation::ExpireAt { at_ms } => Some(self.ends_at(*at_ms, stamp)),
            Operation::Persist => {
                let existed = !self.is_empty() && self.expires().is_some();
                self.expiry = Dots::default();
                Some(Answer::Assigned { existed })
            }
            Operation::Assign { .. } | Operation::Replace { value: Some(_), .. } => {
                self.expiry = Dots::default();
                None
            }
            _ => {
                if self.is_empty() && rest.members == 0 {
                    self.expiry = Dots::default();
                }
                None
            }
        }
    }
}
