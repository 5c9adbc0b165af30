//! Lookup of invariants by name, and the selection of those that a world does not check.
//!
//! Guarantee: a violation of an omitted invariant is not reported and does not end a world. Its consequences may
//! still be reported. So an invariant is needed exactly if some bug goes unnoticed without it.
//!
//! A world runs on one thread, and its checks are spread over the code. So [`OmittedInvariants::apply`] stores the
//! selection in the thread, and [`CheckOutcome::unless_left_out`] consults it after a violation.

use std::{cell::RefCell, collections::BTreeSet};

pub use super::families::{FAMILIES, Family, MEANINGS, Meaning};
use crate::world::failure::Violation;

/// Names of the invariants that are left out.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct OmittedInvariants(BTreeSet<&'static str>);

thread_local! {
    static LEFT_OUT: RefCell<OmittedInvariants> = const { RefCell::new(OmittedInvariants(BTreeSet::new())) };
}

/// Returns the names of all invariants.
pub fn all() -> impl Iterator<Item = &'static str> {
    FAMILIES.iter().flat_map(|(_, names)| names.iter().copied())
}

/// Returns the invariants that a name means: one invariant, or those of a family for `family:sessions`.
///
/// # Errors
/// If there is no such name. The text lists the existing names.
pub fn named(name: &str) -> Result<Vec<&'static str>, String> {
    if let Some(family) = name.strip_prefix("family:") {
        let found = FAMILIES.iter().find(|(known, _)| *known == family);
        let known = || FAMILIES.iter().map(|(known, _)| *known).collect::<Vec<_>>().join(", ");
        return found
            .map(|(_, names)| names.to_vec())
            .ok_or_else(|| format!("there is no family {family:?}; there are {}", known()));
    }
    let found = all().find(|known| *known == name);
    found.map(|name| vec![name]).ok_or_else(|| {
        let all = all().collect::<Vec<_>>().join(", ");
        format!("there is no invariant {name:?}; there are {all}, and families of them as family:NAME")
    })
}

impl OmittedInvariants {
    /// The empty set: all invariants are checked.
    pub const NOTHING: OmittedInvariants = OmittedInvariants(BTreeSet::new());

    /// Leaves out all invariants except these. Without names, nothing is left out.
    ///
    /// # Errors
    /// As for [`named`].
    pub fn all_but(names: &[String]) -> Result<OmittedInvariants, String> {
        if names.is_empty() {
            return Ok(OmittedInvariants::NOTHING);
        }
        let mut left_out: BTreeSet<_> = all().collect();
        for name in names {
            for invariant in named(name)? {
                left_out.remove(invariant);
            }
        }
        Ok(OmittedInvariants(left_out))
    }

    /// Leaves out another invariant, or a family as `family:NAME`.
    ///
    /// # Errors
    /// As for [`named`].
    pub fn leave_out(&mut self, name: &str) -> Result<(), String> {
        self.0.extend(named(name)?);
        Ok(())
    }

    /// Returns the union of both sets.
    pub fn and(&self, other: &OmittedInvariants) -> OmittedInvariants {
        OmittedInvariants(self.0.union(&other.0).copied().collect())
    }

    /// Whether an invariant is left out.
    pub fn holds(&self, invariant: &str) -> bool {
        self.0.contains(invariant)
    }

    /// Returns the names of the invariants.
    pub fn names(&self) -> impl Iterator<Item = &'static str> {
        self.0.iter().copied()
    }

    /// Leaves out these invariants in all worlds that this thread runs from now on.
    pub fn apply(self) {
        LEFT_OUT.set(self);
    }
}

/// Whether this thread's world leaves out an invariant.
pub fn is_left_out(invariant: &str) -> bool {
    LEFT_OUT.with_borrow(|left_out| left_out.holds(invariant))
}

/// Result of a check.
pub trait CheckOutcome {
    /// Returns success if the result only breaks an invariant that is left out, otherwise the unchanged result.
    fn unless_left_out(self) -> Self;
}

impl CheckOutcome for Result<(), Violation> {
    fn unless_left_out(self) -> Self {
        self.or_else(|broken| if is_left_out(broken.invariant) { Ok(()) } else { Err(broken) })
    }
}
