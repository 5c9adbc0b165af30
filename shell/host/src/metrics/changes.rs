//! Metrics of changes of the nodes.

use node::{NodeStatus, steering::waits::WaitReason};
use prometheus_client::{
    encoding::EncodeLabelSet,
    metrics::{family::Family, gauge::Gauge},
};

use super::Registry;

#[derive(Clone, Debug, PartialEq, Eq, Hash, EncodeLabelSet)]
struct WaitLabels {
    peer: u64,
    reason: &'static str,
}

/// One series for each condition that a change waits for.
#[derive(Debug, Default)]
pub(super) struct ChangeMetrics(Family<WaitLabels, Gauge>);

impl ChangeMetrics {
    pub(super) fn register(registry: &mut Registry) -> ChangeMetrics {
        let metrics = ChangeMetrics::default();
        registry.register(
            "node_change_waits",
            "1 while a change of the nodes waits for the node `peer`: `unreachable`, `recovery`, `join`, \
             `checkpoint`, `copy`, `handover` or `voters`. Labels: peer, reason",
            metrics.0.clone(),
        );
        metrics
    }

    pub(super) fn update(&self, status: &NodeStatus) {
        self.0.clear();
        // The zeros distinguish a settled cluster from a missing metric.
        for member in &status.members {
            self.0
                .get_or_create(&WaitLabels { peer: member.0, reason: WaitReason::Unreachable.name() })
                .set(0);
        }
        for wait in &status.change_waits {
            self.0.get_or_create(&WaitLabels { peer: wait.node.0, reason: wait.reason.name() }).set(1);
        }
    }
}
