//! The client's preference for nodes with a majority. A degraded node responds successfully, so no circuit breaker
//! would move calls or watches away from it.

use std::{sync::atomic::Ordering, time::Duration};

use futures_util::future::join_all;
use http::Method;
use serde_json::Value;

use crate::{
    Client,
    wire::{AttemptError, Reply, Request},
};

/// Time for which a degraded or silent node is avoided, unless there is no other.
const AVOIDED: Duration = Duration::from_secs(5);
/// Time limit of a search for a leader, and pause before the next search.
const SEARCH_INTERVAL: Duration = Duration::from_secs(2);

impl Client {
    /// Starts a search in the background if a response is degraded.
    pub(crate) fn search_if_degraded(&self, keyspace: &str, result: &Result<Reply, AttemptError>) {
        let degraded = match result {
            Ok(reply) => {
                // A substring match avoids parsing the receipt of every response twice.
                let receipt = reply.headers.get("quorate-receipt").and_then(|receipt| receipt.to_str().ok());
                receipt.is_some_and(|receipt| receipt.contains("\"degraded\":{"))
            }
            Err(AttemptError::Problem(problem)) => problem.receipt.as_ref().is_some_and(is_degraded),
            Err(_) => false,
        };
        if degraded {
            self.start_search(keyspace);
        }
    }

    /// Starts a search in the background, unless one has just run.
    pub(crate) fn start_search(&self, keyspace: &str) {
        if self.shared.endpoints.len() > 1 && !self.shared.searching.swap(true, Ordering::Relaxed) {
            let (client, keyspace) = (self.clone(), keyspace.to_owned());
            tokio::spawn(async move {
                client.search(&keyspace).await;
                tokio::time::sleep(SEARCH_INTERVAL).await;
                client.shared.searching.store(false, Ordering::Relaxed);
            });
        }
    }

    /// Completes once a node other than `degraded` knows the leaders of a keyspace.
    pub(crate) async fn leader_elsewhere(&self, degraded: usize, keyspace: &str) {
        while self.shared.endpoints.len() == 1
            || self.search(keyspace).await.iter().all(|node| *node == degraded)
        {
            tokio::time::sleep(SEARCH_INTERVAL).await;
        }
    }

    /// Returns the nodes that know the leaders of a keyspace, and avoids all others. Without such a node, only silent
    /// nodes are avoided: a client on the minority side must not wait for the other side in every call.
    async fn search(&self, keyspace: &str) -> Vec<usize> {
        let path = "/v1/status".to_owned();
        let request = Request { method: Method::GET, path, headers: Vec::new(), body: Default::default() };
        let ask = |endpoint| self.shared.transport.send(endpoint, &request, SEARCH_INTERVAL);
        let statuses = join_all(self.shared.endpoints.iter().map(ask)).await;
        let is_led =
            |node: &usize| statuses[*node].as_ref().is_ok_and(|status| knows_leaders(status, keyspace));
        let (led, others): (Vec<usize>, Vec<usize>) = (0..statuses.len()).partition(is_led);
        for node in others.into_iter().filter(|node| !led.is_empty() || statuses[*node].is_err()) {
            self.rest(node, AVOIDED);
        }
        led
    }
}

/// Whether a receipt comes from a degraded node.
pub(crate) fn is_degraded(receipt: &Value) -> bool {
    receipt["degraded"].is_object()
}

fn knows_leaders(status: &Reply, keyspace: &str) -> bool {
    let status: Value = serde_json::from_slice(&status.body).unwrap_or_default();
    let groups = status["groups"].as_array().into_iter().flatten();
    let mut shards = groups.filter(|group| group["keyspace"] == keyspace).peekable();
    shards.peek().is_some() && shards.all(|shard| shard["leader"].is_u64())
}
