//! Following the cluster's nodes: a client learns new voters and data nodes, and stops using the nodes that leave.

use std::{
    sync::{Arc, atomic::Ordering},
    time::Duration,
};

use crate::{
    Client, Error, Read,
    api::nodes::{Membership, Node},
    client::lock,
    wire::Endpoint,
};

/// Shortest interval at which a client reads the nodes.
const INTERVAL_MIN: Duration = Duration::from_millis(100);

impl Client {
    /// Calls [`Client::refresh_nodes`] now, and then at this interval until the last clone of this client is dropped.
    /// A failed refresh keeps the known nodes. Only the first call has an effect.
    pub async fn follow_nodes(&self, interval: Duration) {
        if self.shared.is_following.swap(true, Ordering::Relaxed) {
            return;
        }
        let (shared, name) = (Arc::downgrade(&self.shared), self.name.clone());
        tokio::spawn(async move {
            loop {
                tokio::time::sleep(interval.max(INTERVAL_MIN)).await;
                let Some(shared) = shared.upgrade() else { return };
                Client { shared, trace: None, explicit: true, name: name.clone(), wants_phases: false }
                    .try_refresh()
                    .await;
            }
        });
        self.try_refresh().await;
    }

    /// Reads the cluster's nodes from a majority, and sends later calls to voters and data nodes. Their HTTP addresses
    /// get the client's token and certificate, and use TLS if any named endpoint does. A named endpoint stays in use
    /// until the cluster has listed it and no longer does. A standby node gets calls only if it is named, or in the
    /// client's zone.
    ///
    /// # Errors
    /// If no majority responds. The client then keeps its nodes.
    pub async fn refresh_nodes(&self) -> Result<(), Error> {
        let listed = self.nodes().read(Read::Strong).await?;
        let serves = |node: &&Node| match node.membership {
            Membership::Learner => listed.data_nodes.contains(&node.node) && !node.changing,
            membership => membership == Membership::Voter || listed.demoted_nodes.contains(&node.node),
        };
        let scheme = if self.endpoints().iter().any(Endpoint::is_https) { "https" } else { "http" };
        let usable = |node: &Node| {
            let endpoint = endpoint_of(node, scheme)?;
            let is_primary = listed.primary_side().any(|primary| primary.node == node.node);
            let is_near = node.zone.is_some() && node.zone.as_ref() == self.shared.zone.get();
            (is_primary || is_near || self.endpoints().contains(&endpoint)).then_some(endpoint)
        };
        let current: Vec<Endpoint> = listed.nodes.iter().filter(serves).filter_map(usable).collect();
        if !current.is_empty() {
            self.use_nodes(&current);
        }
        Ok(())
    }

    /// Sends later calls to the nodes that another client uses now.
    pub(crate) fn follow(&self, other: &Client) {
        self.use_nodes(&other.current_endpoints());
    }

    fn use_nodes(&self, current: &[Endpoint]) {
        // The lock orders concurrent refreshes.
        let mut policies = lock(&self.shared.policies);
        policies.nodes_mut().set_in_use(&self.shared.endpoints.follow(current));
    }

    /// The endpoints that get calls. They are the named endpoints, unless the client
    /// [follows the nodes](Client::follow_nodes).
    pub fn current_endpoints(&self) -> Vec<Endpoint> {
        self.nodes_in_use().into_iter().map(|(_, endpoint)| endpoint).collect()
    }

    /// The endpoints that get calls, with their numbers.
    pub(crate) fn nodes_in_use(&self) -> Vec<(usize, Endpoint)> {
        let policies = lock(&self.shared.policies);
        policies.nodes().in_use().map(|node| (node, self.shared.endpoints.get(node).into_owned())).collect()
    }

    pub(crate) fn has_several_nodes(&self) -> bool {
        lock(&self.shared.policies).nodes().in_use().nth(1).is_some()
    }

    async fn try_refresh(&self) {
        if let Err(error) = self.refresh_nodes().await {
            tracing::debug!(target: "quorate", %error, "the cluster's nodes could not be read");
        }
    }
}

/// The endpoint of a node. A node that listens on all addresses may not know its host.
fn endpoint_of(node: &Node, scheme: &str) -> Option<Endpoint> {
    let address = node.http.as_ref()?;
    let has_host = !address.starts_with("0.0.0.0:") && !address.starts_with("[::]:");
    format!("{scheme}://{address}").parse().ok().filter(|_| has_host)
}
