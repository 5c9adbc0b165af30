//! Errors that stop a node.

use types::GroupId;

/// The replica must stop: continuing could violate a guarantee. Keep its files and look at the reason.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Fatal {
    /// The state store failed or is damaged.
    #[error(transparent)]
    Store(#[from] storage::StoreError),
    /// A committed entry cannot be understood: written by a newer version, or damaged.
    #[error("group {group} entry {index} cannot be applied: {reason}; start a newer release")]
    Entry {
        /// The group.
        group: GroupId,
        /// The entry.
        index: u64,
        /// The reason.
        reason: String,
    },
    /// This release does not know the cluster's version.
    #[error(
        "the cluster was upgraded to cluster version {found}, and this release knows versions up to {newest}: start the newer \
         release again; see docs/operating/upgrade.md"
    )]
    ClusterVersion {
        /// The cluster's version.
        found: u32,
        /// The newest that this release knows.
        newest: u32,
    },
    /// The log and the checkpoint on disk do not fit together.
    #[error("group {group} cannot be recovered: {reason}")]
    Recover {
        /// The group.
        group: GroupId,
        /// The reason.
        reason: String,
    },
}
