//! The keyspace, as the code of `core/runs` reaches it in one node's process.

use keyspace::{Command, Outcome, Query, QueryAnswer};
use node::{Op, ReplyBody};
use types::{ClusterVersion, ErrorCode, NodeId, Problem, Sharding};

use crate::{
    clients::shared::{Customer, KEYSPACE, request},
    world::plan::MS,
};

/// Share of the writes that the gateway refuses during the faults, so that operations also end between their writes.
const REFUSALS_PER_MILLE: u64 = 30;

/// A node, as it was when a client's request arrived.
pub(super) struct NodeStore<'a> {
    client: &'a Customer,
    node: NodeId,
    sharding: Sharding,
    arrival_us: u64,
    arrival_wall_ms: u64,
}

impl<'a> NodeStore<'a> {
    /// Connects to any node. Returns `None` if it is down, lacks the keyspace, or awaits the cluster's upgrade.
    pub async fn reach(client: &'a Customer) -> Option<NodeStore<'a>> {
        client.choose_node();
        let (has_runs, contract, arrival_wall_ms) = client
            .inspect(|node, now| {
                let has_runs = node.cluster_version().has(types::Feature::Runs);
                (has_runs, node.known_contract(KEYSPACE), node.corrected(now).wall_ms)
            })
            .await?;
        let (node, sharding, arrival_us) = (client.node.get(), contract?.sharding(), client.now_us());
        has_runs.then_some(NodeStore { client, node, sharding, arrival_us, arrival_wall_ms })
    }

    async fn call(&self, op: Op) -> Result<ReplyBody, Problem> {
        self.client.node.set(self.node);
        Ok(self.client.attempt(request(op)).await?.body)
    }
}

impl runs::Store for NodeStore<'_> {
    fn keyspace(&self) -> &str {
        KEYSPACE
    }

    fn sharding(&self) -> Sharding {
        self.sharding
    }

    fn wall_ms(&self) -> u64 {
        self.arrival_wall_ms + (self.client.now_us() - self.arrival_us) / MS
    }

    async fn read(&self, query: Query) -> Result<QueryAnswer, Problem> {
        match self.call(Op::Query(query)).await? {
            ReplyBody::Answer(answer) => Ok(answer),
            body => unreachable!("a query about runs got {body:?}"),
        }
    }

    async fn write(&self, command: Command) -> Result<Outcome, Problem> {
        if self.client.in_chaos() && self.client.chance(REFUSALS_PER_MILLE) {
            return Err(Problem::not_applied(ErrorCode::Overloaded, "the queue is full", "try again"));
        }
        match self.call(Op::Command(command)).await? {
            ReplyBody::Outcome(outcome) => Ok(outcome),
            body => unreachable!("a command about runs got {body:?}"),
        }
    }
}
