//! Metrics, the status of other nodes, and the probes that need no credential.

use std::time::Duration;

use access::{Action, Need};
use futures_util::future::BoxFuture;
use keyspace::Query;
use node::{NodeStatus, Op, Request};
use serde_json::Value;
use tokio::time::Instant;
use types::{Contract, NodeId, Problem, contract::Read};

use crate::{
    access::Strictness,
    backups::last_backup_ms,
    caller::Caller,
    gate::strictness_of_read,
    handle::{NodeHandle, RunningNode},
    peers::{Question, StatusSource},
    state::Gateway,
    streams,
    traffic::Traffic,
};

/// The key that a probe reads. It need not exist.
const PROBE_KEY: &[u8] = b"health";

impl Gateway {
    /// All metrics as OpenMetrics text. While the node starts, there are no metrics of groups, but all others.
    ///
    /// # Errors
    /// If the caller lacks `monitor`, or if users are enforced and the node cannot check them yet.
    pub fn metrics_text<'a>(&'a self, caller: &'a Caller) -> BoxFuture<'a, Result<String, Problem>> {
        Box::pin(async move {
            let node = match self.node(caller) {
                Ok(node) => node,
                Err(problem) if self.is_enforced() => return Err(problem),
                Err(_) => return Ok(self.metrics().text(None)),
            };
            node.pass().check("read metrics", &[Need::Cluster(Action::Monitor)]).await?;
            // The lags are part of the metrics, and their queries are no requests of the caller.
            let node = node.on_behalf_of(Caller::server("metrics"));
            let last_backup_ms = last_backup_ms(&node).unwrap_or(0);
            self.metrics().last_backup_seconds.set((last_backup_ms / 1_000) as i64);
            let status = node.status().await.ok();
            if let Some(status) = &status {
                let (lags, is_complete) =
                    self.stream_metrics().census.lags(&node, self.fetch_budget(), status).await;
                self.stream_metrics().set_lags(lags, is_complete);
                let (delays, is_complete) = streams::delays(&node, self.fetch_budget(), status).await;
                self.stream_metrics().set_delays(delays, is_complete);
            }
            Ok(self.metrics().text(status.as_ref()))
        })
    }

    /// The settings of other nodes that this node lacks.
    pub fn setup_warning(&self) -> Option<String> {
        self.access().setup_warning()
    }

    /// A warning for each peer that leaves open an API that another node protects.
    pub fn weaker_peer_warnings(&self) -> Vec<String> {
        self.access().weaker_peer_warnings()
    }

    /// The reason why this node admits no clients yet.
    pub fn not_admitting(&self) -> Option<String> {
        if self.access().is_closed() {
            return Some("access control is not enforced yet".to_owned());
        }
        let waits = || "this new node has not confirmed the cluster's users and settings yet".to_owned();
        self.access().is_newcomer().then(|| self.setup_warning().unwrap_or_else(waits))
    }

    /// The reason why this node admits not even weak reads of this caller, under any of these contracts.
    pub fn users_outdated(
        &self,
        caller: &Caller,
        contracts: impl Iterator<Item = Contract>,
    ) -> Option<String> {
        let mut strictnesses = contracts.map(|contract| strictness_of_read(Some(contract)));
        let strictness = strictnesses.find(|it| *it == Strictness::Lenient).unwrap_or(Strictness::Weak);
        let reason = "this node has not confirmed its users with a majority within `stale_s`";
        (!self.access().is_fresh(caller, strictness)).then(|| reason.to_owned())
    }

    /// The requests for data that this node has answered for its clients.
    pub fn traffic(&self) -> Traffic {
        self.running().map(|node| node.traffic.read()).unwrap_or_default()
    }

    /// Sets the function whose result other nodes get from [`NodeHandle::peer_status`].
    ///
    /// # Panics
    /// If a function is set already.
    pub fn share_status(&self, source: StatusSource) {
        assert!(
            self.access().peers.status_source.set(source).is_ok(),
            "a server has one source of its status"
        );
    }

    /// The node's status for a probe of its health. Nothing is checked, so the probe must show no details.
    pub fn probe_status(&self) -> BoxFuture<'_, Result<NodeStatus, Problem>> {
        Box::pin(async move { self.running()?.status().await })
    }

    /// Reads a key of a keyspace for a probe of its health. Nothing is checked, and nothing of the key is returned.
    /// An eventual read is skipped if this node would forward it, since its liveness must not depend on other nodes.
    pub fn probe_read<'a>(
        &'a self,
        keyspace: &'a str,
        read: Option<Read>,
        time_limit: Duration,
    ) -> BoxFuture<'a, Result<(), Problem>> {
        Box::pin(async move {
            if read == Some(Read::Eventual) && self.forwards_probe(keyspace).await? {
                return Ok(());
            }
            let mut request = Request::new(keyspace, Op::Query(Query::Get { key: PROBE_KEY.to_vec() }));
            request.options.read = read;
            self.node(&Caller::server("probes"))?.unpaced().request(request, time_limit).await.map(drop)
        })
    }

    async fn forwards_probe(&self, keyspace: &str) -> Result<bool, Problem> {
        let view = self.view()?;
        let is_data = view.topology().borrow().is_data(self.node_id());
        let Some(contract) = view.contract(keyspace).filter(|contract| contract.is_placed() || is_data)
        else {
            return Ok(false);
        };
        let status = self.probe_status().await?;
        Ok(!view.own_replicas(&status, keyspace).contains_key(&contract.sharding().shard_of(PROBE_KEY)))
    }
}

impl RunningNode {
    /// The node's status, with the conditions that only the server knows: its connections and its users.
    pub(crate) async fn status(&self) -> Result<NodeStatus, Problem> {
        let mut status = self.link.status().await?;
        status.conditions.reachable = self.members.contacts(&status);
        status.conditions.users_in =
            status.shards.first().filter(|_| self.access.policies().has_record()).cloned();
        Ok(status)
    }
}

impl NodeHandle {
    /// Asks another node for its status, once. `None` if no answer arrives in time, or if the caller lacks `monitor`.
    pub async fn peer_status(&self, peer: NodeId, time_limit: Duration) -> Option<Value> {
        self.pass().check_own("read status", Need::Cluster(Action::Monitor)).await.ok()?;
        let peers = &self.running().access.peers;
        peers.ask(&[peer], Question::Status, Instant::now() + time_limit).await.remove(&peer)
    }
}
