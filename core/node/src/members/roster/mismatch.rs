//! Why two members do not talk to each other although they belong to one cluster.

use types::{NodeId, versions};

/// The alternative to a disk's replacement, which needs a majority.
const OR_RECOVER: &str = "without a majority of intact disks, use `quorate recover` instead";

/// Reason for refusing a peer's connection. Each message names the next step.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Mismatch {
    /// The lists of members differ.
    #[error(
        "node {peer} was configured with the members {}, and this node with {}; nodes with different members must not replicate; correct \
         the node whose list is wrong, with an empty data directory if it has never been part of this cluster",
        list(theirs),
        list(ours)
    )]
    Members {
        /// The peer.
        peer: NodeId,
        /// This node's members.
        ours: Vec<NodeId>,
        /// The peer's members.
        theirs: Vec<NodeId>,
    },
    /// The peer runs on a disk that is not the one it voted with.
    #[error(
        "node {peer} runs on another disk than before: its data directory was emptied or is not mounted; it has no vote until its disk is \
         mounted again, or `quorate node replace {peer} --new-disk` has given its place to the new one; {}",
        OR_RECOVER
    )]
    PeerDisk {
        /// The peer.
        peer: NodeId,
    },
    /// The peer runs on an old copy of its disk.
    #[error(
        "node {peer} runs on an old copy of its data directory; it has no vote until the present one is back, or \
         `quorate node replace {peer} --new-disk` has let the copy catch up; {}",
        OR_RECOVER
    )]
    PeerCopy {
        /// The peer.
        peer: NodeId,
    },
    /// The peer knows this node by another disk, or the peer has data and this node has none.
    #[error(
        "node {by} knows this node by another disk: this data directory was emptied, or the disk is not mounted; mount it and start again, \
         or run `quorate node replace {node} --new-disk` if it is lost; {}",
        OR_RECOVER
    )]
    OwnDisk {
        /// The peer.
        by: NodeId,
        /// This node.
        node: NodeId,
    },
    /// This node's disk lacks a start that the peer knows of.
    #[error(
        "node {by} knows of later starts of this node: this data directory is an old copy; start it with the present one, or run \
         `quorate node replace {node} --new-disk` if that is lost; {}",
        OR_RECOVER
    )]
    OwnCopy {
        /// The peer.
        by: NodeId,
        /// This node.
        node: NodeId,
    },
    /// The peer has a founder's number and data, on another disk than that founder had.
    #[error(
        "the cluster was founded twice: node {peer} lost its disk, and has begun another cluster under the same ID; the two \
         never merge; stop node {peer}, and mount its earlier disk, or see `quorate recover` if the founders' disks are lost"
    )]
    PeerFounding {
        /// The peer.
        peer: NodeId,
    },
    /// This node is a founder with data, and a node that joined knows that founder by another disk.
    #[error(
        "the cluster was founded twice: node {by} joined when this node had another disk, and has the data of that cluster; the \
         two never merge; stop this node, and mount its earlier disk, or see `quorate recover` if the founders' disks are lost"
    )]
    OwnFounding {
        /// The peer.
        by: NodeId,
    },
    /// This node and the peer have no data, and the peer has met a member of the cluster.
    #[error(
        "this node has no data, and node {by} reports that the cluster exists already, so this node founds no second \
         cluster; mount its disk, or run `quorate node add {node} --peer HOST:PORT` at the cluster"
    )]
    Founded {
        /// The peer.
        by: NodeId,
        /// This node.
        node: NodeId,
    },
    /// The peer's release knows no version from [`versions::FLOOR`] on.
    #[error(
        "node {peer} runs a release before 0.7.0, which cannot run beside this release; upgrade all nodes to 0.7.0 \
         first, or stop all nodes and start this release on their data directories"
    )]
    BelowFloor {
        /// The peer.
        peer: NodeId,
    },
    /// The peer is neither a member nor invited.
    #[error("node {peer} is not a member, and has no valid invitation; `quorate node add {peer}` invites it")]
    Stranger {
        /// The peer.
        peer: NodeId,
    },
    /// The peer is invited, and does not know of its admission yet. This passes by itself.
    #[error("node {peer} is invited, and waits to be admitted")]
    Applicant {
        /// The peer.
        peer: NodeId,
    },
    /// The peer runs on a disk that was removed.
    #[error("node {peer} runs on a data directory that was removed from the cluster; stop that process")]
    PeerRemoved {
        /// The peer.
        peer: NodeId,
    },
    /// The peer survived the loss of a majority, and was started without the plan of the recovery.
    #[error(
        "node {peer} was started without the plan of the recovery; stop it, and run `quorate recover apply` on it; keep \
         its data directory, which may have the only copy of the newest writes"
    )]
    PeerUnrecovered {
        /// The peer.
        peer: NodeId,
    },
    /// The peer's release is too old to join.
    #[error(
        "node {peer} runs a release that does not support cluster version {required}, so it cannot join; upgrade it"
    )]
    PeerRelease {
        /// The peer.
        peer: NodeId,
        /// The cluster's version.
        required: u32,
    },
    /// This node has no data, and the peer knows of no invitation for it.
    #[error(
        "this node has no data, and node {by} knows of no valid invitation for it; mount its disk if it had one, \
         or run `quorate node add {node} --peer HOST:PORT`"
    )]
    NotInvited {
        /// The peer.
        by: NodeId,
        /// This node.
        node: NodeId,
    },
    /// This node is invited, and its disk is not bound yet.
    #[error(
        "node {node} is invited, and waits until a member has dialled it and bound its disk; if this lasts, check the \
         node's peer address in `quorate node list`"
    )]
    Invited {
        /// This node.
        node: NodeId,
    },
    /// This node's disk was removed.
    #[error(
        "node {node} was removed from the cluster, and its data directory cannot be used again; to add this \
         machine again, move the directory aside, and run `quorate node add`; if the node was removed as lost or by a \
         recovery, that directory may have the only copy of some writes"
    )]
    Removed {
        /// This node.
        node: NodeId,
    },
    /// Another disk has joined under this node's number.
    #[error(
        "the join token was already used: node {node} is a member with another data directory; start it with that \
         directory, or run `quorate node replace {node} --new-disk` if that is lost; a further node needs its own token"
    )]
    TokenUsed {
        /// This node.
        node: NodeId,
    },
    /// The token's invitation has expired.
    #[error(
        "the join token has expired; run `quorate node add {node} --peer HOST:PORT` again, and use its token"
    )]
    TokenExpired {
        /// This node.
        node: NodeId,
    },
    /// The cluster does not have the token's invitation.
    #[error(
        "the join token is no longer valid: its invitation was used, withdrawn or replaced; run \
         `quorate node add {node} --peer HOST:PORT` again, and use its token"
    )]
    TokenUnknown {
        /// This node.
        node: NodeId,
    },
    /// This node's release is too old to join.
    #[error(
        "the cluster has version {required}, and this release supports versions up to {}; install the members' release",
        versions::NEWEST
    )]
    OwnRelease {
        /// The cluster's version.
        required: u32,
    },
}

impl Mismatch {
    /// Whether it is this node that is refused.
    pub fn is_own(&self) -> bool {
        let waits =
            matches!(self, Mismatch::NotInvited { .. } | Mismatch::Invited { .. } | Mismatch::Founded { .. });
        waits
            || self.is_final()
            || matches!(
                self,
                Mismatch::OwnDisk { .. } | Mismatch::OwnCopy { .. } | Mismatch::OwnFounding { .. }
            )
    }

    /// Whether this node cannot become a member by waiting.
    pub(super) fn is_final(&self) -> bool {
        matches!(
            self,
            Mismatch::Removed { .. }
                | Mismatch::TokenUsed { .. }
                | Mismatch::TokenExpired { .. }
                | Mismatch::TokenUnknown { .. }
                | Mismatch::OwnRelease { .. }
        )
    }
}

fn list(nodes: &[NodeId]) -> String {
    nodes.iter().map(ToString::to_string).collect::<Vec<_>>().join(", ")
}
