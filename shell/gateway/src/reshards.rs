//! The nodes' facts for planning a reshard or a restore, for a caller.

use std::collections::BTreeMap;

use access::Need;
use futures_util::future::BoxFuture;
use node::catalog::ReshardFacts;
use quorate_api::reshard::ReshardState;
use tokio::time::Instant;
use types::{NodeId, Problem};

use crate::{access::reshard_facts::ASK_TIMEOUT, handle::NodeHandle, peers::Question};

impl NodeHandle {
    /// Completes this node's answer to `ReshardOp::Show`, whose permission the caller has. The result names no reshard.
    ///
    /// # Errors
    /// If the node has stopped.
    pub fn reshard_state<'a>(
        &'a self,
        keyspace: &'a str,
        facts: &'a ReshardFacts,
    ) -> BoxFuture<'a, Result<ReshardState, Problem>> {
        let node = self.running();
        Box::pin(node.access.reshard_state(&node.link, keyspace, facts))
    }

    /// The same facts of the other nodes by their numbers, and the nodes that have not answered.
    ///
    /// # Errors
    /// If the caller is no administrator of the keyspace.
    pub fn peer_reshard_states<'a>(
        &'a self,
        keyspace: &'a str,
    ) -> BoxFuture<'a, Result<PeerStates, Problem>> {
        Box::pin(async move {
            self.check(&[Need::Admin(keyspace.into())]).await?;
            let question = Question::Reshard { keyspace: keyspace.to_owned() };
            let (answers, mut silent) =
                self.running().access.ask_peers(question, Instant::now() + ASK_TIMEOUT).await;
            let mut states = BTreeMap::new();
            for (node, answer) in answers {
                match serde_json::from_value(answer) {
                    Ok(state) => drop(states.insert(node.0, state)),
                    Err(_) => silent.push(node),
                }
            }
            Ok((states, silent))
        })
    }
}

/// See [`NodeHandle::peer_reshard_states`].
type PeerStates = (BTreeMap<u64, ReshardState>, Vec<NodeId>);
