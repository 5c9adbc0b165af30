//! The table of features: everything that a seed of a swarm can turn on.

use std::{collections::BTreeSet, fmt};

use serde::{Deserialize, Deserializer, de};

use crate::{Fault, Kind};

/// The part of a run that a feature adds.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Class {
    /// Clients of the shared keyspace, under their own prefix.
    Shared,
    /// A setting of the shared keyspace's contract.
    Contract,
    /// An operator's command for the shared keyspace.
    Command,
    /// A property of the whole cluster.
    Cluster,
    /// Clients that bring their own keyspace.
    Workload(Kind),
    /// Related faults, or changes of the nodes. A run has the first, and some of the others.
    Faults(&'static [Fault]),
}

macro_rules! features {
    ($($(#[doc = $about:literal])+ $feature:ident $name:literal $(needs $need:ident)? = $class:expr,)+) => {
        /// A workload, a setting, a class of faults, or an operator's action.
        #[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
        pub enum Feature {
            $($(#[doc = $about])+ $feature,)+
        }

        impl Feature {
            /// All features. Their order has no effect on the seeds.
            pub const ALL: &[Feature] = &[$(Feature::$feature,)+];

            /// Returns the name in scenarios and reports.
            pub fn name(self) -> &'static str {
                match self { $(Feature::$feature => $name,)+ }
            }

            /// Returns the description, in Markdown.
            pub fn about(self) -> &'static str {
                match self { $(Feature::$feature => concat!($($about),+),)+ }
            }

            /// Returns the part of a run that the feature adds.
            pub fn class(self) -> Class {
                use {Class::*, Fault::*};
                match self { $(Feature::$feature => $class,)+ }
            }

            /// Returns this feature, and those without which it has no effect.
            pub fn with_needs(self) -> BTreeSet<Feature> {
                let mut all = BTreeSet::from([self]);
                match self { $(Feature::$feature => { $(all.extend(Feature::$need.with_needs());)? })+ }
                all
            }
        }
    };
}

features! {
    /// Transactions between accounts, under idempotency keys.
    Payments "payments" = Shared,
    /// A lock with a queue, leased keys and fenced writes.
    Holders "holders" = Shared,
    /// Leases with two keys, which nobody renews.
    ExpiringLeases "expiring_leases" = Shared,
    /// An idempotent Kafka producer.
    Producer "producer" = Shared,
    /// Kafka transactions with records in two partitions.
    KafkaTransactions "kafka_transactions" = Shared,
    /// Workers of a shared group, with retries, dead letters and acknowledgements in transactions.
    Jobs "jobs" = Shared,
    /// Jobs with keys, whose queue has limits.
    FlowControl "flow_control" needs Jobs = Shared,
    /// Schedules, and delayed records that transactions cancel or move just when they are due.
    Schedules "schedules" = Shared,
    /// Durable functions with steps, waits and children, whose workers stall and crash.
    Runs "runs" = Shared,
    /// Pushes to a Redis list, and Redis commands on the accounts.
    RedisList "redis_list" = Shared,
    /// A Redis string that is too long for a row.
    LargeValues "large_values" = Shared,
    /// Puts with `ack = leader`.
    EarlyWrites "early_writes" = Shared,

    /// The keyspace begins with several shards, so transactions hold keys.
    HeldKeys "held_keys" needs Payments = Contract,
    /// `hash = slots`.
    Slots "slots" = Contract,
    /// `ack = leader`.
    LeaderAck "leader_ack" = Contract,
    /// `lease_reads = true`.
    LeaseReads "lease_reads" = Contract,
    /// A quota that the clients do not reach.
    Quota "quota" = Contract,

    /// Reshards, of which some are cancelled or abandoned.
    Reshard "reshard" = Command,
    /// The cuts of backups.
    BackupCut "backup_cut" needs HeldKeys = Command,
    /// Backups of the shards that an outage has left.
    PartialBackup "partial_backup" = Command,
    /// Restores over live data.
    Restore "restore" = Command,
    /// Rewinds.
    Rewind "rewind" = Command,

    /// Raft keyspaces have three replicas, sometimes in zones.
    Balanced "balanced" = Cluster,
    /// A data node joins at the start.
    DataNodes "data_nodes" needs Balanced = Cluster,
    /// Nodes use several lanes.
    Threads "threads" = Cluster,
    /// Values from 65 bytes up lie in value files.
    ValueFiles "value_files" = Cluster,
    /// The faults end with a long outage of a minority of the nodes.
    LastingOutage "lasting_outage" = Cluster,

    /// Single keys and ranges.
    Registers "registers" = Workload(Kind::Registers),
    /// Transactions in one shard.
    Transactions "transactions" = Workload(Kind::Transactions),
    /// Weaker reads.
    Sessions "sessions" needs Registers = Workload(Kind::Sessions),
    /// Locks whose leases may expire.
    Locks "locks" = Workload(Kind::Locks),
    /// Watches, and reads of the past.
    Watches "watches" needs Registers = Workload(Kind::Watches),
    /// Writes with `ack = leader` or `none`.
    EarlyAcks "early_acks" = Workload(Kind::EarlyAcks),
    /// Producers, consumer groups and compaction.
    Streams "streams" = Workload(Kind::Streams),
    /// Redis' queues, scripts and expiry.
    Redis "redis" = Workload(Kind::Redis),
    /// Typed values.
    Counters "counters" needs Registers = Workload(Kind::Counters),
    /// Keyspaces that come and go.
    Keyspaces "keyspaces" = Workload(Kind::Keyspaces),
    /// A Paxos keyspace.
    Paxos "paxos" = Workload(Kind::Paxos),
    /// Leaderless sets and registers.
    Leaderless "leaderless" = Workload(Kind::Leaderless),
    /// Leaderless counters.
    Increments "increments" = Workload(Kind::Increments),
    /// A keyspace that degrades.
    Degrade "degrade" = Workload(Kind::Degrade),
    /// Requests across shards, which are compared with one shard.
    Transfers "transfers" = Workload(Kind::Transfers),

    /// Processes end, and start again.
    Crashes "crashes" = Faults(&[
        PowerLoss, Kill, Restart, CrashLoop, PowerLossInWrite, PowerLossInCheckpoint, PowerLossOfRack,
        PowerLossEverywhere, PowerLossInRecovery, KillInStart, VoterCrash, KillEverywhere, RollingRestart,
    ]),
    /// Processes are paused.
    Pauses "pauses" = Faults(&[Pause, PauseThenKill]),
    /// Links are cut.
    Partitions "partitions" = Faults(&[
        IsolateLeader, Split, SplitInThree, MajorityRing, Bridge, Partial, OneWay, LostLink, Flapping, HalfOpen, Reset,
    ]),
    /// Links are slow or unreliable.
    BadLinks "bad_links" = Faults(&[LateLinks, Latency, Jitter, Loss, Duplication, Reordering, Corruption, Throttle]),
    /// Clients lose requests or responses.
    ClientCuts "client_cuts" = Faults(&[LostAnswers, ClientCut, RetryStorm]),
    /// Clocks are wrong.
    WrongClocks "wrong_clocks" = Faults(&[ClockSkew, WallJump, ClockStrobe, ClockDrift]),
    /// Disks fail, but lose nothing.
    DiskErrors "disk_errors" = Faults(&[BitRot, SyncFailure, ReadError, WriteError]),
    /// Disks are full for a while.
    FullDisks "full_disks" = Faults(&[DiskFull, LeaderTransfer, DisksShort]),
    /// Disks are slow.
    SlowDisks "slow_disks" = Faults(&[SlowDisk, StalledDisk]),
    /// A member loses acknowledged data.
    ForgetfulDisks "forgetful_disks" = Faults(&[
        DiskLoss, LyingSync, MisdirectedWrite, LostTail, StaleRestore, StoreRot, TruncatedFile,
    ]),
    /// Segments of streams are damaged.
    DamagedSegments "damaged_segments" needs Streams = Faults(&[SegmentDamage, ColdRot]),
    /// A stopped node's configuration or state is changed.
    EditedNodes "edited_nodes" needs Registers = Faults(&[EditedList, ForeignRow]),
    /// Snapshots are interrupted.
    BrokenSnapshots "broken_snapshots" = Faults(&[SnapshotCrash, SnapshotCut]),
    /// The load changes suddenly.
    Bursts "bursts" needs Registers = Faults(&[HotKey, HugeValue, CompactionUnderLoad, SlowConsumer]),
    /// Leaders fail within a transaction across shards.
    BrokenCommits "broken_commits" needs HeldKeys = Faults(&[BetweenSteps]),
    /// Nodes change between the last release and this one.
    Upgrade "upgrade" = Faults(&[Release]),
    /// Nodes join.
    Joins "joins" = Faults(&[AddNode, AddLearner, AddDataNode]),
    /// Running nodes leave.
    Removals "removals" = Faults(&[ReplaceNode, RemoveNode, CancelRemoval, TwoOperators, RestartRemoved, RemoveFullNode]),
    /// An operator replaces or removes a lost disk.
    LostNodes "lost_nodes" = Faults(&[ReplaceDisk, RemoveLostNode]),
    /// Several disks are lost at once, and an operator recovers the cluster.
    Recovery "recovery" = Faults(&[MajorityLoss, TwoDisksLost]),
    /// The survivors keep running, and `quorate recover run` recovers them.
    RecoverRun "recover_run" needs Recovery = Cluster,
    /// An operator moves replicas.
    Moves "moves" needs Balanced = Faults(&[MoveShard, PlaceKeyspace, DeadTarget, FullTarget]),
    /// The placer replaces the replicas of dead or full nodes.
    Repairs "repairs" needs Balanced = Faults(&[DeadNode, ZoneOutage, FillingDisk]),
    /// Three standby nodes join in a distant region, whose links fail.
    Standby "standby" = Faults(&[SlowRegion, RegionCut]),
    /// The two regions swap their roles.
    Switch "switch" needs Standby = Faults(&[SwitchSides]),
    /// The primary region is lost.
    Promotion "promotion" needs Standby = Faults(&[RegionLoss]),
}

impl Feature {
    /// Returns the feature's faults.
    pub fn faults(self) -> &'static [Fault] {
        if let Class::Faults(faults) = self.class() { faults } else { &[] }
    }
}

impl fmt::Display for Feature {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(self.name())
    }
}

impl<'de> Deserialize<'de> for Feature {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Feature, D::Error> {
        let (name, all) = (String::deserialize(deserializer)?, Feature::ALL.iter().copied());
        all.clone().find(|feature| feature.name() == name).ok_or_else(|| {
            let names = Vec::from_iter(all.map(Feature::name)).join(", ");
            de::Error::custom(format!("unknown feature {name:?}; the features are {names}"))
        })
    }
}
