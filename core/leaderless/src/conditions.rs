//! The conditions under which a replica works. Unlike its configuration, they change while it runs.

use types::NodeId;
use values::Value;

use crate::record::Write;

/// Changes of other replicas that a replica's disk has room for.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum DiskAllowance {
    /// None.
    Nothing,
    /// Changes that only remove data.
    Removals,
    /// All.
    Everything,
}

impl DiskAllowance {
    /// Whether there is room for a change.
    pub(crate) fn suffices_for(self, write: &Write) -> bool {
        let only_removes = || {
            let mut added = Value::new(write.delta.kind());
            added.merge_delta(&Default::default(), &write.delta).is_ok() && added.is_empty()
        };
        self == DiskAllowance::Everything || self == DiskAllowance::Removals && only_removes()
    }
}

/// State of a replica's node and cluster. The default restricts nothing.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Conditions {
    /// Room on this replica's disk.
    pub room: DiskAllowance,
    /// Peers that lack room. They reject most changes, so changes are repeated to them less often.
    pub short_peers: Vec<NodeId>,
    /// Length of the longest record, and of the longest value in a message, in bytes. Longer ones are split.
    pub bytes_max: usize,
    /// Whether reports name the changes that are not applied yet. Allowed from cluster version 13 on.
    pub reports_pending: bool,
    /// Whether keys may expire by the wall clock.
    pub trusts_clock: bool,
    /// The node knows at least this generation of the holders after a crash.
    pub durable_generation: u64,
}

impl Default for Conditions {
    fn default() -> Conditions {
        Conditions {
            room: DiskAllowance::Everything,
            short_peers: Vec::new(),
            bytes_max: usize::MAX,
            reports_pending: true,
            trusts_clock: true,
            durable_generation: u64::MAX,
        }
    }
}
