//! The alarm and the warnings about nodes that a recovery has removed, and that still respond.

use std::{
    collections::BTreeMap,
    sync::{Arc, Weak},
};

use gateway::metrics::{Metrics, StatusMetrics};
use node::NodeStatus;
use prometheus_client::metrics::gauge::Gauge;
use quorate_api::status::{Split, Status};
use tokio::sync::watch;
use types::NodeId;

use crate::{HttpApi, status};

/// A response at the HTTP address of a removed node.
#[derive(Clone, Debug)]
pub enum Sighting {
    /// The status of the process.
    Status(Box<Status>),
    /// The process at this address shows no status without a credential.
    Denied(String),
}

/// The present sightings, by the number of the removed node. The server keeps them current.
#[derive(Clone, Debug, Default)]
pub struct OldSide(watch::Sender<BTreeMap<NodeId, Sighting>>);

impl OldSide {
    /// Replaces the sighting of a node.
    pub fn set(&self, node: NodeId, sighting: Option<Sighting>) {
        self.0.send_modify(|all| match sighting {
            Some(sighting) => drop(all.insert(node, sighting)),
            None => drop(all.remove(&node)),
        });
    }

    /// The split between the sighted nodes and the node with this status.
    pub(crate) fn split(&self, own: &Status) -> Option<Split> {
        let sightings = self.0.borrow();
        let sighted = sightings.values().filter_map(|sighting| match sighting {
            Sighting::Status(status) => Some(&**status),
            Sighting::Denied(_) => None,
        });
        survey::split::find(&Vec::from_iter(sighted.chain([own])))
    }

    /// The alarm, and a warning for each process that this node cannot judge.
    pub(crate) fn warnings(&self, own: &Status) -> Vec<String> {
        let mut warnings = Vec::from_iter(self.split(own).map(|split| split.message));
        for (node, sighting) in &*self.0.borrow() {
            if let Sighting::Denied(address) = sighting {
                warnings.push(format!(
                    "a process responds at {address}, the address of the removed node {node}, and may accept writes; \
                     stop it, or check it by adding that address to the endpoints of `quorate status`"
                ));
            }
        }
        warnings
    }
}

/// The alarm as a metric. The gateway keeps the metric, so the metric must not keep the gateway.
#[derive(Debug)]
pub(crate) struct SplitMetric {
    api: Weak<HttpApi>,
    is_split: Gauge,
}

impl SplitMetric {
    pub(crate) fn register(api: &Arc<HttpApi>) {
        let (metrics, is_split) = (api.gateway.metrics(), Gauge::default());
        let help = "1 while this node finds removed nodes that accept writes";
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
