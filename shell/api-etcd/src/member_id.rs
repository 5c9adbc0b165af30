//! etcd's ids of members.

use types::NodeId;

/// A member's id: its node number plus one, since 0 stands for "no member".
pub(crate) fn member_id(node: NodeId) -> u64 {
    node.0.wrapping_add(1)
}

/// The node with this member id; `None` for 0.
pub(crate) fn node_of(member_id: u64) -> Option<NodeId> {
    member_id.checked_sub(1).map(NodeId)
}
