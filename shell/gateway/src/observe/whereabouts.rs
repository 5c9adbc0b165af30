//! The shard of a slow request, the node that served it, and the slow links on its way.

use std::{
    collections::BTreeMap,
    sync::{Arc, OnceLock},
    time::Duration,
};

use host::{metrics::Metrics, run::NodeView};
use node::api::Destination;
use types::NodeId;

use crate::slow::Whereabouts;

/// Shortest round trip of a slow link. A lower threshold for requests serves to list them, and shows no fault.
const SLOW_LINK_MIN: Duration = Duration::from_millis(100);

/// The sources of a request's [`Whereabouts`].
#[derive(Debug)]
pub(crate) struct Locator {
    own: NodeId,
    /// The round trip from which a link is slow: it makes each request slow that crosses the link.
    pub(crate) slow_link: Duration,
    metrics: Arc<Metrics>,
    /// Set once the node runs.
    pub(crate) view: OnceLock<NodeView>,
}

impl Locator {
    pub(crate) fn new(own: NodeId, slow_request_ms: u64, metrics: Arc<Metrics>) -> Locator {
        let slow_link = Duration::from_millis(slow_request_ms).max(SLOW_LINK_MIN);
        Locator { own, slow_link, metrics, view: OnceLock::new() }
    }

    /// The peers to which this node has a slow link, with the round trips in milliseconds.
    pub(crate) fn slow_links(&self) -> BTreeMap<u64, u64> {
        let slow = self.metrics.round_trips().into_iter().filter(|(_, took)| *took >= self.slow_link);
        slow.map(|(peer, took)| (peer.0, took.as_millis() as u64)).collect()
    }

    /// The destination of a get that shared the confirmation of another read, and so was not routed.
    pub(super) fn destination_of(&self, keyspace: &str, key: &[u8]) -> Option<Destination> {
        let view = self.view.get()?;
        let shard = view.contract(keyspace)?.sharding().shard_of(key);
        Some(Destination { group: view.leadership().of_shard(keyspace, shard)?.group, peer: None })
    }

    pub(super) fn locate(&self, keyspace: &str, destination: Option<Destination>) -> Whereabouts {
        let Some(Destination { group, peer }) = destination else { return Whereabouts::default() };
        let shard = group.shard_number();
        let known = self.view.get().map(NodeView::leadership).zip(shard);
        let leader = known.and_then(|(leadership, shard)| leadership.leader(keyspace, shard));
        let peer = peer.or(leader).filter(|peer| *peer != self.own);
        let awaited = match peer {
            Some(peer) => vec![peer],
            None => known.map(|(leadership, shard)| leadership.replicas(keyspace, shard)).unwrap_or_default(),
        };
        let mut slow_links = self.slow_links();
        // Without a list of replicas, as for the meta group, any node may be one.
        slow_links.retain(|node, _| awaited.is_empty() || awaited.contains(&NodeId(*node)));
        Whereabouts { shard, peer: peer.map(|peer| peer.0), slow_links }
    }
}
