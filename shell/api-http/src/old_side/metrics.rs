//! The metric of a split.

use std::sync::{Arc, Weak};

use gateway::metrics::{Metrics, StatusMetrics};
use node::NodeStatus;
use prometheus_client::metrics::gauge::Gauge;

use crate::{HttpApi, status};

/// The alarm as a metric. The gateway keeps the metric, so the metric must not keep the gateway.
#[derive(Debug)]
pub(crate) struct SplitMetric {
    api: Weak<HttpApi>,
    is_split: Gauge,
}

impl SplitMetric {
    pub(crate) fn register(api: &Arc<HttpApi>) {
        let (metrics, is_split) = (api.gateway.metrics(), Gauge::default());
        let help = "1 while this survivor of a recovery finds removed nodes that accept writes";
        metrics.register(|registry| registry.register("split", help, is_split.clone()));
        metrics.follow_status(Arc::new(SplitMetric { api: Arc::downgrade(api), is_split }));
    }
}

impl StatusMetrics for SplitMetric {
    fn update(&self, status: Option<&NodeStatus>, _all: &Metrics) {
        let api = self.api.upgrade().filter(|api| !api.old_side.0.borrow().is_empty());
        let split =
            api.zip(status).and_then(|(api, own)| api.old_side.split(&status::in_body(&api, own.clone())));
        self.is_split.set(split.is_some().into());
    }
}
