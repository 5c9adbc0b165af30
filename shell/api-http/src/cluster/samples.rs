//! The last status of each node. A node asks its peers only while clients request the cluster's state, and all these
//! clients share one round of questions.

use std::{
    collections::BTreeMap,
    sync::{Arc, Mutex, PoisonError, atomic::Ordering},
    time::Duration,
};

use futures_util::FutureExt;
use gateway::{NodeHandle, StatusSource, Traffic};
use node::NodeStatus;
use quorate_api::{
    cluster::{PeerLink, RequestCounts},
    status::{PeerStatus, Split, StandbyStatus, Status},
};
use serde::{Deserialize, Serialize};
use tokio::{
    sync::watch,
    task::JoinSet,
    time::{Instant, timeout_at},
};
use types::NodeId;

use crate::{HttpApi, status};

/// Shortest time between two rounds.
const ROUND_EVERY: Duration = Duration::from_millis(500);
/// Further time between two rounds for each shard, since a status grows with the number of shards.
const ROUND_EVERY_PER_SHARD: Duration = Duration::from_millis(4);
/// Longest time from the start of a round for which a client waits. Later answers serve later clients.
const CLIENT_WAIT: Duration = Duration::from_millis(250);
/// Time limit of a peer's answer.
const ANSWER_WAIT: Duration = Duration::from_secs(5);

/// A node's description of itself, which is also its answer to a peer.
#[derive(Debug, Serialize, Deserialize)]
pub(super) struct Sample {
    pub(super) status: Status,
    pub(super) links: Vec<PeerLink>,
    pub(super) requests: RequestCounts,
    pub(super) lost_writes: u64,
    /// The known sizes of the streams in complete replicas, by keyspace and shard.
    #[serde(default)]
    pub(super) stream_bytes: BTreeMap<String, BTreeMap<u32, u64>>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    standby: Option<StandbyStatus>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(super) split: Option<Split>,
}

impl Sample {
    fn new(api: &HttpApi, status: NodeStatus) -> Sample {
        let lost_writes = status.lost_writes;
        let mut stream_bytes = BTreeMap::<String, BTreeMap<u32, u64>>::new();
        for group in status.settled_groups() {
            stream_bytes.entry(group.keyspace.clone()).or_default().insert(group.shard, group.stream_bytes);
        }
        let standby = status::standby(&status);
        let status = status::in_body(api, status);
        let transport = api.gateway.metrics().peers().get().map(|peers| peers.links()).unwrap_or_default();
        let link = |&PeerStatus { node, silent_ms, suspected, .. }: &PeerStatus| {
            let link = transport.get(&NodeId(node));
            let connected = link.is_some_and(|link| link.connected.load(Ordering::Relaxed));
            let round_trip_us = link.and_then(|link| link.round_trip.last_us());
            PeerLink { node, connected, round_trip_us, silent_ms, suspected }
        };
        let links = status.peers.iter().map(link).collect();
        let Traffic { total, failed, latency_us, latency_buckets } = api.gateway.traffic();
        let requests = RequestCounts { total, failed, latency_us, latency_buckets };
        let split = api.old_side.split(&status);
        Sample { status, links, requests, lost_writes, stream_bytes, standby, split }
    }
}

/// The function that answers the peers. The gateway keeps it, so it must not keep the gateway.
pub(crate) fn status_source(api: &Arc<HttpApi>) -> StatusSource {
    let api = Arc::downgrade(api);
    Box::new(move || {
        let api = api.upgrade();
        async move {
            let api = api?;
            let status = api.gateway.probe_status().await.ok()?;
            serde_json::to_value(Sample::new(&api, status)).ok()
        }
        .boxed()
    })
}

/// A sample with the time of its arrival.
#[derive(Clone, Debug)]
pub(super) struct ReceivedSample {
    pub(super) sample: Arc<Sample>,
    pub(super) at: Instant,
}

/// The samples that one client gets.
#[derive(Debug)]
pub(super) struct Snapshot {
    pub(super) own: Arc<Sample>,
    /// The last sample of each node, this node included.
    pub(super) last: BTreeMap<u64, ReceivedSample>,
    /// The time after which a sample is current.
    current_since: Option<Instant>,
}

impl Snapshot {
    /// Whether this node does not hear another node.
    pub(super) fn is_silent(&self, node: u64) -> bool {
        node != self.own.status.node && !survey::hears(&self.own.status, node)
    }

    /// The recent samples of the nodes that are not silent.
    pub(super) fn current(&self) -> impl Iterator<Item = &Sample> {
        let recent = self.last.values().filter(|last| Some(last.at) >= self.current_since);
        recent.map(|last| &*last.sample).filter(|sample| !self.is_silent(sample.status.node))
    }

    /// The statuses in [`Snapshot::current`].
    pub(super) fn statuses(&self) -> Vec<&Status> {
        self.current().map(|sample| &sample.status).collect()
    }

    /// The standby side according to the samples in [`Snapshot::current`].
    pub(super) fn standby(&self) -> Option<StandbyStatus> {
        let views = self.current().map(|sample| (&sample.status, sample.standby.clone()));
        survey::standby::merged(&Vec::from_iter(views))
    }
}

/// The last samples of the other nodes, and the questions for newer ones.
#[derive(Debug)]
pub(crate) struct PeerSamples {
    last: Arc<watch::Sender<BTreeMap<u64, ReceivedSample>>>,
    /// The start of the last round, and the questions that are still open.
    rounds: Mutex<(Option<Instant>, JoinSet<()>)>,
}

impl PeerSamples {
    pub(crate) fn new() -> PeerSamples {
        PeerSamples { last: Arc::new(watch::Sender::new(BTreeMap::new())), rounds: Mutex::default() }
    }

    /// The samples of all nodes, given this node's status. It waits briefly, and only for peers that this node hears.
    pub(super) async fn gather(&self, api: &HttpApi, node: &NodeHandle, status: NodeStatus) -> Snapshot {
        let remote_shards = status.remote_shards.len();
        let (own, now) = (Arc::new(Sample::new(api, status)), Instant::now());
        let status = &own.status;
        let shards = remote_shards + status.groups.len() + status.leaderless.len() + status.paxos.len();
        let every = ROUND_EVERY + ROUND_EVERY_PER_SHARD * shards as u32;
        let begun = self.join_round(node, &status.peers, every);
        let is_complete = |last: &BTreeMap<u64, ReceivedSample>| {
            let mut heard = status.peers.iter().filter(|peer| survey::hears(status, peer.node));
            heard.all(|peer| last.get(&peer.node).is_some_and(|last| last.at >= begun))
        };
        let mut arrivals = self.last.subscribe();
        let _ = timeout_at(begun + CLIENT_WAIT, arrivals.wait_for(is_complete)).await;
        let mut last = self.last.borrow().clone();
        last.insert(status.node, ReceivedSample { sample: own.clone(), at: now });
        Snapshot { own, last, current_since: now.checked_sub(every + ANSWER_WAIT) }
    }

    /// Begins a round unless the last one is younger than `every`. Returns the start of the round.
    fn join_round(&self, node: &NodeHandle, peers: &[PeerStatus], every: Duration) -> Instant {
        let mut rounds = self.rounds.lock().unwrap_or_else(PoisonError::into_inner);
        let (last_begun, questions) = &mut *rounds;
        if let Some(begun) = last_begun.filter(|begun| begun.elapsed() < every) {
            return begun;
        }
        let begun = *last_begun.insert(Instant::now());
        while questions.try_join_next().is_some() {}
        self.last.send_modify(|last| last.retain(|known, _| peers.iter().any(|peer| peer.node == *known)));
        for peer in peers.iter().map(|peer| peer.node) {
            let (node, last) = (node.clone(), self.last.clone());
            questions.spawn(async move {
                let Some(answer) = node.peer_status(NodeId(peer), ANSWER_WAIT).await else { return };
                match serde_json::from_value::<Sample>(answer) {
                    Ok(sample) => {
                        let received = ReceivedSample { sample: Arc::new(sample), at: Instant::now() };
                        last.send_modify(|last| drop(last.insert(peer, received)));
                    }
                    Err(error) => tracing::debug!(peer, %error, "a peer's status cannot be read"),
                }
            });
        }
        begun
    }
}
