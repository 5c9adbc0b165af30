//! Metrics of the placement of shards.

use node::{
    NodeStatus,
    api::placer::{MoveWait, ObstacleKind},
};
use prometheus_client::{
    encoding::EncodeLabelSet,
    metrics::{family::Family, gauge::Gauge},
};

use super::Registry;

#[derive(Clone, Debug, PartialEq, Eq, Hash, EncodeLabelSet)]
struct MoveLabels {
    waits_for: &'static str,
}

#[derive(Clone, Debug, PartialEq, Eq, Hash, EncodeLabelSet)]
struct ObstacleLabels {
    cause: &'static str,
}

/// The placer's state in the whole cluster, as this node knows it.
#[derive(Debug, Default)]
pub(super) struct PlacerMetrics {
    moves: Family<MoveLabels, Gauge>,
    obstacles: Family<ObstacleLabels, Gauge>,
    held: Gauge,
}

impl PlacerMetrics {
    pub(super) fn register(registry: &mut Registry) -> PlacerMetrics {
        let metrics = PlacerMetrics::default();
        registry.register(
            "placer_moves",
            "Moves of shards under way in the cluster: `quorum`, `unreachable`, `copy`, `voters`, `handover` \
             or `erasure`. Label: waits_for",
            metrics.moves.clone(),
        );
        registry.register(
            "placer_obstacles",
            "1 while the placer has this obstacle. A node without a leader of `meta` reports none. Label: \
             cause",
            metrics.obstacles.clone(),
        );
        registry.register("placer_held", "1 while an operator holds the placer", metrics.held.clone());
        metrics
    }

    pub(super) fn update(&self, NodeStatus { placer, groups, .. }: &NodeStatus) {
        self.held.set(placer.is_held.into());
        self.moves.clear();
        let waits = || placer.shards.iter().filter_map(|shard| Some(shard.moving.as_ref()?.waits_for));
        // A zero distinguishes a settled cluster from a missing metric.
        for wait in waits().chain([MoveWait::Copy]) {
            let count = waits().filter(|other| *other == wait).count();
            self.moves.get_or_create(&MoveLabels { waits_for: wait.name() }).set(count as i64);
        }
        // A node without a leader may be the one that is cut off.
        let has_leader = groups.first().is_some_and(|meta| meta.leader.is_some());
        for kind in ObstacleKind::ALL {
            let applies = has_leader && placer.obstacles.iter().any(|obstacle| obstacle.kind == kind);
            self.obstacles.get_or_create(&ObstacleLabels { cause: kind.name() }).set(applies.into());
        }
    }
}
