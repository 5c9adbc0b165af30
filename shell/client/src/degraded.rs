//! The client's preference for nodes with a majority. A degraded node responds successfully, so no circuit breaker
//! would move calls or watches away from it.

use std::{sync::atomic::Ordering, time::Duration};

use futures_util::future::join_all;

use crate::{
    Client,
    api::keyspaces::ShardLeaders,
    outgoing::encode,
    wire::{AttemptError, Endpoint, Reply},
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
            Err(AttemptError::Problem(problem)) => problem.is_degraded(),
            Err(_) => false,
        };
        if degraded {
            self.start_search(keyspace);
        }
    }

    /// Starts a search in the background, unless one has just run.
    pub(crate) fn start_search(&self, keyspace: &str) {
        if self.has_several_nodes() && !self.shared.searching.swap(true, Ordering::Relaxed) {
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
        while !self.has_several_nodes() || self.search(keyspace).await.iter().all(|node| *node == degraded) {
            tokio::time::sleep(SEARCH_INTERVAL).await;
        }
    }

    /// Returns the nodes that know the leaders of a keyspace, and avoids all others. Without such a node, only silent
    /// nodes are avoided: a client on the minority side must not wait for the other side in every call.
    async fn search(&self, keyspace: &str) -> Vec<usize> {
        let nodes = self.nodes_in_use();
        let answers = join_all(nodes.iter().map(|(_, endpoint)| self.is_led(endpoint, keyspace))).await;
        let (led, others): (Vec<usize>, Vec<usize>) =
            (0..answers.len()).partition(|at| answers[*at] == Some(true));
        for at in others.into_iter().filter(|at| !led.is_empty() || answers[*at].is_none()) {
            self.rest(nodes[at].0, AVOIDED);
        }
        led.into_iter().map(|at| nodes[at].0).collect()
    }

    /// Whether a node knows the leaders of a keyspace; `None` if the node does not say.
    async fn is_led(&self, endpoint: &Endpoint, keyspace: &str) -> Option<bool> {
        let (client, path) =
            (self.explicit(), format!("/v1/keyspaces/{}/leaders", encode(keyspace.as_bytes())));
        let shards = client.query::<ShardLeaders>(&path).response_of(endpoint, SEARCH_INTERVAL).await.ok()?;
        Some(!shards.leaders.is_empty() && shards.leaders.iter().all(Option::is_some))
    }
}
