//! The planner: predicts each node's responses under given faults, the acknowledged writes that can be lost, and
//! how many more failures the cluster tolerates.
//!
//! Guarantee G-PLAN: predictions match what happens. [`Plan`] is a function of the nodes, a keyspace's contract and
//! the faults; the simulator sets the same faults up around real nodes, requests every operation at every node, and
//! compares the results (`verify/sim/tests/worlds/plan.rs`). [`explain()`] uses the same numbers.
//!
//! [`Case::plan_shard`] adds disk space, lag and the meta group. A plan assumes that nothing else fails. It describes
//! operations requested after the faults began; `wait_ms` and `within_ms` say how much longer they take at first.
//! Latencies are in addition to those of the healthy cluster.
//!
//! The replicas are the voters, or the nodes of one shard. [`Resize`] predicts whether the cluster accepts a change of
//! its nodes.

mod degrade;
mod explain;
mod faults;
mod losses;
mod needs;
mod operation;
mod outcome;
mod placed;
mod reach;
mod resize;
mod shards;
mod unled;
mod words;

use std::collections::BTreeSet;

use serde::Serialize;
use types::{Contract, NodeId, Timing, contract::Ack};

pub use degrade::{Degradation, Fallback};
pub use explain::{Explanation, explain};
pub use faults::{FaultError, Faults, SLOW_MS_MAX};
pub use losses::Loss;
pub use operation::Operation;
pub use outcome::{Outcome, Staleness};
pub use reach::UNEVEN_NODES_MAX;
use reach::{Leaders, Reachability};
pub use resize::{Resize, ResizePlan};
pub use shards::{assumed_meta, assumed_placement, assumed_shards, removal_warnings, shard_risks};

/// Inputs of a plan.
#[derive(Clone, Debug)]
pub struct Case<'a> {
    /// Nodes with a replica of the keyspace.
    pub replicas: &'a BTreeSet<NodeId>,
    /// The keyspace's contract.
    pub contract: Contract,
    /// Leader of the keyspace's group, if it is known. It continues to lead if it can.
    pub leader: Option<NodeId>,
    /// The nodes' timing.
    pub timing: Timing,
    /// The faults.
    pub faults: &'a Faults,
}

/// Prediction for one keyspace.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct Plan {
    /// Number of nodes with a replica.
    pub replicas: u32,
    /// Number of nodes in a majority.
    pub majority: u32,
    /// Running nodes in groups that can communicate, the largest first.
    pub sides: Vec<Vec<NodeId>>,
    /// Possible leaders; empty if no node can lead, or none is needed.
    pub leaders: Vec<NodeId>,
    /// Whether a leader is certain. Otherwise the nodes that can communicate may be too slow to elect one.
    pub led: bool,
    /// Longest duration of a possible election before requests are served; `None` if there is none.
    pub election_within_ms: Option<u64>,
    /// Responses of each node.
    pub nodes: Vec<NodePlan>,
    /// Possible loss of acknowledged writes, for each kind of acknowledgement.
    pub losses: Vec<Loss>,
    /// Number of further failures that the keyspace tolerates.
    pub budget: Budget,
    /// The prediction as sentences.
    pub says: Vec<String>,
}

/// Predicted responses of one node.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct NodePlan {
    /// The node.
    pub node: NodeId,
    /// Response to each operation.
    pub answers: Vec<Answer>,
    /// Set if the node can degrade under these faults.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub degrades: Option<Degradation>,
}

/// Predicted response to one operation.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct Answer {
    /// The operation.
    #[serde(serialize_with = "operation::as_text")]
    pub asked: Operation,
    /// Whether the operation is the contract's default, which a request without options gets.
    pub by_contract: bool,
    /// The outcome.
    #[serde(flatten)]
    pub outcome: Outcome,
    /// The response instead of `outcome` once the node is degraded, to a request that names no guarantee.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub degraded: Option<Fallback>,
}

/// Number of further nodes that may fail, in the worst case. `None`: the state is already reached without another
/// failure.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
pub struct Budget {
    /// Until writes and strong reads stop.
    pub majority: Option<u32>,
    /// The same without relying on slow nodes, or on a single node that may become slow. Beyond it, everything that
    /// needs a majority is as slow as that node.
    pub majority_with_one_slow: Option<u32>,
    /// Until writes with `ack = all` stop.
    pub all: Option<u32>,
    /// Until no node serves eventual reads.
    pub eventual: Option<u32>,
    /// Disks that may be lost, including those already lost, until a write that a majority acknowledged may be
    /// lost.
    pub disks: Option<u32>,
}

impl Case<'_> {
    fn reach(&self) -> Reachability<'_> {
        Reachability {
            replicas: self.replicas,
            faults: self.faults,
            timing: self.timing,
            leader: self.leader,
        }
    }

    /// Makes the prediction.
    ///
    /// # Errors
    /// If the faults do not match these nodes, or too many nodes see different parts of the cluster.
    pub fn plan(&self) -> Result<Plan, FaultError> {
        self.faults.check(self.replicas)?;
        self.predict()
    }

    /// Like [`Case::plan`], for checked faults of a larger cluster. All replicas may be down.
    ///
    /// # Errors
    /// If too many nodes see different parts of the cluster.
    pub fn predict(&self) -> Result<Plan, FaultError> {
        let reach = self.reach();
        if !reach.is_even() && self.replicas.len() > UNEVEN_NODES_MAX {
            return Err(FaultError {
                message: format!(
                    "some nodes would reach more nodes than their neighbours do; such a cut can be planned for at \
                     most {UNEVEN_NODES_MAX} nodes"
                ),
                next_step: "name every node on one side of the cut".into(),
            });
        }
        let leaders = if self.is_led() { reach.leaders() } else { Leaders::default() };
        let election_within_ms = Some(self.wait_ms()).filter(|ms| self.is_led() && *ms > 0);
        let nodes = self.replicas.iter().map(|node| self.node_plan(*node));
        let mut plan = Plan {
            replicas: self.replicas.len() as u32,
            majority: reach.majority() as u32,
            sides: reach.sides(),
            led: !leaders.who.is_empty() && !leaders.maybe_none,
            leaders: leaders.who,
            election_within_ms,
            nodes: nodes.collect(),
            losses: Ack::ALL.iter().filter(|ack| self.has(**ack)).map(|ack| losses::of(self, *ack)).collect(),
            budget: if self.is_led() { self.budget() } else { self.unled_budget() },
            says: Vec::new(),
        };
        plan.says = self.words(&plan);
        Ok(plan)
    }

    fn words(&self, plan: &Plan) -> Vec<String> {
        if plan.sides.is_empty() {
            vec!["Every replica is down, so nothing is served.".to_owned()]
        } else if self.is_led() {
            words::of(self, plan)
        } else {
            self.unled_words(plan)
        }
    }

    /// Whether writes with this acknowledgement are possible.
    fn has(&self, ack: Ack) -> bool {
        self.operations().contains(&Operation::Write(ack))
    }

    fn node_plan(&self, node: NodeId) -> NodePlan {
        let degrades = self.degradation(node);
        let answers = self.operations().into_iter().map(|asked| Answer {
            asked,
            by_contract: asked.is_by_contract(&self.contract),
            outcome: self.outcome(node, asked),
            degraded: degrades.and(self.fallback(asked)),
        });
        NodePlan { node, answers: answers.collect(), degrades }
    }

    /// Longest time that an operation may wait for a new leader at first. If it exceeds
    /// [`Timing::no_quorum_after_ms`], some operations are rejected meanwhile.
    pub fn wait_ms(&self) -> u64 {
        let Some(delay_ms) = self.reach().leaders().election else { return 0 };
        let elected_ms = self.timing.elected_within_ms(delay_ms);
        // In a partial partition, nodes may keep following a leader without a majority until it steps down.
        let unheard_ms = if self.reach().is_even() { 0 } else { self.timing.election_max_ms() };
        elected_ms.map_or(0, |elected_ms| elected_ms + unheard_ms)
    }

    /// Number of further failures that the keyspace tolerates.
    fn budget(&self) -> Budget {
        let reach = self.reach();
        let (faults, majority) = (self.faults, reach.majority() as u32);
        let none = BTreeSet::new();
        let slow: BTreeSet<NodeId> = faults.slow.keys().copied().collect();
        let without_any_one = || {
            let one = |node: &NodeId| reach.budget(&BTreeSet::from([*node]));
            // `None` is the minimum.
            self.replicas.iter().map(one).min().flatten()
        };
        let up = self.replicas.iter().filter(|node| !faults.is_down(**node)).count() as u32;
        let whole = up == self.replicas.len() as u32 && reach.sides().len() == 1 && reach.is_even();
        Budget {
            majority: reach.budget(&none),
            majority_with_one_slow: if slow.is_empty() { without_any_one() } else { reach.budget(&slow) },
            all: whole.then_some(0),
            eventual: up.checked_sub(1),
            disks: (majority - 1).checked_sub(faults.destroyed.len() as u32),
        }
    }
}
