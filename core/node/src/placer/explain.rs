//! The placer's status: each shard, the condition that each move waits for, and the obstacles of the next plan.

use std::collections::BTreeSet;

use types::{
    NodeId,
    topology::{NodeState, PlacedReplica, ReplicaState},
};

use super::{
    PlacerInput,
    disks::{DISK_PERCENT_MAX, DiskSize},
    layout::{Layout, Shard},
    planned,
};
use crate::api::placer::{
    MoveStatus, MoveWait, NodeLoad, Obstacle, ObstacleKind, PlacedReplicaStatus, PlacedShardStatus,
    PlacerStatus,
};

/// The status of all balanced keyspaces.
pub fn status(input: &PlacerInput<'_>) -> PlacerStatus {
    let (mut layout, next) = (Layout::new(input), planned(input));
    // The old replica of a silent node stays until that node returns or is removed.
    let is_at_rest = |shard: &Shard<'_>| {
        let rests =
            |replica: &PlacedReplica| replica.state.stays() || !next.is_reachable(replica.member.node);
        !shard.has_step()
            && !shard.placement.is_changing_voters()
            && shard.placement.replicas.iter().all(rests)
    };
    // A node that was just bound may not have been heard yet.
    let awaits_node = !input.keyspaces.is_empty()
        && crate::steering::expects_host(input.topology, |node| !input.facts.dead.contains(&node));
    let is_settled = !awaits_node && next.waiting.is_empty() && next.shards.iter().all(is_at_rest);
    layout.obstacles = next.obstacles;
    (0..layout.shards.len()).for_each(|at| layout.note_dangers(at));
    let obstacles =
        layout.obstacles.iter().map(|((kind, node), shards)| layout.obstacle(*kind, *node, shards));
    PlacerStatus {
        is_held: input.is_held,
        is_settled,
        nodes: input.topology.node_ids().map(|node| layout.node_load(node)).collect(),
        shards: (0..layout.shards.len()).map(|at| layout.shard_status(at)).collect(),
        obstacles: obstacles.collect(),
        lead_in: input.lead_in.iter().map(|(name, zones)| ((*name).to_owned(), (*zones).clone())).collect(),
    }
}

/// A sentence for each node whose lack of room would keep replicas on a node that leaves. The estimate ignores zones.
pub fn removal_warnings(input: &PlacerInput<'_>, leaving: NodeId) -> Vec<String> {
    let mut layout = Layout::new(input);
    for at in 0..layout.shards.len() {
        let votes = |node: &NodeId| layout.shards[at].state_on(*node) == Some(ReplicaState::Voter);
        if !votes(&leaving) {
            continue;
        }
        let targets = Vec::from_iter(layout.targets.iter().copied().filter(|node| !votes(node)));
        let with_room = targets.iter().filter(|node| layout.has_room(at, **node, DiskSize::Whole));
        let best = with_room.min_by_key(|node| layout.loads[*node].incoming_bytes);
        match best.and_then(|node| layout.loads.get_mut(node)) {
            Some(load) => load.incoming_bytes = load.incoming_bytes.saturating_add(layout.shards[at].bytes),
            None => {
                targets.into_iter().for_each(|node| layout.note(at, ObstacleKind::FullTarget, Some(node)))
            }
        }
    }
    let obstacles =
        layout.obstacles.iter().map(|((kind, node), shards)| layout.obstacle(*kind, *node, shards));
    obstacles
        .map(|it| format!("the replicas of node {leaving} do not fit elsewhere: {}", it.message))
        .collect()
}

impl Layout<'_> {
    /// Notes the obstacles that no rule meets.
    fn note_dangers(&mut self, at: usize) {
        if !self.may_serve(at) {
            self.note(at, ObstacleKind::NoQuorum, None);
        }
        for node in self.shards[at].pending_targets().to_vec() {
            if !self.is_reachable(node) {
                self.note(at, ObstacleKind::DeadTarget, Some(node));
            }
        }
        let voters: Vec<NodeId> = self.shards[at].placement.voters().collect();
        let crowded = voters.iter().filter(|node| self.in_zone_of(at, **node, None) > 1);
        for zone in crowded.map(|node| self.loads[node].zone).collect::<BTreeSet<u64>>() {
            let others = voters.iter().copied().filter(|node| self.loads[node].zone != zone).collect();
            // A cluster in a single zone does not try to survive its loss.
            if self.loads.values().any(|load| load.zone != zone)
                && !self.has_quorum(at, voters.clone(), &others)
            {
                self.note(at, ObstacleKind::VitalZone, Some(NodeId(zone)));
            }
        }
    }

    fn obstacle(&self, kind: ObstacleKind, node: Option<NodeId>, affected: &BTreeSet<usize>) -> Obstacle {
        let names: BTreeSet<&str> =
            affected.iter().map(|at| self.input.keyspaces[self.shards[*at].keyspace].name).collect();
        let keyspaces: Vec<String> = names.into_iter().map(str::to_owned).collect();
        let noun = if affected.len() == 1 { "shard" } else { "shards" };
        let shards = format!("{} {noun} of {}", affected.len(), keyspaces.join(", "));
        let number = node.map(|node| node.to_string()).unwrap_or_default();
        let message = match kind {
            ObstacleKind::NoQuorum => format!(
                "no quorum runs for {shards}; start the silent nodes, or use `quorate recover` if their disks are lost"
            ),
            ObstacleKind::FullTarget => format!(
                "node {number} is too full for {shards}: it would use over {DISK_PERCENT_MAX} % of its disk, or lacks \
                 space for the copy; free space there, or add a node"
            ),
            ObstacleKind::DeadTarget => format!(
                "node {number} cannot be reached, and is the target of {shards}; start it, or the placer chooses \
                 another node after repair_after_s"
            ),
            ObstacleKind::TooFewNodes => {
                format!(
                    "too few nodes run for the replicas of {shards}; start the silent nodes, or add a node"
                )
            }
            ObstacleKind::TooFewZones => format!(
                "too few zones run for the replicas of {shards}: a move would give one zone a majority; start the \
                 silent nodes, or add a node in their zone or in a further zone"
            ),
            ObstacleKind::VitalZone => format!(
                "the loss of zone {} would stop {shards}; use nodes in three zones and an odd number of replicas, \
                 and unpin these shards",
                node.and_then(|node| self.input.topology.zone_of(node)).unwrap_or_default()
            ),
            ObstacleKind::RepairPaused => format!(
                "over a third of the nodes are silent, so the repair of {shards} is paused; start these nodes, or \
                 remove them with --lost"
            ),
            ObstacleKind::Held => {
                format!(
                    "the placer is held, and moves in {} are due; run `quorate placer release`",
                    keyspaces.join(", ")
                )
            }
        };
        let node = node.filter(|_| kind != ObstacleKind::VitalZone);
        Obstacle { kind, node, keyspaces, shards: affected.len() as u32, message }
    }

    fn node_load(&self, node: NodeId) -> NodeLoad {
        let (load, disk) = (&self.loads[&node], self.input.facts.storage.get(&node));
        NodeLoad {
            node,
            zone: self.input.topology.zone_of(node).map(str::to_owned),
            is_reachable: self.is_reachable(node),
            replicas: load.replicas.total + load.standby_replicas,
            preferred_leaders: load.leaders.total,
            bytes: disk
                .iter()
                .flat_map(|disk| &disk.replicas)
                .map(|report| report.bytes)
                .fold(0, u64::saturating_add),
            capacity_bytes: disk.map_or(0, |disk| disk.capacity_bytes),
            free_bytes: disk.map_or(0, |disk| disk.free_bytes),
            obstacle: self.departure_obstacle(node),
        }
    }

    /// The first obstacle that keeps a replica on a departing node.
    fn departure_obstacle(&self, node: NodeId) -> Option<String> {
        if !matches!(self.input.topology.nodes[&node].state, NodeState::Leaving | NodeState::Lost) {
            return None;
        }
        self.obstacles.iter().find_map(|(&(kind, cause), shards)| {
            let is_kept = |at: &usize| match (kind, self.shards[*at].state_on(node)) {
                (ObstacleKind::VitalZone, _) | (_, None | Some(ReplicaState::Erasing)) => false,
                (ObstacleKind::NoQuorum, _) | (_, Some(ReplicaState::Voter)) => true,
                _ => cause.is_some_and(|target| self.shards[*at].pending_targets().contains(&target)),
            };
            let kept: BTreeSet<usize> = shards.iter().copied().filter(is_kept).collect();
            (!kept.is_empty()).then(|| self.obstacle(kind, cause, &kept).message)
        })
    }

    /// A clause that names the first of these nodes whose disk is full; empty if none is.
    fn full_disk(&self, mut nodes: impl Iterator<Item = NodeId>) -> String {
        let full = nodes.find(|node| self.input.facts.exhausted.contains(node));
        full.map(|node| format!("; if this lasts, free space on the full disk of node {node}"))
            .unwrap_or_default()
    }

    fn shard_status(&self, at: usize) -> PlacedShardStatus {
        let (Shard { group, placement, keyspace, .. }, facts) = (&self.shards[at], self.input.facts);
        let keyspace = &self.input.keyspaces[*keyspace];
        let replicas = placement.replicas.iter().map(|replica| PlacedReplicaStatus {
            node: replica.member.node,
            state: replica.state,
            bytes: facts.report(*group, replica.member).map(|report| report.bytes),
            is_caught_up: facts.is_caught_up(*group, replica.member),
        });
        let replicas: Vec<PlacedReplicaStatus> = replicas.collect();
        let moving = placement.moving.as_ref().map(|moving| {
            let (waits_for, message) = self.move_wait(at, &replicas);
            let old = replicas.iter().filter(|replica| !replica.state.stays());
            let from = old.map(|replica| replica.node).collect();
            MoveStatus { reason: moving.reason, from, to: moving.targets.clone(), waits_for, message }
        });
        PlacedShardStatus {
            keyspace: keyspace.name.to_owned(),
            shard: (group.0 - keyspace.group.0) as u32,
            group: *group,
            wanted_replicas: self.wanted(at) as u32,
            replicas,
            leader: facts.leaders.get(group).copied(),
            preferred_leader: placement.preferred_leader,
            is_pinned: placement.is_pinned,
            is_leader_pinned: placement.is_leader_pinned,
            moving,
        }
    }

    fn move_wait(&self, at: usize, replicas: &[PlacedReplicaStatus]) -> (MoveWait, String) {
        if !self.may_serve(at) {
            return (MoveWait::Quorum, "the shard has no quorum".to_owned());
        }
        let shard = &self.shards[at];
        let awaited = replicas.iter().filter(|replica| match replica.state {
            ReplicaState::Voter => shard.pending_targets().contains(&replica.node) && !replica.is_caught_up,
            ReplicaState::Leaving | ReplicaState::Erasing => !shard.placement.is_changing_voters(),
            ReplicaState::Standby => false,
        });
        let Some(replica) = awaited.max_by_key(|replica| self.is_reachable(replica.node)) else {
            let cause = self.full_disk(shard.placement.voters());
            return (MoveWait::Voters, format!("the leader exchanges the voters{cause}"));
        };
        let (wait, state) = match (replica.state, self.is_reachable(replica.node)) {
            (ReplicaState::Voter, false) => (MoveWait::Unreachable, "cannot be reached"),
            (_, false) => (MoveWait::Unreachable, "keeps its old replica until it returns or is removed"),
            (ReplicaState::Voter, true) if !self.can_finish_copy(at, replica.node) => {
                (MoveWait::Copy, "has no room for the copy")
            }
            (ReplicaState::Voter | ReplicaState::Standby, true) => (MoveWait::Copy, "copies the data"),
            (ReplicaState::Leaving, true) => (MoveWait::Handover, "hands over the data that only it has"),
            (ReplicaState::Erasing, true) => (MoveWait::Erasure, "erases its replica"),
        };
        // A target becomes a member by an entry that the other voters have to store.
        let voters = shard.placement.voters().filter(|_| wait == MoveWait::Copy);
        let cause = self.full_disk([replica.node].into_iter().chain(voters));
        (wait, format!("node {} {state}{cause}", replica.node))
    }
}
