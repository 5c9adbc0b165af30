//! The one list of allowed differences from etcd.
//!
//! The comparison avoids a request, or ignores a part of a response, only under an item of this list. Each item marks
//! the passage of `docs/reference/etcd.md` that describes it. Only IDs, times, sizes and the order of unordered lists
//! need no item, since they differ between two clusters of etcd too.

use std::sync::OnceLock;

use clap::ValueEnum;

/// The differences that this run reports nevertheless.
static FORBIDDEN: OnceLock<Vec<KnownDifference>> = OnceLock::new();

/// A documented difference between etcd and Quorate.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub enum KnownDifference {
    SortTies,
    KeysOnlyLease,
    NegativeRevision,
    SerializableLag,
    MissingLeaseAndKey,
    OrderOfErrors,
    DeleteAndPut,
    EventOrder,
    WatchHeader,
    CompactedWatchId,
    CompactedPrevious,
    NegativeLeaseId,
    EndedCandidate,
    CampaignRevision,
    OrderOfChecks,
    EnforcedAccess,
    HashValue,
    Downgrade,
}

impl KnownDifference {
    /// Whether this run tolerates the difference.
    pub fn is_allowed(self) -> bool {
        FORBIDDEN.get().is_none_or(|forbidden| !forbidden.contains(&self))
    }
}

/// Makes the run report these differences, which shows whether they still exist.
pub fn forbid(differences: &[KnownDifference]) {
    FORBIDDEN.set(differences.to_vec()).expect("a run has one set of options");
}
