//! The kinds of fault that are injected at a given moment: one table with the description, name and target of each. A
//! new kind also belongs in a list in `world/plan.rs`, so that earlier seeds keep their faults, and in
//! `verify/chaos/src/faults/kind.rs`.

use std::{fmt, str::FromStr};

/// Part of the world that a fault affects.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Family {
    /// Links between nodes, and links to clients.
    Network,
    /// Processes, and their machines.
    Process,
    /// Clocks.
    Clock,
    /// Disks.
    Disk,
    /// The data that a member has acknowledged: see [`super::forget`].
    Memory,
    /// No part: the fault is a load, or a crash at a busy moment.
    Load,
}

macro_rules! kinds {
    ($($(#[$doc:meta])* $kind:ident $name:literal $family:ident,)*) => {
        /// A kind of fault that is injected at a moment. The permanent faults of the network are in
        /// [`NetworkPlan`](crate::world::plan::NetworkPlan).
        #[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
        pub enum FaultKind {
            $($(#[$doc])* $kind,)*
        }

        impl FaultKind {
            /// All kinds of fault.
            pub const ALL: &[FaultKind] = &[$(FaultKind::$kind,)*];

            /// Returns the kind's name in scenarios, summaries and traces.
            pub fn name(self) -> &'static str {
                match self {
                    $(FaultKind::$kind => $name,)*
                }
            }

            /// Returns the part of the world that the kind affects.
            pub fn family(self) -> Family {
                match self {
                    $(FaultKind::$kind => Family::$family,)*
                }
            }
        }
    };
}

kinds! {
    /// A machine loses power. Unsynced bytes are lost or torn.
    PowerLoss "power_loss" Process,
    /// A process is killed. Its written bytes stay on the machine.
    Kill "kill" Process,
    /// A process is asked to stop: it transfers its leaderships, ends, and starts again.
    Restart "restart" Process,
    /// An operator removes all other members from a node's configuration, and restarts it.
    EditedList "edited_list" Process,
    /// Power is lost in the middle of a disk operation.
    PowerLossInWrite "power_loss_in_write" Process,
    /// Several machines lose power at once.
    PowerLossOfRack "power_loss_of_rack" Process,
    /// Every machine loses power at once.
    PowerLossEverywhere "power_loss_everywhere" Process,
    /// Power is lost again while a node recovers.
    PowerLossInRecovery "power_loss_in_recovery" Process,
    /// A process is killed while it starts.
    KillInStart "kill_in_start" Process,
    /// A process pauses for a while.
    Pause "pause" Process,
    /// A process pauses, and is killed before it continues.
    PauseThenKill "pause_then_kill" Process,
    /// A process crashes and restarts repeatedly.
    CrashLoop "crash_loop" Process,
    /// The network splits into two sides.
    Split "split" Network,
    /// Every node hears a majority, but no two nodes hear the same majority.
    MajorityRing "majority_ring" Network,
    /// The network splits into two sides, with one node on both sides.
    Bridge "bridge" Network,
    /// Some pairs of nodes do not hear each other.
    Partial "partial" Network,
    /// Messages pass in one direction only.
    OneWay "one_way" Network,
    /// The leader of a group is cut off.
    IsolateLeader "isolate_leader" Network,
    /// The leader of a group and one other node do not hear each other.
    LostLink "lost_link" Network,
    /// The network splits into two sides and heals many times a second.
    Flapping "flapping" Network,
    /// A node believes that a connection works, but its messages on the connection are lost until it notices.
    HalfOpen "half_open" Network,
    /// Messages to one node arrive late.
    LateLinks "late_links" Network,
    /// All frames take longer for a while.
    Latency "latency" Network,
    /// The delays of frames vary strongly for a while.
    Jitter "jitter" Network,
    /// Many frames are lost for a while.
    Loss "loss" Network,
    /// Many frames arrive twice for a while.
    Duplication "duplication" Network,
    /// Many frames arrive out of order for a while.
    Reordering "reordering" Network,
    /// Many frames are damaged for a while.
    Corruption "corruption" Network,
    /// Links carry few bytes a second for a while, and drop frames that do not fit in their queues.
    Throttle "throttle" Network,
    /// Clients do not reach a node that the other nodes reach.
    ClientCut "client_cut" Network,
    /// The responses of a node to its clients are lost.
    LostAnswers "lost_answers" Network,
    /// The wall clock is set to a wrong time permanently.
    WallJump "wall_jump" Clock,
    /// The wall clock is wrong for a while.
    ClockSkew "clock_skew" Clock,
    /// The wall clock jumps forth and back many times a second.
    ClockStrobe "clock_strobe" Clock,
    /// The monotonic clock runs faster or slower, within the limits that contracts allow for. The wall clock runs
    /// at another wrong rate.
    ClockDrift "clock_drift" Clock,
    /// A read from the disk fails (EIO).
    ReadError "read_error" Disk,
    /// A write to the disk fails (EIO).
    WriteError "write_error" Disk,
    /// A sync fails.
    SyncFailure "sync_failure" Disk,
    /// The disk is full for a while.
    DiskFull "disk_full" Disk,
    /// A byte of the log rots while the node is down.
    BitRot "bit_rot" Disk,
    /// A byte of a value in the state store rots while the node is down.
    StoreRot "store_rot" Disk,
    /// The state store of a stopped node gets a row that no log entry wrote, with correct checksums.
    ForeignRow "foreign_row" Disk,
    /// A file is cut short while the node is down.
    TruncatedFile "truncated_file" Disk,
    /// A disk is slow for a while.
    SlowDisk "slow_disk" Disk,
    /// A disk does nothing for seconds, then continues.
    StalledDisk "stalled_disk" Disk,
    /// A disk reports syncs that it did not perform, then loses power.
    LyingSync "lying_sync" Memory,
    /// A write to the log goes to a wrong place in the same file.
    MisdirectedWrite "misdirected_write" Memory,
    /// The end of the log is missing, as if it had never been written.
    LostTail "lost_tail" Memory,
    /// An older image of the disk replaces the disk's content.
    StaleRestore "stale_restore" Memory,
    /// A disk is lost: either its machine is lost too, or the machine returns with an empty disk.
    DiskLoss "disk_loss" Memory,
    /// A leader transfers leadership because its disk is full.
    LeaderTransfer "leader_transfer" Load,
    /// Power is lost while a snapshot is sent, received or installed.
    SnapshotCrash "snapshot_crash" Load,
    /// All nodes compact at once, clients send more requests, and the store's jobs take longer.
    CompactionUnderLoad "compaction_under_load" Load,
    /// Nearly all operations use one key for a while.
    HotKey "hot_key" Load,
    /// Clients write values as long as the log accepts for a while.
    HugeValue "huge_value" Load,
    /// Clients reach no node for a while, then all retry at the same moment.
    RetryStorm "retry_storm" Load,
    /// Watching clients read nothing for a while.
    SlowConsumer "slow_consumer" Load,
    /// The node with the deciding vote in an election crashes right after its vote, and is cut off from the new
    /// leader.
    VoterCrash "voter_crash" Load,
    /// Links are cut in the middle of a snapshot: the link to its receiver, or all links of its sender.
    SnapshotCut "snapshot_cut" Load,
    /// The network splits into sides of one or two nodes, for instance five nodes into 1|2|2.
    SplitInThree "split_in_three" Network,
    /// All disks are nearly full for a while: they only have room for operations that free space. An operator
    /// requests such operations.
    DisksShort "disks_short" Disk,
    /// A node continues with the next or previous release. All nodes begin with the older release.
    Release "release" Process,
    /// Power is lost in the store's next job: before, between or after the syncs of segments and rows.
    PowerLossInCheckpoint "power_loss_in_checkpoint" Process,
    /// A segment of a stream is damaged while its node runs. All such faults of a world hit one node.
    SegmentDamage "segment_damage" Disk,
}

impl FaultKind {
    /// Whether a node may lose durable data through this fault, and with it the promises that it made.
    pub fn may_forget(self) -> bool {
        self.family() == Family::Memory || matches!(self, FaultKind::StoreRot | FaultKind::TruncatedFile)
    }
}

impl fmt::Display for FaultKind {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.name())
    }
}

impl FromStr for FaultKind {
    type Err = String;

    fn from_str(name: &str) -> Result<FaultKind, String> {
        let known = FaultKind::ALL.iter().copied();
        known.clone().find(|kind| kind.name() == name).ok_or_else(|| {
            let names: Vec<&str> = known.map(FaultKind::name).collect();
            format!("{name:?} is no fault; there are {}", names.join(", "))
        })
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    #[test]
    fn each_kind_is_found_by_its_name_and_no_other() {
        let names: BTreeSet<&str> = FaultKind::ALL.iter().map(|kind| kind.name()).collect();
        assert_eq!(names.len(), FaultKind::ALL.len());
        for kind in FaultKind::ALL {
            assert_eq!(kind.name().parse(), Ok(*kind));
        }
        assert!("earthquake".parse::<FaultKind>().unwrap_err().contains("power_loss_in_write"));
    }
}
