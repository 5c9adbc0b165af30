//! The number of disks that acknowledge a write after a recovery.

use std::fmt;

use offline::Plan;
use serde::Serialize;
use survey::{disks::majority, words::counted};

/// The disks that have a write to a Raft keyspace when `ack = quorum` acknowledges it.
#[derive(Clone, Copy, Debug, Serialize)]
pub(super) struct AcknowledgingDisks {
    /// The number until the other survivors have the snapshot of a group's source.
    at_first: usize,
    /// The number from then on, unless a balanced keyspace has fewer replicas than there are voters.
    once_copied: usize,
    /// Number of the survivors that vote.
    voters: usize,
}

impl AcknowledgingDisks {
    pub(super) fn after(plan: &Plan) -> AcknowledgingDisks {
        let voters = plan.topology.goal_voters().len();
        // Each group's source begins as its only voter.
        AcknowledgingDisks { at_first: majority(1), once_copied: majority(voters), voters }
    }
}

impl fmt::Display for AcknowledgingDisks {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let AcknowledgingDisks { at_first, once_copied, voters } = *self;
        write!(f, "a write is now acknowledged by {}", counted(at_first as u64, "disk"))?;
        match once_copied > at_first {
            true => write!(f, ", and by {once_copied} of {voters} once the survivors have copied each shard"),
            false => write!(f, ", and is lost with that disk"),
        }?;
        write!(f, "; `quorate status` warns while voters are missing")
    }
}
