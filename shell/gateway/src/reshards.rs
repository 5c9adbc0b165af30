//! The nodes' facts for planning a reshard or a restore, for a caller, and the audit of a reshard's outcome.

use std::collections::{BTreeMap, BTreeSet};

use access::Need;
use futures_util::future::BoxFuture;
use node::catalog::{ReshardFacts, ReshardStage, reshard_job};
use quorate_api::reshard::ReshardState;
use tokio::time::Instant;
use types::{NodeId, Problem};

use crate::{
    access::{
        audit::{Audit, Event, Outcome},
        reshard_facts::ASK_TIMEOUT,
    },
    handle::NodeHandle,
    peers::Question,
};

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

/// Notes the outcome of each reshard in the audit log, until the node stops. No request passes the gate for it. Every
/// node notes it, so no single failure loses the record.
pub(crate) async fn audit_outcomes(node: &NodeHandle, audit: &Audit) {
    let (mut facts, mut known) = (node.facts().clone(), None::<BTreeSet<(String, u64)>>);
    loop {
        let mut jobs = reshard_job::among(&facts.borrow_and_update());
        // A cancellation has the record of its request.
        jobs.retain(|job| matches!(job.stage, ReshardStage::Done | ReshardStage::Failed));
        let earlier = known.replace(jobs.iter().map(|job| (job.keyspace.clone(), job.id)).collect());
        for job in jobs {
            let resource = format!("keyspace {}", job.keyspace);
            if earlier.as_ref().is_some_and(|earlier| !earlier.contains(&(job.keyspace.clone(), job.id))) {
                let outcome = job.error.as_ref().map_or(Outcome::Allowed, Outcome::of);
                audit.note(Event::of_node("switch shards", resource, outcome));
            }
        }
        if facts.changed().await.is_err() {
            return;
        }
    }
}
