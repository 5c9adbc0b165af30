//! Fields that are hidden from the command lines of earlier releases, which reject a field that they do not know.

use super::{Contract, FIELDS};

/// The major, minor and patch number of a release.
pub type ReleaseNumber = [u32; 3];

impl Contract {
    /// The contract for the command line of a release. Later fields have their defaults, so they are not written.
    pub fn seen_by(self, release: ReleaseNumber) -> Contract {
        self.with_hidden_of(&Contract::default(), release, |_| false)
    }

    /// Takes from `whole` each field that is hidden from the release, unless the client has named that field itself.
    pub fn with_hidden_of(
        mut self,
        whole: &Contract,
        release: ReleaseNumber,
        is_named: impl Fn(&str) -> bool,
    ) -> Contract {
        for field in FIELDS.iter().filter(|field| field.since > Some(release) && !is_named(field.name)) {
            (field.set)(&mut self, (field.get)(whole).into()).expect("a field accepts its own values");
        }
        self
    }
}
