//! The pairs of features that a swarm does not check, each with its reason.

use super::Feature::{self, *};

/// The kind of an exclusion.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Obstacle {
    /// The product refuses the pair in one keyspace. Some seeds request the pair, and expect the refusal.
    Refused,
    /// The pair runs without these invariants. The row's reason quotes an exception in `docs/guarantees.md`.
    OutsideGuarantees(&'static [&'static str]),
    /// The simulator cannot run the pair. `cargo xtask tidy` lets the number of these rows only fall.
    Missing {
        /// Whether the pair still runs in one cluster, in different keyspaces.
        shares_cluster: bool,
    },
    /// The feature is outside the core, so only `quorate chaos swarm` runs it. Both sides of the row name it.
    OutsideCore,
}

/// The pairs of one feature from each side.
#[derive(Clone, Copy, Debug)]
pub struct Exclusion {
    /// The two sides.
    pub sides: [&'static [Feature]; 2],
    /// The kind of the exclusion.
    pub obstacle: Obstacle,
    /// The reason, in Markdown.
    pub reason: &'static str,
}

/// The workloads without a client in the shared keyspace.
pub const SEPARATE: &[Feature] = &[Keyspaces, Paxos, Leaderless, Increments, Degrade];
/// The features under which not every machine is a founder with every shard.
pub const CHANGES: &[Feature] = &[Joins, Removals, LostNodes, Recovery, Balanced, Standby];

/// All exclusions.
pub const EXCLUSIONS: &[Exclusion] = &[
    Exclusion {
        sides: [&[Paxos, Leaderless, Increments, Degrade], &[Reshard]],
        obstacle: Obstacle::Refused,
        reason: "A reshard must be able to stop all writes.",
    },
    Exclusion {
        sides: [&[Degrade], &[Balanced]],
        obstacle: Obstacle::Refused,
        reason: "A side of a partition may have no replica.",
    },
    Exclusion {
        sides: [&[Paxos, Leaderless, Increments], &[LeaseReads, Quota]],
        obstacle: Obstacle::Refused,
        reason: "These settings need a leader.",
    },
    Exclusion {
        sides: [&[LeaderAck, EarlyWrites, EarlyAcks], &[Quota]],
        obstacle: Obstacle::Refused,
        reason: "Only the commit decides whether a write fits the quota.",
    },
    Exclusion {
        sides: [&[Switch, Promotion], &[Upgrade]],
        obstacle: Obstacle::Refused,
        reason: "Standby nodes can join only once an upgrade is finalized.",
    },
    Exclusion {
        sides: [&[EarlyWrites, EarlyAcks], &[ForgetfulDisks]],
        obstacle: Obstacle::OutsideGuarantees(&["lost_writes_stay_listed"]),
        reason: "disks keep what they have synced",
    },
    Exclusion {
        sides: [&[Increments], &[WrongClocks]],
        obstacle: Obstacle::OutsideGuarantees(&["increments_end_with_their_expiry"]),
        reason: "no majority of right clocks",
    },
    Exclusion {
        sides: [&[RecoverRun], &[RecoverRun]],
        obstacle: Obstacle::OutsideCore,
        reason: "The server coordinates the survivors.",
    },
    Exclusion {
        sides: [&[DamagedSegments, Paxos], &[ForgetfulDisks]],
        obstacle: Obstacle::Missing { shares_cluster: false },
        reason: "The simulator cannot tell whether a forgotten block or promise was still needed.",
    },
    Exclusion {
        sides: [&[Keyspaces, Paxos, Leaderless, Increments, Degrade, Bursts], &[Recovery, Promotion]],
        obstacle: Obstacle::Missing { shares_cluster: false },
        reason: "The checkers of these workloads know no eras.",
    },
    Exclusion {
        sides: [&[ForgetfulDisks, DamagedSegments, EditedNodes], CHANGES],
        obstacle: Obstacle::Missing { shares_cluster: false },
        reason: "These faults assume that every machine is a founder with every shard.",
    },
    Exclusion {
        sides: [&[Leaderless, Increments], &[LostNodes, ForgetfulDisks]],
        obstacle: Obstacle::Missing { shares_cluster: false },
        reason: "The checkers do not know which writes only the lost disk had.",
    },
    Exclusion {
        sides: [
            SEPARATE,
            &[
                Payments,
                Holders,
                ExpiringLeases,
                Producer,
                KafkaTransactions,
                Jobs,
                FlowControl,
                Schedules,
                Runs,
                RedisList,
                LargeValues,
                EarlyWrites,
                HeldKeys,
                Slots,
                LeaderAck,
                LeaseReads,
                Quota,
                Reshard,
                BackupCut,
                PartialBackup,
                Restore,
                Rewind,
                Registers,
                Transactions,
                Sessions,
                Locks,
                Watches,
                EarlyAcks,
                Streams,
                Redis,
                Counters,
                Keyspaces,
                Paxos,
                Leaderless,
                Increments,
                Degrade,
                Transfers,
            ],
        ],
        obstacle: Obstacle::Missing { shares_cluster: true },
        reason: "The checkers of these workloads assume their own keyspaces, with fixed contracts and groups.",
    },
];

impl Exclusion {
    /// Whether the row has this pair, in either order.
    pub fn has(&self, one: Feature, other: Feature) -> bool {
        let [left, right] = self.sides;
        left.contains(&one) && right.contains(&other) || left.contains(&other) && right.contains(&one)
    }

    /// Returns the row that keeps two features, or their needs, out of one run.
    pub fn separating(one: Feature, other: Feature) -> Option<&'static Exclusion> {
        let (ones, others) = (one.with_needs(), other.with_needs());
        EXCLUSIONS.iter().find(|row| match row.obstacle {
            Obstacle::Refused | Obstacle::Missing { shares_cluster: false } => {
                ones.iter().any(|one| others.iter().any(|other| row.has(*one, *other)))
            }
            Obstacle::OutsideCore => ones.union(&others).any(|feature| row.has(*feature, *feature)),
            Obstacle::OutsideGuarantees(_) | Obstacle::Missing { shares_cluster: true } => false,
        })
    }

    /// Returns the row because of which two features need not overlap.
    pub fn of(one: Feature, other: Feature) -> Option<&'static Exclusion> {
        let mut rows = EXCLUSIONS.iter().filter(|row| matches!(row.obstacle, Obstacle::Missing { .. }));
        Exclusion::separating(one, other).or_else(|| rows.find(|row| row.has(one, other)))
    }
}
