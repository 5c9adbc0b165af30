//! A survivor's watch over the nodes that its last recovery has removed.
//!
//! A removed node stops once it reaches a survivor's peer port. It keeps serving if only the links between the peers are
//! cut, or if it knows no survivor, like a founder on an emptied disk. A survivor therefore requests the status at each
//! removed node's HTTP address. The request has no credential, because the address may have another owner by now.

use std::{fs, path::Path, sync::Arc, time::Duration};

use api_http::{OldSide, Sighting};
use futures_util::future::join_all;
use host::{peer::PeerHandle, run::NodeLink, tls::pem::read_certificates};
use http_body_util::{BodyExt, Empty, Limited};
use hyper_rustls::{HttpsConnector, HttpsConnectorBuilder};
use hyper_util::{
    client::legacy::{Client, connect::HttpConnector},
    rt::TokioExecutor,
};
use offline::Plan;
use opentelemetry_http::Bytes;
use quorate_tls::Trust;
use tokio::time::{Instant, sleep, timeout};
use types::{NodeId, Topology, topology::NodeAddresses};

use super::on_disk;
use crate::config::ServerConfig;

/// Time after a recovery for which its survivors watch. The addresses then belong to other machines, if to any.
const WATCHED_FOR: Duration = Duration::from_secs(7 * 24 * 60 * 60);
/// Pause between two requests to one address.
const LOOK_EVERY: Duration = Duration::from_secs(1);
/// Time limit of a request.
const ANSWER_WITHIN: Duration = Duration::from_secs(5);
/// Longest status, in bytes. A status has about a kilobyte for each shard.
const STATUS_BYTES_MAX: usize = 16 * 1024 * 1024;

type Pool = Client<HttpsConnector<HttpConnector>, Empty<Bytes>>;

/// The means of the watch.
pub(crate) struct Watch {
    pub config: ServerConfig,
    pub node: NodeLink,
    /// `None` without a port for peers.
    pub peers: Option<PeerHandle>,
    pub sightings: OldSide,
}

impl Watch {
    /// Watches until [`WATCHED_FOR`] has passed since the last recovery.
    pub(crate) async fn run(self) {
        let authority = self.config.tls.as_ref().map(|tls| tls.authority.clone());
        let prepared = on_disk(&self.config.data_dir, move |data_dir| {
            last_recovery(data_dir).map(|recovery| (recovery, trust(authority.as_deref())))
        });
        let Some(((plan, left), trust)) = prepared.await else { return };
        let connector = HttpsConnectorBuilder::new().with_tls_config(trust.client(None));
        let pool =
            Client::builder(TokioExecutor::new()).build(connector.https_or_http().enable_http1().build());
        let removed = Vec::from_iter(plan.lost.iter().map(|node| (*node, self.addresses(&plan, *node))));
        drop(plan);
        let end = Instant::now() + left;
        join_all(removed.into_iter().map(|(node, addresses)| self.watch(&pool, node, addresses, end))).await;
    }

    /// The addresses that a node had before the recovery.
    fn addresses(&self, plan: &Plan, node: NodeId) -> NodeAddresses {
        let records = plan.inspections.iter().filter_map(|found| found.topology.nodes.get(&node));
        let configured = self.config.members.iter().filter(|member| member.node == node.0);
        let all =
            records.map(|record| record.addresses.clone()).chain(configured.map(|member| member.addresses()));
        all.into_iter().find(|addresses| addresses.http.is_some()).unwrap_or_default()
    }

    async fn watch(&self, pool: &Pool, node: NodeId, addresses: NodeAddresses, end: Instant) {
        let NodeAddresses { http: Some(http), peer, .. } = addresses else { return };
        let topology = || self.node.view().topology().borrow().clone();
        while Instant::now() < end && !has_address(&topology(), &http, peer.as_deref()) {
            let sighting = timeout(ANSWER_WITHIN, self.look(pool, &http)).await.ok().flatten();
            let topology = topology();
            // A node that knows a survivor dials that survivor by itself.
            let needs_hello = sighting.as_ref().is_some_and(|sighting| match sighting {
                Sighting::Status(status) => {
                    !status.members.iter().any(|it| topology.nodes.contains_key(&NodeId(it.node)))
                }
                Sighting::Denied(_) => true,
            });
            self.sightings.set(node, sighting);
            // A hello could bind the process in place of a node that is invited under the same number.
            let is_reused = topology.nodes.contains_key(&node) || topology.invitations.contains_key(&node);
            if let Some(peers) = self.peers.as_ref().filter(|_| needs_hello && !is_reused) {
                peers.greet(node, peer.clone()).await;
            }
            sleep(LOOK_EVERY).await;
        }
        self.sightings.set(node, None);
    }

    /// Requests the status at an address. The removed nodes are assumed to use TLS if this node does.
    async fn look(&self, pool: &Pool, address: &str) -> Option<Sighting> {
        let scheme = if self.config.http_tls.is_some() { "https" } else { "http" };
        let denied = || Sighting::Denied(format!("{scheme}://{address}"));
        let response = match pool.get(format!("{scheme}://{address}/v1/status").parse().ok()?).await {
            Ok(response) => response,
            Err(error) => return quorate_tls::cause(&error).map(|_| denied()),
        };
        if matches!(response.status().as_u16(), 401 | 403) {
            return Some(denied());
        }
        let body = Limited::new(response.into_body(), STATUS_BYTES_MAX).collect().await.ok()?;
        serde_json::from_slice(&body.to_bytes()).ok().map(Sighting::Status)
    }
}

/// The plan of the last recovery, with the time that is left of its watch.
fn last_recovery(data_dir: &Path) -> Option<(Plan, Duration)> {
    let file = offline::newest_plan_file(data_dir)?;
    let age = fs::metadata(&file).and_then(|found| found.modified()).ok()?.elapsed().unwrap_or_default();
    let left = WATCHED_FOR.checked_sub(age)?;
    let plan = fs::read(&file).and_then(|bytes| Ok(serde_json::from_slice(&bytes)?));
    let unread =
        |error: &_| tracing::warn!(file = %file.display(), %error, "the removed nodes are not watched");
    Some((plan.inspect_err(unread).ok()?, left))
}

/// The system's authorities, and that of the cluster.
fn trust(authority: Option<&Path>) -> Arc<Trust> {
    let mut certificates = rustls_native_certs::load_native_certs().certs;
    certificates.extend(authority.and_then(|path| read_certificates(path).ok()).unwrap_or_default());
    Trust::of_bundle(certificates)
}

/// Whether a member or an invited node has one of these addresses now.
fn has_address(topology: &Topology, http: &str, peer: Option<&str>) -> bool {
    let bound = topology.nodes.values().map(|record| &record.addresses);
    let mut all = bound.chain(topology.invitations.values().map(|open| &open.addresses));
    all.any(|own| own.http.as_deref() == Some(http) || (peer.is_some() && own.peer.as_deref() == peer))
}
