//! Checks whether the settings of a contract are compatible, and possible in a cluster of a given size.
//!
//! An error comes with the nearest valid contract: all combinations of settings are tried, and the one with the
//! fewest changes is chosen. Changes of replication and partition behaviour weigh most, and among equals the
//! stronger guarantee wins.

use std::fmt;

use crate::{
    ErrorCode, Problem,
    limits::{PLACED_REPLICAS_MIN, SHARDS_MAX, VOTERS_MAX},
};

use super::{Ack, Collections, Contract, OnPartition, Placement, Read, Reconcile, Replication, Values};

/// Longest bound of a bounded read, in milliseconds: an hour. Beyond that, `eventual` is the better choice.
const BOUND_MS_MAX: u64 = 3_600_000;
/// Longest time for which outcomes of idempotency keys are kept, in seconds: 30 days.
const IDEMPOTENCY_TTL_S_MAX: u64 = 30 * 24 * 60 * 60;
/// Longest time that history is kept, in seconds: 30 days.
const HISTORY_TTL_S_MAX: u64 = 30 * 24 * 60 * 60;
/// Shortest time before a keyspace degrades, in milliseconds. An election takes up to 2,400 ms, and a failover must
/// not count as a partition.
const DEGRADE_AFTER_MS_MIN: u64 = 3_000;
/// Longest time before a keyspace degrades, in milliseconds: an hour.
const DEGRADE_AFTER_MS_MAX: u64 = 3_600_000;

/// Error for a contract whose settings are incompatible.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub struct Refusal {
    /// The reason.
    pub reason: String,
    /// The valid contract with the fewest changes.
    pub nearest: Box<Contract>,
    /// Its differences, each as `field: refused -> nearest`.
    pub changes: Vec<String>,
}

impl fmt::Display for Refusal {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}; nearest valid contract: {}", self.reason, self.changes.join(", "))
    }
}

impl Read {
    /// Checks the bound of a request's read.
    ///
    /// # Errors
    /// `INVALID_ARGUMENT` for a bound that a contract may not have either.
    pub fn validate(self) -> Result<(), Problem> {
        match self {
            Read::Bounded(ms) if !(1..=BOUND_MS_MAX).contains(&ms) => Err(Problem::not_applied(
                ErrorCode::InvalidArgument,
                format!("read = {self} is not within 1 ms to 1 hour"),
                "use a bound within these limits, or strong or eventual",
            )),
            _ => Ok(()),
        }
    }
}

impl Contract {
    /// Checks that the settings are compatible, and possible in a cluster of this many nodes (at least 1).
    ///
    /// # Errors
    /// The reason, and the nearest valid contract.
    pub fn check(&self, nodes: u32) -> Result<(), Refusal> {
        let Some(reason) = self.contradiction(nodes) else { return Ok(()) };
        let nearest = Box::new(self.nearest(nodes));
        let changes = self.differences(&nearest);
        Err(Refusal { reason, nearest, changes })
    }

    /// The first reason why the settings are incompatible.
    fn contradiction(&self, nodes: u32) -> Option<String> {
        self.out_of_placement(nodes)
            .or_else(|| self.out_of_bounds(nodes))
            .or_else(|| self.out_of_partition())
            .or_else(|| self.out_of_replication())
    }

    fn out_of_placement(&self, nodes: u32) -> Option<String> {
        let (replication, replicas) = (self.replication, self.replicas.unwrap_or(PLACED_REPLICAS_MIN));
        let reason = if !self.is_placed() {
            return None;
        } else if replication != Replication::Raft {
            format!(
                "is impossible with replication = {replication}: only a Raft shard's log can move its replicas"
            )
        } else if self.on_partition == OnPartition::Degrade {
            "is impossible with on_partition = degrade: a side of a partition may have no replica".to_owned()
        } else if !(PLACED_REPLICAS_MIN..=VOTERS_MAX as u32).contains(&replicas) {
            format!("requires {PLACED_REPLICAS_MIN} to {VOTERS_MAX} replicas, not {replicas}")
        } else if replicas > nodes {
            format!("with {replicas} replicas needs {replicas} nodes, and the cluster has {nodes}")
        } else {
            return None;
        };
        Some(format!("placement = balanced {reason}"))
    }

    fn out_of_bounds(&self, nodes: u32) -> Option<String> {
        match *self {
            Contract { replicas: Some(0), .. } => Some("replicas = 0 stores no data".into()),
            Contract { replicas: Some(replicas), .. } if replicas > nodes => {
                Some(format!("replicas = {replicas} needs {replicas} nodes, and the cluster has {nodes}"))
            }
            Contract { shards, .. } if !(1..=SHARDS_MAX).contains(&shards) => {
                Some(format!("shards = {shards} is not within 1 to {SHARDS_MAX}"))
            }
            Contract { quota_bytes: Some(0), .. } => Some("quota_bytes = 0 rejects every write".into()),
            Contract { disk_quota_bytes: Some(0), .. } => {
                Some("disk_quota_bytes = 0 rejects every write".into())
            }
            Contract { requests_per_s: Some(0), .. } => {
                Some("requests_per_s = 0 rejects every request".into())
            }
            Contract { idempotency_ttl_s: ttl, .. } if !(1..=IDEMPOTENCY_TTL_S_MAX).contains(&ttl) => Some(
                format!("idempotency_ttl_s = {ttl} is not within 1 to {IDEMPOTENCY_TTL_S_MAX} (30 days)"),
            ),
            Contract { history_ttl_s: ttl, .. } if !(1..=HISTORY_TTL_S_MAX).contains(&ttl) => {
                Some(format!("history_ttl_s = {ttl} is not within 1 to {HISTORY_TTL_S_MAX} (30 days)"))
            }
            Contract { read: Read::Bounded(ms), .. } if !(1..=BOUND_MS_MAX).contains(&ms) => Some(format!(
                "read = {} is not within 1 ms to 1 hour; for a bound of 0, use strong",
                self.read
            )),
            Contract { degrade_after_ms: Some(ms), .. }
                if !(DEGRADE_AFTER_MS_MIN..=DEGRADE_AFTER_MS_MAX).contains(&ms) =>
            {
                Some(format!(
                    "degrade_after_ms = {ms} is not within {DEGRADE_AFTER_MS_MIN} to {DEGRADE_AFTER_MS_MAX} (1 hour)"
                ))
            }
            _ => None,
        }
    }

    fn out_of_partition(&self) -> Option<String> {
        let Contract { replication, on_partition, ack, read, .. } = *self;
        if on_partition != OnPartition::Degrade {
            let set = [
                ("degrade_after_ms", self.degrade_after_ms.is_some()),
                ("reconcile", self.reconcile.is_some()),
            ];
            if let Some((field, _)) = set.into_iter().find(|(_, set)| *set) {
                return Some(format!(
                    "{field} has no effect with on_partition = {on_partition}: it requires degrade"
                ));
            }
        }
        match on_partition {
            OnPartition::Accept if replication != Replication::Leaderless => Some(format!(
                "on_partition = accept is impossible with replication = {replication}: writes need a majority, and \
                 only one side of a partition can have a majority"
            )),
            OnPartition::Accept if read == Read::Strong => Some(
                "read = strong is impossible with on_partition = accept: during a partition, a side cannot see the \
                 writes of the other side"
                    .into(),
            ),
            OnPartition::Accept if matches!(ack, Ack::Quorum | Ack::All) => Some(format!(
                "ack = {ack} is impossible with on_partition = accept: during a partition, a side without a majority \
                 cannot get enough acknowledgements"
            )),
            OnPartition::Degrade if replication != Replication::Raft => Some(format!(
                "on_partition = degrade is impossible with replication = {replication}: provisional writes can only \
                 be applied later if all writes are in one order, as with raft"
            )),
            OnPartition::Degrade if self.reconcile == Some(Reconcile::Merge) && self.values == Values::Register => Some(
                "reconcile = merge is impossible with values = register: no rule says how two plain values merge".into(),
            ),
            _ => None,
        }
    }

    fn out_of_replication(&self) -> Option<String> {
        let Contract { replication, ack, read, values, .. } = *self;
        match replication {
            Replication::Paxos | Replication::Leaderless if self.lease_reads => Some(format!(
                "lease_reads = true is impossible with replication = {replication}: it has no leader that could hold a lease"
            )),
            Replication::Raft if matches!(ack, Ack::None | Ack::Leader) && self.quota_bytes.is_some() => Some(format!(
                "ack = {ack} is impossible with quota_bytes: whether a write fits the quota is known only when it is committed"
            )),
            Replication::Raft if values == Values::Siblings => Some(
                "values = siblings is impossible with replication = raft: all writes are in one order, so none are concurrent".into(),
            ),
            Replication::Leaderless if read == Read::Strong => Some(
                "read = strong is impossible with replication = leaderless: replicas apply writes in different orders".into(),
            ),
            Replication::Paxos if ack == Ack::Leader => {
                Some("ack = leader is impossible with replication = paxos: it has no leader".into())
            }
            Replication::Paxos if values != Values::Register => Some(format!(
                "values = {values} is impossible with replication = paxos: it supports only register"
            )),
            _ if self.collections == Collections::Paged && !self.can_have_pages() => Some(
                "collections = paged requires values = register and replication = raft: only such keyspaces have pages".into(),
            ),
            _ if self.at_least.is_some() && !self.has_ordered_counters() => Some(
                "at_least requires values = counter and replication = raft: only one order of all writes keeps a minimum".into(),
            ),
            _ => None,
        }
    }

    fn can_have_pages(&self) -> bool {
        (self.replication, self.values) == (Replication::Raft, Values::Register)
    }

    fn has_ordered_counters(&self) -> bool {
        (self.replication, self.values) == (Replication::Raft, Values::Counter)
    }

    fn nearest(&self, nodes: u32) -> Contract {
        const REPLICATIONS: [Replication; 3] =
            [Replication::Raft, Replication::Paxos, Replication::Leaderless];
        const PARTITIONS: [OnPartition; 3] = [OnPartition::Reject, OnPartition::Degrade, OnPartition::Accept];
        const ACKS: [Ack; 4] = [Ack::Quorum, Ack::All, Ack::Leader, Ack::None];
        let bound_ms = match self.read {
            Read::Bounded(ms) => ms.clamp(1, BOUND_MS_MAX),
            _ => 5_000,
        };
        let reads = [Read::Strong, Read::Causal, Read::Bounded(bound_ms), Read::Eventual];
        let mut best: Option<(u32, Contract)> = None;
        for replication in REPLICATIONS {
            for on_partition in PARTITIONS {
                for ack in ACKS {
                    for read in reads {
                        for values in [self.values, Values::Register] {
                            let words = Contract { replication, on_partition, ack, read, values, ..*self };
                            let candidate = words.within_bounds(nodes);
                            let distance = self.distance(&candidate);
                            let nearer = best.is_none_or(|(known, _)| distance < known);
                            if nearer && candidate.contradiction(nodes).is_none() {
                                best = Some((distance, candidate));
                            }
                        }
                    }
                }
            }
        }
        best.expect("the default words hold in every cluster").1
    }

    /// The contract with its numbers clamped to their limits, and without fields that its other settings do not allow.
    fn within_bounds(self, nodes: u32) -> Contract {
        let degrades = self.on_partition == OnPartition::Degrade;
        let is_placed = self.is_placed()
            && self.replication == Replication::Raft
            && !degrades
            && nodes >= PLACED_REPLICAS_MIN;
        let (fewest, most) =
            if is_placed { (PLACED_REPLICAS_MIN, nodes.min(VOTERS_MAX as u32)) } else { (1, nodes.max(1)) };
        Contract {
            placement: if is_placed { Placement::Balanced } else { Placement::Voters },
            replicas: self.replicas.map(|replicas| replicas.clamp(fewest, most)),
            shards: self.shards.clamp(1, SHARDS_MAX),
            quota_bytes: self.quota_bytes.filter(|bytes| *bytes > 0),
            disk_quota_bytes: self.disk_quota_bytes.filter(|bytes| *bytes > 0),
            requests_per_s: self.requests_per_s.filter(|requests| *requests > 0),
            idempotency_ttl_s: self.idempotency_ttl_s.clamp(1, IDEMPOTENCY_TTL_S_MAX),
            history_ttl_s: self.history_ttl_s.clamp(1, HISTORY_TTL_S_MAX),
            degrade_after_ms: self
                .degrade_after_ms
                .filter(|_| degrades)
                .map(|ms| ms.clamp(DEGRADE_AFTER_MS_MIN, DEGRADE_AFTER_MS_MAX)),
            reconcile: self.reconcile.filter(|_| degrades).map(|rule| match (rule, self.values) {
                (Reconcile::Merge, Values::Register) => Reconcile::Hold,
                _ => rule,
            }),
            at_least: self.at_least.filter(|_| self.has_ordered_counters()),
            collections: if self.can_have_pages() { self.collections } else { Collections::Whole },
            lease_reads: self.lease_reads && self.replication == Replication::Raft,
            ..self
        }
    }

    fn distance(&self, other: &Contract) -> u32 {
        let weighed = [
            (self.replication != other.replication, 3),
            (self.on_partition != other.on_partition, 2),
            (self.values != other.values, 2),
            (self.ack != other.ack, 1),
            (self.read != other.read, 1),
            (self.lease_reads != other.lease_reads, 1),
            (self.degrade_after_ms != other.degrade_after_ms, 1),
            (self.reconcile != other.reconcile, 1),
            (self.at_least != other.at_least, 1),
            (self.collections != other.collections, 1),
            (self.placement != other.placement, 1),
        ];
        weighed.into_iter().map(|(differs, weight)| u32::from(differs) * weight).sum()
    }
}
