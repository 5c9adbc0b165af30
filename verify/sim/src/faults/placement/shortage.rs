//! A disk that stays full until its replicas have left it, or its node has left the cluster.

use types::{
    GroupId, NodeId,
    topology::{Departure, MoveReason, NodeState, ReplicaState, TopologyChange},
};

use crate::{
    checks::{healed::Stage, placement::staying_nodes},
    world::{
        World,
        failure::Violation,
        plan::{DISK_FREE_BYTES_MIN, SECOND},
    },
};

/// The free space of such a disk: too little for a checkpoint, for a leader's puts, or for a client's puts.
const FREE_BYTES: [u64; 3] = [DISK_FREE_BYTES_MIN / 17, DISK_FREE_BYTES_MIN / 6, DISK_FREE_BYTES_MIN * 3 / 4];
/// Time for which an emptied disk must stay empty.
const EMPTY_US: u64 = 3 * SECOND;

/// The full disk of a world. There is one at a time.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Shortage {
    pub node: NodeId,
    free_bytes: u64,
    phase: Phase,
}

#[derive(Clone, Copy, Debug)]
enum Phase {
    /// The replicas fall behind, before an operator removes the node.
    Lagging {
        until_us: u64,
    },
    Leaving,
    /// The placer empties the disk, which last had a replica at this time.
    Emptying {
        used_us: u64,
    },
}

impl World {
    /// Fills a node's disk. Returns whether that was possible.
    pub(crate) fn begin_shortage(&mut self, node: NodeId, is_removed: bool) -> bool {
        if self.moves_have_ended().is_err() || self.has_outage() {
            return false;
        }
        let phase = match is_removed {
            true => Phase::Lagging { until_us: self.now_us + SECOND },
            false => Phase::Emptying { used_us: self.now_us },
        };
        let shortage = Shortage { node, free_bytes: self.dice.pick(&FREE_BYTES), phase };
        self.note(format_args!("{shortage:?} begins"));
        self.operators.shortage = Some(shortage);
        true
    }

    /// Takes all space that the node has freed, as another program would.
    pub(crate) fn keep_disk_full(&mut self) {
        if let Some(Shortage { node, free_bytes, .. }) = self.operators.shortage {
            let host = &mut self.hosts[node.0 as usize];
            host.full = true;
            host.files.set_capacity(Some(host.files.used_bytes() + free_bytes));
        }
    }

    /// Checks `full_disks_are_left`, and frees the disk at the end.
    pub(super) fn continue_shortage(&mut self) -> Result<(), Violation> {
        let Some(shortage @ Shortage { node, .. }) = self.operators.shortage else { return Ok(()) };
        // The counts may become uneven, as in an outage.
        self.operators.outages.ended_us = self.operators.outages.ended_us.max(self.now_us);
        let next = self.next_phase(shortage);
        let is_late = matches!(self.stage, Stage::Moving { by_us } if self.now_us + SECOND > by_us);
        self.operators.shortage = next.filter(|_| !is_late).map(|phase| Shortage { phase, ..shortage });
        let host = &mut self.hosts[node.0 as usize];
        host.full = false;
        host.files.set_capacity(None);
        self.keep_disk_full();
        self.counts.add("shortages_ended", next.is_none().into());
        if is_late && next.is_some() {
            let moves = self.oracle.placements.shards.values().filter_map(|shard| shard.row.moving.as_ref());
            let reasons: Vec<MoveReason> = moves.map(|moving| moving.reason).collect();
            let message = format!(
                "{shortage:?} lasts, with group {:?} and the moves {reasons:?}",
                self.movable_from(node)
            );
            return Err(Violation::liveness("full_disks_are_left", message));
        }
        Ok(())
    }

    fn next_phase(&mut self, Shortage { node, phase, .. }: Shortage) -> Option<Phase> {
        match phase {
            Phase::Lagging { until_us } if self.now_us < until_us => Some(phase),
            Phase::Lagging { .. } => {
                self.order(vec![TopologyChange::Remove(node, Departure::default())]);
                Some(Phase::Leaving)
            }
            Phase::Leaving => {
                let mut leaving = self.oracle.membership.newest().in_state(NodeState::Leaving);
                (self.operators.names(node) || leaving.any(|replica| replica.node == node)).then_some(phase)
            }
            Phase::Emptying { .. } if self.movable_from(node).is_some() => {
                Some(Phase::Emptying { used_us: self.now_us })
            }
            Phase::Emptying { used_us } => (self.now_us < used_us + EMPTY_US).then_some(phase),
        }
    }

    /// Returns a shard whose replica on a node is leaving, or could move to another node.
    fn movable_from(&self, node: NodeId) -> Option<GroupId> {
        let staying = staying_nodes(self.oracle.membership.newest());
        self.oracle.placements.shards.iter().find_map(|(group, shard)| {
            let state = Some(shard.row.on(node)?.state).filter(|state| *state != ReplicaState::Standby)?;
            let is_leaving = state != ReplicaState::Voter;
            (is_leaving || staying.iter().any(|to| self.keeps_spread(shard, node, *to))).then_some(*group)
        })
    }
}
