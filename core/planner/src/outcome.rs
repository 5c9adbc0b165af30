//! Predicted response of a node: for one given leader, then combined over all possible leaders.

use std::{collections::BTreeSet, fmt};

use serde::Serialize;
use types::{Applied, Contract, ErrorCode, NodeId, Timing, contract::Ack};

use crate::{Case, Operation};

/// Outcome of an operation.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
#[serde(tag = "outcome", rename_all = "snake_case")]
pub enum Outcome {
    /// The operation succeeds.
    Served {
        /// Least additional latency compared with the healthy cluster, caused by a slow node.
        added_ms_min: u64,
        /// Greatest additional latency, which depends on the leader.
        added_ms_max: u64,
        /// Additional wait for an election at first.
        wait_ms: u64,
        /// Whether it may be rejected with `NO_QUORUM` during that wait.
        or_refused_first: bool,
        /// Staleness of the response.
        stale: Staleness,
    },
    /// Reads succeed while the replica can prove that its staleness is within the bound. After at most this time
    /// from the beginning of the faults they are rejected with `TOO_STALE`.
    Until {
        /// The time in milliseconds.
        ms: u64,
    },
    /// A watch stays open without events.
    Silent,
    /// The operation is rejected.
    Refused {
        /// The error code.
        code: ErrorCode,
        /// Whether it was applied anyway.
        applied: Applied,
        /// Time until the rejection at first; later requests are rejected immediately. `None`: at the deadline,
        /// which is always the latest moment.
        within_ms: Option<u64>,
    },
    /// It depends on which node leads, or whether any does.
    Depends {
        /// Possible error codes; none for a watch, which may stay silent.
        codes: Vec<ErrorCode>,
    },
    /// The node is down.
    Down,
}

/// Staleness of a response.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[serde(rename_all = "snake_case")]
pub enum Staleness {
    /// It is current, or the operation is not a read.
    No,
    /// It is within the requested bound.
    Bound,
    /// It has everything that the session knows. Otherwise it is like [`Staleness::Lag`], or like [`Staleness::Cut`]
    /// behind a partition.
    Session,
    /// It lags as much as a replica that follows a leader.
    Lag,
    /// It is as old as the faults, plus the earlier lag of the replica, which receives nothing new.
    Cut,
}

impl Outcome {
    pub(super) fn served(added_ms: u64, stale: Staleness) -> Outcome {
        Outcome::Served {
            added_ms_min: added_ms,
            added_ms_max: added_ms,
            wait_ms: 0,
            or_refused_first: false,
            stale,
        }
    }

    /// Whether a request succeeds with any leader.
    pub fn is_served(&self) -> bool {
        matches!(self, Outcome::Served { .. })
    }

    fn codes(&self) -> Vec<ErrorCode> {
        match self {
            Outcome::Refused { code, .. } => vec![*code],
            Outcome::Depends { codes } => codes.clone(),
            Outcome::Until { .. } => vec![ErrorCode::TooStale],
            _ => Vec::new(),
        }
    }

    /// The outcome if either of two is possible.
    pub fn or(self, other: Outcome) -> Outcome {
        match (self, other) {
            (one, other) if one == other => one,
            (
                Outcome::Served { added_ms_min, added_ms_max, wait_ms, or_refused_first, stale },
                Outcome::Served {
                    added_ms_min: min,
                    added_ms_max: max,
                    wait_ms: wait,
                    or_refused_first: refused,
                    stale: old,
                },
            ) => Outcome::Served {
                added_ms_min: added_ms_min.min(min),
                added_ms_max: added_ms_max.max(max),
                wait_ms: wait_ms.max(wait),
                or_refused_first: or_refused_first || refused,
                stale: stale.max(old),
            },
            (one, other) => {
                let codes: BTreeSet<ErrorCode> = one.codes().into_iter().chain(other.codes()).collect();
                Outcome::Depends { codes: codes.into_iter().collect() }
            }
        }
    }
}

impl fmt::Display for Outcome {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Outcome::Served { added_ms_min, added_ms_max, stale, .. } => {
                f.write_str("served")?;
                match (added_ms_min, added_ms_max) {
                    (0, 0) => {}
                    (min, max) if min == max => write!(f, ", +{max} ms")?,
                    (min, max) => write!(f, ", +{min} to {max} ms")?,
                }
                if *stale == Staleness::Cut { f.write_str(", old") } else { Ok(()) }
            }
            Outcome::Until { ms } => write!(f, "served up to {ms} ms, then TOO_STALE"),
            Outcome::Silent => f.write_str("open, without events"),
            Outcome::Refused { code, within_ms: None, applied } if *applied != Applied::NotApplied => {
                write!(f, "applied, but {code}")
            }
            Outcome::Refused { code, .. } => write!(f, "{code}"),
            Outcome::Depends { codes } if codes.is_empty() => f.write_str("served, or no events"),
            Outcome::Depends { codes } => {
                let codes: Vec<&str> = codes.iter().map(|code| code.name()).collect();
                write!(f, "served, or {}", codes.join(" or "))
            }
            Outcome::Down => f.write_str("down"),
        }
    }
}

impl Case<'_> {
    /// Outcome of an operation at a node.
    pub fn outcome(&self, node: NodeId, asked: Operation) -> Outcome {
        if self.faults.is_down(node) {
            return Outcome::Down;
        }
        // The catalog of keyspaces has its own group, with its own leader.
        if asked == Operation::Keyspaces && (self.leader.is_some() || !self.is_led()) {
            return Case { leader: None, contract: Contract::default(), ..self.clone() }.outcome(node, asked);
        }
        if !self.is_led() {
            return self.unled(node, asked);
        }
        let leaders = self.reach().leaders();
        let nobody = (leaders.who.is_empty() || leaders.maybe_none).then_some(None);
        let each = leaders.who.iter().map(|leader| Some(*leader)).chain(nobody);
        let all = each.map(|leader| self.led(leader, node, asked)).reduce(Outcome::or);
        let mut outcome = all.expect("one of them leads, or nobody");
        if self.needs_leader(asked) {
            self.wait_first(&mut outcome);
        }
        outcome
    }

    /// Adds the possible wait for an election to an outcome.
    pub fn wait_first(&self, outcome: &mut Outcome) {
        if let Outcome::Served { wait_ms, or_refused_first, .. } = outcome {
            *wait_ms = self.wait_ms();
            *or_refused_first = *wait_ms > self.timing.no_quorum_after_ms + self.timing.election_min_ms();
        }
    }

    /// The effective acknowledgement. In a keyspace with a quota, even an early acknowledgement waits for a majority.
    fn acknowledged(&self, ack: Ack) -> Ack {
        match ack {
            Ack::None | Ack::Leader if self.contract.quota_bytes.is_some() => Ack::Quorum,
            ack => ack,
        }
    }

    fn needs_leader(&self, asked: Operation) -> bool {
        match asked {
            Operation::Write(ack) => self.acknowledged(ack) != Ack::None,
            Operation::Causal | Operation::Eventual | Operation::Watch => false,
            _ => true,
        }
    }

    /// Outcome at the running `node` if `leader` leads; `None` means that there is no leader.
    pub fn led(&self, leader: Option<NodeId>, node: NodeId, asked: Operation) -> Outcome {
        let reach = self.reach();
        let Some(leader) = leader.filter(|leader| reach.linked(node, *leader)) else {
            return self.leaderless(asked);
        };
        // The delay to the leader and back, and then that of the slowest node needed.
        let there_ms = reach.delay_ms(node, leader);
        let circle = reach.circle(leader);
        let majority_ms = there_ms + circle.get(reach.majority() - 1).copied().unwrap_or(0);
        // A keep-alive may have to be logged after its confirmation, behind one entry that is already in flight.
        let logging_ms = if asked == Operation::KeepAlive { 2 * (majority_ms - there_ms) } else { 0 };
        let slowest_ms = majority_ms + logging_ms;
        let read_ms = if node == leader { slowest_ms } else { Timing::forwarded_within_ms(slowest_ms) };
        match asked {
            Operation::Write(ack) => match self.acknowledged(ack) {
                Ack::None => Outcome::served(0, Staleness::No),
                Ack::Leader => Outcome::served(there_ms, Staleness::No),
                Ack::Quorum => Outcome::served(majority_ms, Staleness::No),
                Ack::All if circle.len() < self.replicas.len() => Outcome::Refused {
                    code: ErrorCode::DeadlineExceeded,
                    // The leader's response may arrive too late over a slow link.
                    applied: if there_ms == 0 { Applied::Applied } else { Applied::Unknown },
                    within_ms: None,
                },
                Ack::All => {
                    let last_ms = circle.last().copied().unwrap_or(0);
                    Outcome::served(there_ms + last_ms, Staleness::No)
                }
            },
            Operation::Transaction | Operation::Lock => Outcome::served(majority_ms, Staleness::No),
            // A leader with a lease needs no other node.
            Operation::Strong | Operation::KeepAlive if self.contract.lease_reads => {
                Outcome::served(there_ms, Staleness::No).or_slower(read_ms)
            }
            // A follower's request confirms the leader, unless the leader is new, or the operation is a write.
            Operation::Strong | Operation::KeepAlive | Operation::Keyspaces
                if node != leader && reach.majority() <= 2 =>
            {
                Outcome::served(there_ms, Staleness::No).or_slower(read_ms)
            }
            Operation::Strong | Operation::KeepAlive | Operation::Keyspaces => {
                Outcome::served(majority_ms, Staleness::No).or_slower(read_ms)
            }
            Operation::Causal => Outcome::served(0, Staleness::Session),
            // The node's own replica may have caught up, or can prove its age. Otherwise the leader serves the
            // read.
            Operation::CausalBeyond => Outcome::served(0, Staleness::Session).or_slower(read_ms),
            Operation::Bounded(_) => Outcome::served(0, Staleness::Bound).or_slower(read_ms),
            Operation::Eventual | Operation::Watch => Outcome::served(0, Staleness::Lag),
        }
    }

    /// Outcome at a running node that knows no leader.
    fn leaderless(&self, asked: Operation) -> Outcome {
        let refused = |code| Outcome::Refused {
            code,
            applied: Applied::NotApplied,
            within_ms: Some(self.timing.refused_within_ms()),
        };
        match asked {
            Operation::Write(ack) if self.acknowledged(ack) == Ack::None => Outcome::served(0, Staleness::No),
            Operation::Write(_)
            | Operation::Transaction
            | Operation::Strong
            | Operation::Lock
            | Operation::KeepAlive
            | Operation::Keyspaces => refused(ErrorCode::NoQuorum),
            Operation::Causal => Outcome::served(0, Staleness::Session),
            Operation::CausalBeyond => refused(ErrorCode::TooStale),
            Operation::Bounded(ms) => Outcome::Until { ms },
            Operation::Eventual => Outcome::served(0, Staleness::Cut),
            Operation::Watch => Outcome::Silent,
        }
    }
}

impl Outcome {
    /// The same outcome with an additional latency of up to `added_ms`.
    fn or_slower(self, added_ms: u64) -> Outcome {
        self.or(Outcome::served(added_ms, Staleness::No))
    }
}
