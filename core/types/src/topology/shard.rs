//! The replicas of one shard, and the arithmetic of its quorums.
//!
//! [`ShardReplicas::judge`] knows no topology, so it serves any placement. The shard's
//! [health](super::Conditions::health) builds on it.

use std::collections::BTreeSet;

use crate::{
    Contract, GroupId, NodeId,
    contract::{Ack, OnPartition, Replication},
    placement,
};

/// The nodes on which a shard's writes and quorums depend.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ShardReplicas {
    /// Name of the shard's keyspace.
    pub keyspace: String,
    /// The shard's group.
    pub group: GroupId,
    /// The keyspace's contract.
    pub contract: Contract,
    /// The number of replicas if it stays the same while the cluster's size changes.
    pub fixed_replicas: Option<u32>,
    /// The replicas that count for quorums. During a move, these are the replicas after the move.
    pub current: Vec<NodeId>,
    /// During a move, all replicas from before the move; otherwise empty.
    pub outgoing: Vec<NodeId>,
    /// Further nodes that may have accepted writes alone, and have not been drained.
    pub former: Vec<NodeId>,
    /// The nodes whose disks were declared lost earlier.
    pub lost: Vec<NodeId>,
    /// Whether the move follows a recovery. Any outgoing replica may then have the only copy of a write.
    pub is_recovering: bool,
}

/// The acknowledged writes that may have been only on lost disks. A later variant is worse.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum WriteLoss {
    /// Writes that the contract allows to be on a single disk.
    SingleCopy,
    /// Also writes that a quorum acknowledged.
    Quorum,
}

/// The state of a shard after a change or a fault.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ShardVerdict {
    /// The writes that may be lost with the newly lost disks.
    pub loss: Option<WriteLoss>,
    /// Number of further nodes that may fail until the shard has no quorum; `None` if it has none.
    pub spare_nodes: Option<usize>,
    /// Whether the shard would have no quorum again, even if all silent nodes returned.
    pub needs_recovery: bool,
}

impl ShardReplicas {
    /// A shard whose data does not move, and that has lost no disk.
    pub fn settled(
        keyspace: &str,
        group: GroupId,
        contract: Contract,
        current: Vec<NodeId>,
    ) -> ShardReplicas {
        ShardReplicas {
            keyspace: keyspace.to_owned(),
            group,
            contract,
            fixed_replicas: None,
            current,
            outgoing: Vec::new(),
            former: Vec::new(),
            lost: Vec::new(),
            is_recovering: false,
        }
    }

    /// Judges the shard once the disks of the nodes `lost` are gone too, while only the nodes `reachable` respond.
    pub fn judge(&self, lost: &[NodeId], reachable: &BTreeSet<NodeId>) -> ShardVerdict {
        self.judge_by(lost, &|node| reachable.contains(&node))
    }

    pub(super) fn judge_by(&self, lost: &[NodeId], responds: &dyn Fn(NodeId) -> bool) -> ShardVerdict {
        let is_lost = |node: &NodeId| lost.contains(node) || self.lost.contains(node);
        let is_hit = |set: &[NodeId]| set.iter().any(|node| lost.contains(node) && !self.lost.contains(node));
        let (replication, is_single) = (self.contract.replication, self.contract.allows_single_copy());
        let is_any_hit = is_hit(&self.current) || is_hit(&self.outgoing) || is_hit(&self.former);
        let loss = (is_single && is_any_hit).then_some(WriteLoss::SingleCopy);
        let mut verdict = ShardVerdict { loss, spare_nodes: Some(usize::MAX), needs_recovery: false };
        let is_moving = self.is_moving() && !crate::has_bug!(crate::Planted::MoveNotJudged.is_planted());
        let sets = [(&self.current, false), (&self.outgoing, true)];
        for (set, is_outgoing) in sets.into_iter().take(1 + usize::from(is_moving)) {
            let (majority, intact) = (set.len() / 2 + 1, set.iter().filter(|node| !is_lost(node)).count());
            let copies = if is_outgoing && self.is_recovering { 1 } else { majority };
            let keeps_writes = set.len() - intact < copies;
            if is_hit(set) && !keeps_writes && !(is_single && set.len() == 1) {
                verdict.loss = Some(WriteLoss::Quorum);
            }
            // Without a log, the intact replicas together can hand over, even if they are no majority.
            let hands_over = replication != Replication::Raft
                && (is_outgoing || !is_moving)
                && (keeps_writes || (self.is_recovering && intact > 0));
            verdict.needs_recovery |=
                intact < majority && !hands_over && replication != Replication::Leaderless;
            let needs_all = is_outgoing && hands_over && (self.is_recovering || intact < majority);
            let running = set.iter().filter(|node| !is_lost(node) && responds(**node)).count();
            let spare_nodes = running.checked_sub(if needs_all { intact } else { majority });
            verdict.spare_nodes = verdict.spare_nodes.min(spare_nodes);
        }
        verdict
    }

    /// The shard's number in its keyspace.
    pub fn number(&self) -> u32 {
        let first = GroupId::of_keyspace(self.group.create_revision()).max(GroupId::META);
        self.group.0.saturating_sub(first.0) as u32
    }

    /// The shard for writes with this acknowledgement.
    pub fn with_ack(&self, ack: Ack) -> ShardReplicas {
        ShardReplicas { contract: Contract { ack, ..self.contract }, ..self.clone() }
    }

    /// Whether a quorum needs two sets.
    pub fn is_moving(&self) -> bool {
        !self.outgoing.is_empty()
    }

    /// Whether the contract's writes need a quorum to become final.
    pub fn needs_quorum(&self) -> bool {
        self.contract.on_partition != OnPartition::Accept
    }

    /// The replicas of both sets, each once.
    pub fn all(&self) -> impl Iterator<Item = NodeId> {
        let leaving = self.outgoing.iter().filter(|node| !self.current.contains(node));
        self.current.iter().chain(leaving).copied()
    }

    /// The shard once it has moved to a cluster with these voters. A replica keeps its place until its node leaves.
    /// A balanced shard does not follow the voters.
    pub fn moved_to(&self, voters: &[NodeId]) -> ShardReplicas {
        if self.contract.is_placed() {
            return self.clone();
        }
        let mut current = placement::holders(self.group, voters.len() as u32, voters);
        current.sort_by_key(|node| !self.current.contains(node));
        current.truncate(self.fixed_replicas.map_or(voters.len(), |count| count as usize));
        let settled = ShardReplicas::settled(&self.keyspace, self.group, self.contract, current);
        ShardReplicas { fixed_replicas: self.fixed_replicas, ..settled }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn nodes<T: FromIterator<NodeId>>(numbers: &[u64]) -> T {
        numbers.iter().copied().map(NodeId).collect()
    }

    fn shard(replication: Replication, outgoing: &[u64], current: &[u64]) -> ShardReplicas {
        let contract = Contract { replication, ..Contract::default() };
        let settled = ShardReplicas::settled("k", GroupId::of_keyspace(1), contract, nodes(current));
        ShardReplicas { outgoing: nodes(outgoing), ..settled }
    }

    fn without(shard: &ShardReplicas, lost: &[u64]) -> (Option<WriteLoss>, Option<usize>, bool) {
        let verdict = shard.judge(&nodes::<Vec<_>>(lost), &shard.all().collect());
        (verdict.loss, verdict.spare_nodes, verdict.needs_recovery)
    }

    #[test]
    fn a_move_is_only_as_safe_as_its_smaller_set() {
        for replication in Replication::ALL.iter().copied() {
            let growing = shard(replication, &[0, 1, 2], &[0, 1, 2, 3, 4]);
            assert_eq!(without(&growing, &[]), (None, Some(1), false));
            assert_eq!(without(&growing, &[2, 3]), (None, Some(0), false));
            let is_stuck = replication != Replication::Leaderless;
            assert_eq!(without(&growing, &[1, 2]), (Some(WriteLoss::Quorum), None, is_stuck));
        }
    }

    #[test]
    fn half_of_the_replicas_keep_all_writes_but_elect_no_leader() {
        assert_eq!(without(&shard(Replication::Paxos, &[0, 1], &[0, 2, 3]), &[1]), (None, Some(0), false));
        assert_eq!(without(&shard(Replication::Paxos, &[], &[0, 1]), &[1]), (None, None, false));
        assert_eq!(without(&shard(Replication::Raft, &[], &[0, 1]), &[1]), (None, None, true));
    }

    #[test]
    fn a_loss_is_charged_only_to_a_disk_of_the_shard() {
        let hurt = ShardReplicas { lost: nodes(&[1, 2]), ..shard(Replication::Leaderless, &[], &[0, 1, 2]) };
        assert_eq!(
            [[3], [2], [0]].map(|lost| without(&hurt, &lost).0),
            [None, None, Some(WriteLoss::Quorum)]
        );
    }

    #[test]
    fn each_survivor_of_a_recovery_may_have_the_only_copy() {
        let merging =
            ShardReplicas { is_recovering: true, ..shard(Replication::Paxos, &[0, 1, 2], &[0, 1, 2]) };
        assert_eq!(without(&merging, &[2]), (Some(WriteLoss::Quorum), Some(0), false));
    }
}
