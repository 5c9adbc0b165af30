//! Why two members do not talk to each other although they belong to one cluster.

use types::NodeId;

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
         mounted again, or `quorate node replace {peer} --new-disk` has given its place to the new one"
    )]
    PeerDisk {
        /// The peer.
        peer: NodeId,
    },
    /// The peer runs on an old copy of its disk.
    #[error(
        "node {peer} runs on an old copy of its data directory; it has no vote until the present one is back, or \
         `quorate node replace {peer} --new-disk` has let the copy catch up"
    )]
    PeerCopy {
        /// The peer.
        peer: NodeId,
    },
    /// The peer knows this node by another disk, or the peer has data and this node has none.
    #[error(
        "node {by} knows this node by another disk: this data directory was emptied, or the disk is not mounted; mount it and start again, \
         or run `quorate node replace {node} --new-disk` if it is lost"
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
         `quorate node replace {node} --new-disk` if that is lost"
    )]
    OwnCopy {
        /// The peer.
        by: NodeId,
        /// This node.
        node: NodeId,
    },
    /// The peer's release does not report whether the peer is new.
    #[error(
        "this node has no data, and node {peer} runs an earlier release, which does not say whether it has any; upgrade node {peer}, or, if \
         the cluster is new, start this node with --first-election"
    )]
    Silent {
        /// The peer.
        peer: NodeId,
    },
}

impl Mismatch {
    /// Whether it is this node's disk that is refused.
    pub fn is_own(&self) -> bool {
        matches!(self, Mismatch::OwnDisk { .. } | Mismatch::OwnCopy { .. })
    }
}

fn list(nodes: &[NodeId]) -> String {
    nodes.iter().map(ToString::to_string).collect::<Vec<_>>().join(", ")
}
