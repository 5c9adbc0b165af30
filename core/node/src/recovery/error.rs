//! Reasons why a step of a recovery is refused, or fails.

use storage::StoreError;
use types::{NodeId, limits::VOTERS_MAX};

use super::{FORMAT, name_nodes};
use crate::api::Fatal;

/// Why a step of a recovery did not complete. Only [`RecoveryError::Disk`] can follow a change.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum RecoveryError {
    /// The disk failed or is full, or its content is damaged.
    #[error("{0}")]
    Disk(#[from] Fatal),
    /// Another release wrote the inspection or the plan.
    #[error("the file has format {0}, and this release reads format {FORMAT}")]
    Format(u32),
    /// An inspection or a plan is not as its command wrote it.
    #[error("the file was changed after it was written: {0}")]
    Edited(&'static str),
    /// The plan has no inspection.
    #[error("no node was inspected")]
    NoSurvivor,
    /// The survivors exceed the limit of voters.
    #[error("{0} nodes were inspected besides data nodes, and at most {VOTERS_MAX} nodes can vote")]
    TooManySurvivors(usize),
    /// The inputs are from different clusters.
    #[error("cluster {0} and cluster {1} cannot be recovered together")]
    OtherCluster(String, String),
    /// A node is inspected twice, or is both inspected and lost.
    #[error("node {0} is given twice among the inspections and the lost nodes")]
    GivenTwice(NodeId),
    /// Members are neither inspected nor lost.
    #[error("the plan lacks {}: each member must be inspected or named as lost", name_nodes(.0))]
    Unaccounted(Vec<NodeId>),
    /// An inspected disk was removed from the cluster, or never joined it.
    #[error("the inspected disk of node {0} is not a member: it was removed or emptied, or has not joined")]
    NotMember(NodeId),
    /// The survivors can continue without a recovery.
    #[error("the inspected nodes are a quorum of every group, so no recovery is needed")]
    HasQuorum,
    /// The plan has no inspection of this node.
    #[error("node {0} is not a survivor in this plan")]
    NotPlanned(NodeId),
    /// The disk whose losses are to be listed is that of a survivor, after the recovery.
    #[error("node {0} has survived, and the plan has erased the dropped writes from this disk")]
    NotLost(NodeId),
    /// The disk whose losses are to be listed was lost in another recovery than that of the plan.
    #[error("this disk of node {0} was lost in another recovery than that of the plan")]
    OtherRecovery(NodeId),
    /// The disk is not as it was inspected.
    #[error("the logs of node {0} have changed since its inspection, or its data directory is another one")]
    Outdated(NodeId),
}

impl RecoveryError {
    /// The operator's next step.
    pub fn next_step(&self) -> &'static str {
        match self {
            RecoveryError::Disk(_) => {
                "keep the node stopped; free some space or repair the disk and repeat the command, or plan again with \
                 this node among --lost"
            }
            RecoveryError::Format(_) => "use the same release for all steps",
            RecoveryError::Edited(_) | RecoveryError::NoSurvivor => {
                "stop all survivors, run `quorate recover inspect` on each, and plan again"
            }
            RecoveryError::Outdated(_) => {
                "keep this directory, and stop all survivors; put back the copies of those that have the plan, inspect \
                 all again, and plan with --undone 1 if any of them has run with the plan"
            }
            RecoveryError::TooManySurvivors(_) => {
                "name the surplus learners with --lost, and add them again later"
            }
            RecoveryError::OtherCluster(..) => "use the files and data directories of one cluster",
            RecoveryError::GivenTwice(_) => {
                "give each survivor's inspection once, and only the others with --lost"
            }
            RecoveryError::Unaccounted(_) => "add their inspections, or name them with --lost",
            RecoveryError::NotMember(_) => {
                "keep its directory, omit its inspection, and name the node with --lost; if a recovery removed it by \
                 mistake, inspect the other nodes' copies from before that recovery instead, and plan with --undone 1"
            }
            RecoveryError::HasQuorum => {
                "start the inspected nodes, and remove each lost node with `quorate node remove N --lost`"
            }
            RecoveryError::NotLost(_) => {
                "use the data directory of a removed node, or a copy of this directory from before the recovery"
            }
            RecoveryError::OtherRecovery(_) => "use the plan of the first recovery after this disk's loss",
            RecoveryError::NotPlanned(_) => {
                "apply the plan to the inspected nodes, or plan again with this node"
            }
        }
    }
}

impl From<StoreError> for RecoveryError {
    fn from(error: StoreError) -> RecoveryError {
        RecoveryError::Disk(error.into())
    }
}
