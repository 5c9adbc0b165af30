//! Metrics of the health of all shards, as this node judges them.

use node::NodeStatus;
use prometheus_client::metrics::{family::Family, gauge::Gauge};
use types::topology::Service;

use super::{Registry, label_value};

type Gauges<const LABELS: usize> = Family<[(&'static str, String); LABELS], Gauge>;

/// The verdicts, summed up for each keyspace.
#[derive(Debug, Default)]
pub(super) struct HealthMetrics {
    shards: Gauges<2>,
    stopped: Gauges<1>,
    tolerated: Gauges<1>,
    vital_zones: Gauges<1>,
}

impl HealthMetrics {
    pub(super) fn register(registry: &mut Registry) -> HealthMetrics {
        let metrics = HealthMetrics::default();
        registry.register(
            "shards",
            "The cluster's shards by the requests that they serve at this node. Labels: keyspace, serves",
            metrics.shards.clone(),
        );
        registry.register(
            "shards_stopped",
            "Shards that serve at most stale reads at this node. The minimum over all nodes ignores a node \
             that is cut off. Label: keyspace",
            metrics.stopped.clone(),
        );
        registry.register(
            "failures_tolerated",
            "Further nodes that may fail; -1 if writes fail already. Label: keyspace",
            metrics.tolerated.clone(),
        );
        registry.register(
            "vital_zone",
            "1 if the zone's loss would stop shards. Label: zone",
            metrics.vital_zones.clone(),
        );
        metrics
    }

    pub(super) fn update(&self, NodeStatus { shards, conditions, .. }: &NodeStatus) {
        self.shards.clear();
        [&self.stopped, &self.tolerated, &self.vital_zones].into_iter().for_each(Family::clear);
        for shards in shards.chunk_by(|one, other| one.keyspace == other.keyspace) {
            let keyspace = || ("keyspace", shards[0].keyspace.clone());
            let verdicts = Vec::from_iter(shards.iter().map(|shard| conditions.health(shard)));
            for service in Service::ALL {
                let count = verdicts.iter().filter(|health| health.service == service).count();
                self.shards
                    .get_or_create(&[keyspace(), ("serves", service.name().to_owned())])
                    .set(count as i64);
            }
            let stopped = verdicts.iter().filter(|health| health.service.is_stopped()).count();
            self.stopped.get_or_create(&[keyspace()]).set(stopped as i64);
            let spare = verdicts.iter().map(|health| health.spare_nodes).min().flatten();
            self.tolerated.get_or_create(&[keyspace()]).set(spare.map_or(-1, |count| count as i64));
        }
        for zone in conditions.zone_warnings(shards).keys() {
            self.vital_zones.get_or_create(&[("zone", label_value(zone))]).set(1);
        }
    }
}
