//! The later steps of a move: the voters become final, the old replica is erased, and its entry is dropped.

use types::{
    Replica,
    topology::{PlacedReplica, ReplicaState, ShardPlacement},
};

use super::layout::Layout;

impl Layout<'_> {
    /// Takes the steps that the reports allow. A hold stops none of them.
    pub(super) fn finish_moves(&mut self) {
        for at in 0..self.shards.len() {
            if !self.is_complete()
                && let Some(next) = self.advanced(at)
            {
                *self.edit(at) = next;
            }
        }
    }

    fn advanced(&self, at: usize) -> Option<ShardPlacement> {
        let (group, placement) = (self.shards[at].group, &*self.shards[at].placement);
        let voters = placement.voters().count();
        let is_at_rest = |shard: &ShardPlacement| shard.replicas.iter().all(|replica| replica.state.stays());
        if placement.moving.is_none() && is_at_rest(placement) {
            return None;
        }
        let report = |member: Replica| self.input.facts.report(group, member);
        let current = |member: Replica| report(member).filter(|report| report.revision == placement.revision);
        let reports = placement.in_state(ReplicaState::Voter).filter_map(current);
        let is_settled = reports.filter(|report| report.is_settled).count() > voters / 2;
        let mut next = placement.clone();
        next.replicas.retain_mut(|PlacedReplica { member, state }| match *state {
            ReplicaState::Leaving if is_settled => {
                if current(*member).is_some_and(|report| report.is_drained) {
                    *state = if self.stands_by(member.node) {
                        ReplicaState::Standby
                    } else {
                        ReplicaState::Erasing
                    };
                }
                !self.is_gone(*member)
            }
            ReplicaState::Erasing => {
                !self.is_gone(*member) && !report(*member).is_some_and(|report| report.is_erased)
            }
            ReplicaState::Voter | ReplicaState::Leaving | ReplicaState::Standby => true,
        });
        if let Some(moving) = next.moving.as_mut().filter(|_| is_settled) {
            moving.earlier_voters.clear();
        }
        if !next.is_changing_voters() && is_at_rest(&next) {
            next.moving = None;
        }
        (next != *placement).then_some(next)
    }
}
