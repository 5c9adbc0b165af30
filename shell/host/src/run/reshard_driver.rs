//! Whether the reshards have a driver, which is the leader of the meta group. Only the driver can end a reshard's
//! slowing of writes, so a node slows no write without one.

use node::Node;
use types::{GroupId, NodeId, Now};

/// Whether the node with this ID sees a leader of the meta group that can commit.
pub(super) fn exists(node: &Node, own: NodeId, now: Now) -> bool {
    let Some(meta) = node.raft(GroupId::META) else { return false };
    let peers = node.peers_heard(now).into_iter().filter(|peer| peer.silent_ms.is_some() && !peer.suspected);
    let heard = Vec::from_iter(peers.map(|peer| peer.node).chain([own]));
    let voters = Vec::from_iter(meta.members().all_voters().map(|replica| replica.node));
    can_commit(meta.leader(), &voters, &heard)
}

/// A data node never campaigns, so it keeps its last leader, and has to judge by the nodes that it hears.
fn can_commit(leader: Option<NodeId>, voters: &[NodeId], heard: &[NodeId]) -> bool {
    leader.is_some_and(|leader| heard.contains(&leader))
        && types::members::is_majority(voters.iter().copied(), |node| heard.contains(&node))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_driver_is_a_leader_that_is_heard_together_with_a_majority() {
        let drives = |leader: Option<u64>, heard: &[u64]| {
            let heard = Vec::from_iter(heard.iter().copied().map(NodeId));
            can_commit(leader.map(NodeId), &[0, 1, 2].map(NodeId), &heard)
        };
        assert!(drives(Some(0), &[0, 1, 3]));
        assert!(!drives(None, &[0, 1, 2, 3]), "the voters have elected nobody");
        assert!(!drives(Some(0), &[1, 2, 3]), "the leader is silent");
        assert!(!drives(Some(0), &[0, 3, 4]), "only data nodes remain beside the last leader");
    }
}
