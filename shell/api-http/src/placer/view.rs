//! The placer's status as a response, and as warnings in a node's status.

use gateway::Gateway;
use node::{
    NodeStatus,
    api::placer::{NodeLoad, Obstacle, ObstacleKind, PlacedReplicaStatus, PlacedShardStatus, PlacerStatus},
};
use quorate_api::placer::{
    self as api, LeaderZones, PlacedNode, PlacedReplica, PlacedShard, PlacerObstacle, ShardMove,
};
use survey::words;
use types::{
    NodeId, Topology,
    phrases::PLACER,
    topology::{MoveReason, ReplicaState},
};

/// The status, with the shards of all balanced keyspaces or of `only` one.
pub(super) fn in_body(
    mut status: PlacerStatus,
    topology: &Topology,
    only: Option<&str>,
) -> api::PlacerStatus {
    status.shards.retain(|shard| only.is_none_or(|name| shard.keyspace == name));
    status.lead_in.retain(|keyspace, _| only.is_none_or(|name| keyspace == name));
    let PlacerStatus { is_settled, is_held, nodes, shards, obstacles, lead_in } = status;
    let share = |load: NodeLoad| {
        let own =
            || shards.iter().flat_map(|shard| &shard.replicas).filter(|replica| replica.node == load.node);
        PlacedNode {
            node: load.node.0,
            is_data: topology.is_data(load.node),
            is_standby: topology.is_standby(load.node) || stands_by(topology, load.node),
            reachable: load.is_reachable,
            replicas: own().count() as u32,
            leaders: shards.iter().filter(|shard| shard.leader == Some(load.node)).count() as u32,
            bytes: own().filter_map(|replica| replica.bytes).sum(),
            zone: load.zone,
        }
    };
    let obstacle = |Obstacle { kind, node, message, .. }| PlacerObstacle {
        cause: kind.name().to_owned(),
        node: node.map(|node| node.0),
        message,
    };
    api::PlacerStatus {
        is_settled,
        is_held,
        nodes: nodes.into_iter().map(share).collect(),
        shards: shards.iter().map(shard).collect(),
        moves: shards.iter().filter_map(|shard| move_of(shard, topology)).collect(),
        obstacles: obstacles.into_iter().map(obstacle).collect(),
        lead_in: lead_in
            .into_iter()
            .map(|(keyspace, zones)| LeaderZones { keyspace, zones: Vec::from_iter(zones) })
            .collect(),
    }
}

/// Whether a node stays on the standby side, or a switch takes it there.
fn stands_by(topology: &Topology, node: NodeId) -> bool {
    topology.standby_side().any(|disk| disk.node == node)
}

fn shard(shard: &PlacedShardStatus) -> PlacedShard {
    let replica = |replica: &PlacedReplicaStatus| {
        let is_target = shard.moving.as_ref().is_some_and(|moving| moving.to.contains(&replica.node));
        let state = match replica.state {
            ReplicaState::Voter if is_target && !replica.is_caught_up => "joining",
            ReplicaState::Voter => "voter",
            ReplicaState::Leaving => "leaving",
            ReplicaState::Erasing => "erasing",
            ReplicaState::Standby => "standby",
        };
        PlacedReplica { node: replica.node.0, state: state.to_owned(), bytes: replica.bytes }
    };
    PlacedShard {
        keyspace: shard.keyspace.clone(),
        shard: shard.shard,
        leader: shard.leader.map(|leader| leader.0),
        preferred_leader: shard.preferred_leader.0,
        is_pinned: shard.is_pinned,
        is_leader_pinned: shard.is_leader_pinned,
        replicas: shard.replicas.iter().map(replica).collect(),
    }
}

fn move_of(status: &PlacedShardStatus, topology: &Topology) -> Option<ShardMove> {
    let PlacedShardStatus { keyspace, shard, moving, .. } = status;
    let moving = moving.as_ref()?;
    let (from, to) = (words::nodes(&moving.from), words::nodes(&moving.to));
    let way = match (moving.from.is_empty(), moving.to.is_empty()) {
        (false, false) => format!("moves from {from} to {to}"),
        (false, true) => format!("leaves {from}"),
        (true, false) => format!("is copied to {to}"),
        (true, true) => "confirms its voters".to_owned(),
    };
    let is_switch = moving.reason == MoveReason::Leaving
        && (topology.is_switching() || moving.from.iter().any(|node| stands_by(topology, *node)));
    let reason = match moving.reason {
        _ if is_switch => "because the sides switch",
        MoveReason::Lost => "because a disk is lost",
        MoveReason::Silent => "because a node stayed silent",
        MoveReason::Leaving => "because a node leaves",
        MoveReason::Full => "because a disk fills up",
        MoveReason::Resize => "to match the contract's replicas",
        MoveReason::Zones => "to span more zones",
        MoveReason::Balance => "to balance the nodes",
        MoveReason::Operator => "at an operator's request",
    };
    let numbers = |nodes: &[NodeId]| nodes.iter().map(|node| node.0).collect();
    Some(ShardMove {
        keyspace: keyspace.clone(),
        shard: *shard,
        from: numbers(&moving.from),
        to: numbers(&moving.to),
        reason: if is_switch { "switch" } else { moving.reason.name() }.to_owned(),
        waits_for: moving.waits_for.name().to_owned(),
        message: format!("shard {shard} of {keyspace} {way}, {reason}: {}", moving.message),
    })
}

/// The obstacles, and too few shards. A node without a leader may be the one that is cut off, and reports none.
pub(crate) fn warnings(gateway: &Gateway, status: &NodeStatus) -> Vec<String> {
    if status.groups.first().is_none_or(|meta| meta.leader.is_none()) {
        return Vec::new();
    }
    // The warnings about zones also cover the voters, which the placer does not choose.
    let zones = status.conditions.zone_warnings(&status.shards);
    let obstacles =
        status.placer.obstacles.iter().filter(|it| it.kind != ObstacleKind::VitalZone || zones.is_empty());
    let obstacles = obstacles.map(|obstacle| obstacle.message.clone()).chain(zones.values().cloned());
    obstacles.chain(too_few_shards(gateway)).map(|message| format!("{PLACER}{message}")).collect()
}

/// Warning that nodes stay empty, however the placer spreads the shards.
fn too_few_shards(gateway: &Gateway) -> Option<String> {
    let view = gateway.view().ok()?;
    let topology = view.topology().borrow().clone();
    let placed = view.contracts().into_values().filter(|contract| contract.is_placed());
    let replicas: u32 = placed.map(|contract| contract.shards * contract.replicas.unwrap_or(0)).sum();
    let nodes = topology.hosts().count() as u32;
    if replicas == 0 {
        let advice = "no keyspace is balanced, so the data nodes stay empty: see `quorate keyspace place`";
        return topology.hosts().any(|host| topology.is_data(host.node)).then(|| advice.to_owned());
    }
    (replicas < nodes).then(|| {
        format!(
            "too few shards: the balanced keyspaces have {replicas} replicas for {nodes} nodes, so some nodes add no \
             capacity; `quorate restore --shards` changes a keyspace's number"
        )
    })
}
