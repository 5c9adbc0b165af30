//! The client's preference for nodes with a majority. A degraded node responds successfully, so no circuit breaker
//! would move calls or watches away from it.

use std::{sync::atomic::Ordering, time::Duration};

use futures_util::future::join_all;

use crate::{
    Client,
    api::status::Status,
    wire::{AttemptError, Reply},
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
        let ask = |endpoint| self.explicit().status().response_of(endpoint, SEARCH_INTERVAL);
        let statuses = join_all(nodes.iter().map(|(_, endpoint)| endpoint).map(ask)).await;
        let is_led = |at: &usize| statuses[*at].as_ref().is_ok_and(|status| knows_leaders(status, keyspace));
        let (led, others): (Vec<usize>, Vec<usize>) = (0..statuses.len()).partition(is_led);
        for at in others.into_iter().filter(|at| !led.is_empty() || statuses[*at].is_err()) {
            self.rest(nodes[at].0, AVOIDED);
        }
        led.into_iter().map(|at| nodes[at].0).collect()
    }
}

fn knows_leaders(status: &Status, keyspace: &str) -> bool {
    let mut shards = status.groups.iter().filter(|group| group.keyspace == keyspace).peekable();
    shards.peek().is_some() && shards.all(|shard| shard.leader.is_some())
}
