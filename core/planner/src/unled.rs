//! Predictions for keyspaces without a leader. With `replication = paxos` the receiving node decides with a
//! majority, without an election first. With `replication = leaderless` it responds by itself, and replicas merge
//! later.

use std::collections::{BTreeMap, BTreeSet};

use types::{
    Applied, ErrorCode, NodeId,
    contract::{Ack, Replication},
};

use crate::{Budget, Case, Faults, Operation, Outcome, Plan, Staleness, words};

/// Most round trips of a change whose key was last changed at another node, or concurrently.
const ROUNDS_MAX: u64 = 3;

impl Case<'_> {
    /// Whether the keyspace has a leader.
    pub(super) fn is_led(&self) -> bool {
        self.contract.replication == Replication::Raft
    }

    /// The operations that the keyspace supports.
    pub(super) fn operations(&self) -> Vec<Operation> {
        let Case { contract, .. } = self;
        match contract.replication {
            Replication::Raft => Operation::all(contract.read),
            Replication::Paxos => {
                vec![
                    Operation::Write(Ack::Quorum),
                    Operation::Strong,
                    Operation::Eventual,
                    Operation::Keyspaces,
                ]
            }
            Replication::Leaderless => vec![
                Operation::Write(Ack::Leader),
                Operation::Write(Ack::Quorum),
                Operation::Write(Ack::All),
                Operation::Causal,
                Operation::CausalBeyond,
                Operation::Eventual,
                Operation::Keyspaces,
            ],
        }
    }

    /// Outcome at a running node.
    pub(super) fn unled(&self, node: NodeId, asked: Operation) -> Outcome {
        let (reach, circle) = (self.reach(), self.reach().circle(node));
        let with = |copies: usize| circle.get(copies - 1).copied();
        if self.contract.replication == Replication::Paxos {
            let applied =
                if matches!(asked, Operation::Write(_)) { Applied::Unknown } else { Applied::NotApplied };
            let within_ms = Some(self.timing.refused_within_ms());
            return match with(reach.majority()) {
                Some(ms) => {
                    Outcome::served(ms, Staleness::No).or(Outcome::served(ROUNDS_MAX * ms, Staleness::No))
                }
                None => Outcome::Refused { code: ErrorCode::NoQuorum, applied, within_ms },
            };
        }
        let whole = reach.sides().len() == 1;
        let late = |code, applied| Outcome::Refused { code, applied, within_ms: None };
        let copies = match asked {
            Operation::Write(Ack::Quorum) => reach.majority(),
            Operation::Write(Ack::All) => self.replicas.len(),
            Operation::CausalBeyond if !whole => return late(ErrorCode::TooStale, Applied::NotApplied),
            Operation::Causal | Operation::CausalBeyond => return Outcome::served(0, Staleness::Session),
            Operation::Eventual => {
                return Outcome::served(0, if whole { Staleness::Lag } else { Staleness::Cut });
            }
            _ => 1,
        };
        match with(copies) {
            Some(ms) => Outcome::served(ms, Staleness::No),
            None => late(ErrorCode::DeadlineExceeded, Applied::Applied),
        }
    }

    /// Number of further failures that the keyspace tolerates. Slow nodes count as working, since there are no
    /// elections that they could delay.
    pub(super) fn unled_budget(&self) -> Budget {
        let patient = Faults { slow: BTreeMap::new(), ..self.faults.clone() };
        let case = Case { faults: &patient, ..self.clone() };
        let slow: BTreeSet<NodeId> = self.faults.slow.keys().copied().collect();
        let budget = case.budget();
        Budget {
            majority_with_one_slow: match slow.is_empty() {
                true => budget.majority_with_one_slow,
                false => case.reach().budget(&slow),
            },
            eventual: match self.contract.replication {
                Replication::Paxos => budget.majority,
                _ => budget.eventual,
            },
            ..budget
        }
    }

    /// The prediction as sentences.
    pub(super) fn unled_words(&self, plan: &Plan) -> Vec<String> {
        let asked = match self.contract.replication {
            Replication::Paxos => Operation::Strong,
            _ => Operation::Write(Ack::Quorum),
        };
        let up = self.replicas.iter().copied().filter(|node| !self.faults.is_down(*node));
        let (with, without): (Vec<NodeId>, Vec<NodeId>) =
            up.partition(|node| self.outcome(*node, asked).is_served());
        let mut said = Vec::new();
        if self.contract.replication == Replication::Leaderless {
            said.push("Every running node serves reads and writes, even alone.".to_owned());
            if plan.sides.len() > 1 {
                said.push(
                    "Each side sees only its own writes until the partition heals; then all replicas merge."
                        .into(),
                );
            }
            if !without.is_empty() {
                said.push(format!(
                    "At {}, a write with ack = quorum is applied but ends with DEADLINE_EXCEEDED: too few replicas can be reached.",
                    words::named(&without)
                ));
            }
            return said;
        }
        if !with.is_empty() {
            let serve = if with.len() == 1 { "serves" } else { "serve" };
            said.push(format!(
                "{} {serve} all requests immediately: no election is needed.",
                words::capital(&words::named(&with))
            ));
        }
        if !without.is_empty() {
            let (refuse, ms) =
                (if without.len() == 1 { "refuses" } else { "refuse" }, self.timing.refused_within_ms());
            said.push(format!(
                "{} {refuse} all requests with NO_QUORUM: within {ms} ms at first, then within half a second.",
                words::capital(&words::named(&without))
            ));
        }
        said.push(match plan.budget.majority {
            Some(more) => format!("Fault budget: {} before everything stops.", words::more(more)),
            None => "Fault budget: none; all requests are refused already.".into(),
        });
        said
    }
}
