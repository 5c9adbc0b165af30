//! The confirmation of a leader that several strong reads share.

use types::{Acks, GroupId, Guarantee, NodeId, Receipt, Role};

/// The result of one strong read, as far as other reads of its group can use it. A majority confirmed the group's
/// leader after that read began, and nothing beyond `index` was acknowledged by then.
///
/// Guarantee G-LINEARIZABLE depends on the driver here: a proof may serve only reads that arrived before the proving
/// read was passed to [`Node::handle`](crate::Node::handle).
#[derive(Clone, Copy, Debug)]
pub struct ReadProof {
    pub(in crate::raft) group: GroupId,
    pub(in crate::raft) index: u64,
    /// The confirmed term.
    pub(in crate::raft) term: u64,
    /// The confirmed leader, if it served the proving read.
    pub(in crate::raft) leader: Option<NodeId>,
    pub(in crate::raft) acks: Acks,
}

impl ReadProof {
    /// The proof in the receipt of a strong read. `group` is the read's
    /// [group](crate::Node::group_of_read) at its start. `None` if no majority confirmed the read.
    pub fn of(group: GroupId, receipt: &Receipt) -> Option<ReadProof> {
        let Receipt { delivered, term, acks, role, served_by, .. } = *receipt;
        let is_confirmed = delivered == Guarantee::Linearizable && receipt.read_lease.is_none();
        let (index, leader) = (receipt.session.seen(group), (role == Role::Leader).then_some(served_by));
        (is_confirmed && index > 0).then_some(ReadProof { group, index, term, leader, acks })
    }
}
