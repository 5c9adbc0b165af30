//! Predictions for `on_partition = degrade`: the nodes that degrade, and their responses after `degrade_after_ms`.

use std::fmt;

use serde::Serialize;
use types::{NodeId, contract::Reconcile};

use crate::{Case, Operation, words::named};

/// The degradation of one node.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
pub struct Degradation {
    /// Time without a leader after which the node degrades, in milliseconds.
    pub after_ms: u64,
    /// Whether the node degrades with every possible leader.
    pub certain: bool,
}

/// Response of a degraded node to a request that names no guarantee. Other requests keep their outcome.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "snake_case")]
pub enum Fallback {
    /// The read returns the replica's data, with the provisional writes of its side.
    ServedStale,
    /// The write is on the disks of its side, and gets its outcome after the partition.
    AcceptedProvisionally,
}

impl fmt::Display for Fallback {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Fallback::ServedStale => "served stale",
            Fallback::AcceptedProvisionally => "accepted provisionally",
        })
    }
}

impl Case<'_> {
    /// The degradation of a node; `None` if the node never degrades. A node degrades if it reaches neither a
    /// majority nor a replica that follows a leader.
    pub fn degradation(&self, node: NodeId) -> Option<Degradation> {
        let after_ms = self.contract.resolved(self.replicas.len() as u32).degrade_after_ms?;
        let reach = self.reach();
        if self.faults.is_down(node) || reach.circle(node).len() >= reach.majority() {
            return None;
        }
        let hears_of = |leader: &&NodeId| {
            self.replicas.iter().any(|peer| reach.linked(node, *peer) && reach.linked(*peer, **leader))
        };
        let leaders = reach.leaders();
        let heard = leaders.who.iter().filter(hears_of).count();
        let is_possible = heard == 0 || heard < leaders.who.len() || leaders.maybe_none;
        is_possible.then_some(Degradation { after_ms, certain: heard == 0 })
    }

    /// Response of a degraded node to this operation, if the operation is the contract's default.
    pub(super) fn fallback(&self, asked: Operation) -> Option<Fallback> {
        asked.is_by_contract(&self.contract).then_some(match asked {
            Operation::Write(_) => Fallback::AcceptedProvisionally,
            _ => Fallback::ServedStale,
        })
    }

    /// Sentences about degradation. `leaderless` has the running nodes that reach no possible leader.
    pub(super) fn degrade_words(&self, leaderless: &[NodeId]) -> Vec<String> {
        let contract = self.contract.resolved(self.replicas.len() as u32);
        let (Some(ms), Some(rule)) = (contract.degrade_after_ms, contract.reconcile) else {
            return Vec::new();
        };
        let with = |certain: Option<bool>| {
            move |node: &NodeId| self.degradation(*node).map(|degradation| degradation.certain) == certain
        };
        let mut said = Vec::new();
        for (certain, verb) in [(true, "will degrade"), (false, "may degrade, depending on the leader")] {
            let nodes: Vec<NodeId> = self.replicas.iter().copied().filter(with(Some(certain))).collect();
            if !nodes.is_empty() {
                said.push(format!("After {ms} ms without a leader, {} {verb}.", named(&nodes)));
            }
        }
        if !said.is_empty() {
            said.push(
                "A degraded node serves reads stale and accepts writes provisionally, unless the request names its \
                 read level, its ack or a condition."
                    .into(),
            );
            let fate = match rule {
                Reconcile::Refuse => "is refused",
                Reconcile::Apply => "replaces the majority's value",
                Reconcile::Merge => "is merged with the majority's value",
                Reconcile::Hold => "is held for a decision",
            };
            said.push(format!(
                "With a majority back, a provisional write to a key that the majority changed {fate} (reconcile = \
                 {rule}). A provisional write is lost if all disks of its side are destroyed before that."
            ));
        }
        let refusing: Vec<NodeId> = leaderless.iter().copied().filter(with(None)).collect();
        if !refusing.is_empty() {
            said.push(format!(
                "A leader's follower is within reach, so {} will not degrade.",
                named(&refusing)
            ));
        }
        said
    }
}
