//! The simulator's view of each [`Fault`]: the part of the world that it affects, and its effect there.

use scenario::{Fault, swarm::Feature};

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
    /// The data that a member has acknowledged.
    Memory,
    /// No part: the fault is a load, or a crash at a busy moment.
    Load,
    /// The set of the cluster's nodes.
    Topology,
    /// The replicas of placed shards.
    Placement,
    /// One of two regions.
    Region,
}

/// Related kinds of fault, and their effect in the simulator.
#[derive(Clone, Copy, Debug)]
pub struct FaultEffect {
    /// Part of the world that the faults affect.
    pub family: Family,
    /// The kinds of fault.
    pub faults: &'static [Fault],
    /// Description in Markdown, for `--list-faults`.
    pub about: &'static str,
}

macro_rules! effects {
    ($($family:ident { $($(#[doc = $about:literal])+ $($fault:ident)|+,)+ })+ ; $($other:ident)|+) => {
        /// Effects of all faults that the simulator injects.
        pub const EFFECTS: &[FaultEffect] = &[$($(
            FaultEffect { family: Family::$family, faults: &[$(Fault::$fault),+], about: concat!($($about),+) },
        )+)+];

        /// Returns the part of the world that a fault affects; `None` if the simulator does not inject the fault.
        pub fn family(fault: Fault) -> Option<Family> {
            match fault {
                $($($(Fault::$fault)|+)|+ => Some(Family::$family),)+
                $(Fault::$other)|+ => None,
            }
        }
    };
}

effects! {
    Process {
        /// One, several or all machines lose power. Each sector with unsynced bytes is then lost, kept, or only partly
        /// written.
        PowerLoss | PowerLossOfRack | PowerLossEverywhere,
        /// Power fails between two disk operations of an append, a checkpoint or a snapshot installation.
        PowerLossInWrite,
        /// Power fails during the state store's next job, such as a checkpoint. The job syncs stream segments first and
        /// rows afterwards. The failure can come before, between or after these syncs.
        PowerLossInCheckpoint,
        /// Power fails, or the process is killed, while a node starts.
        PowerLossInRecovery | KillInStart,
        /// The process ends, possibly in the middle of an append; the machine keeps running, so the data that the
        /// process has written survives.
        Kill,
        /// A process is killed and restarted repeatedly, for up to 2.4 s.
        CrashLoop,
        /// A process is paused, sometimes for seconds; messages for it arrive late or never.
        Pause | PauseThenKill,
        /// The process is asked to stop: it transfers the leadership of the groups that it leads, exits, and starts
        /// again.
        Restart,
        /// An operator removes all other members from a node's configuration, and restarts the node.
        EditedList,
        /// A node is upgraded to the newer release, or rolled back to the older release. All nodes start the run with
        /// the older release, and end it with the newer release.
        Release,
    }
    Network {
        /// Some links drop all messages. `split` divides the cluster into two sides, and cuts the links between them.
        /// `one_way` cuts one node's incoming or outgoing links. `isolate_leader` cuts all links of a leader.
        /// `lost_link` cuts the link between a leader and one other node.
        Split | OneWay | IsolateLeader | LostLink,
        /// With `majority_ring`, every node can reach a majority, but no two nodes reach the same majority. With
        /// `bridge`, the cluster splits into two halves, and only one node reaches both. With `partial`, some pairs of
        /// nodes are disconnected.
        MajorityRing | Bridge | Partial,
        /// The cluster splits into sides of one or two nodes, for example five nodes into 1|2|2.
        SplitInThree,
        /// A partition that starts and ends every few milliseconds, for up to 3 s.
        Flapping,
        /// A connection closes, but at first only the receiving node notices. The sending node keeps using the
        /// connection, and its messages are lost until it notices too.
        HalfOpen,
        /// Messages arrive up to 0.6 s late. The delay is constant or varies, and affects either the links to one node
        /// or all links.
        LateLinks | Latency | Jitter,
        /// For some time, frames are lost, duplicated, reordered or corrupted far more often than in the rest of the
        /// run. The fault affects one node's links or all links.
        Loss | Duplication | Reordering | Corruption,
        /// Links carry 8 to 256 KiB/s; up to 64 KiB are queued, and the rest is dropped.
        Throttle,
        /// With `client_cut`, clients cannot reach a node, although its peers can. With `lost_answers`, the node's
        /// responses are lost, so clients repeat their requests without knowing the outcome.
        ClientCut | LostAnswers,
    }
    Clock {
        /// `wall_jump` sets a wall clock to another time. `clock_skew` makes a wall clock wrong for a while.
        /// `clock_strobe` makes a wall clock jump back and forth up to 750 times per second. The clock is off by
        /// seconds, minutes or years.
        WallJump | ClockSkew | ClockStrobe,
        /// A node's monotonic clock runs too slowly or too fast, but stays within the drift that contracts tolerate.
        /// The node's wall clock runs at 0.1 to 20 times its normal speed.
        ClockDrift,
    }
    Disk {
        /// A read or a write fails (EIO); the process must stop or refuse to start.
        ReadError | WriteError,
        /// A sync fails; the process must stop, and unsynced data may be lost.
        SyncFailure,
        /// A disk has no space for some time.
        DiskFull,
        /// All disks are so full that only operations that free space are accepted. A simulated operator then shrinks
        /// the files of the state stores. A node normally shrinks a file by copying it. Some disks have no room for the
        /// copy, so their files are shrunk in place.
        DisksShort,
        /// Disk operations take up to 50 times longer, or hang for up to 5 s; sometimes the process is paused too.
        SlowDisk | StalledDisk,
        /// While a node is down, a bit flips in a log frame other than the last. The node must refuse to start, report
        /// the file and the offset, and change nothing. The simulator then restores the damaged byte.
        BitRot,
        /// While a node is down, a bit flips in a value of its state file, or anywhere in a run's file. A node that reads
        /// the bit must stop and name the file, and no client or peer may receive the value.
        StoreRot,
        /// A segment of a stream gets a flipped bit, is truncated, or is overwritten with bytes from another position.
        /// Within one world, this fault always affects the same node. That node must repair the damaged blocks. In a
        /// world whose nodes change, the fault instead damages one block on all nodes but one, and removes that node.
        /// With placed keyspaces, it moves that replica.
        SegmentDamage,
        /// A bit of a segment flips. Once the node has repaired it, the same bit flips on the next node. In these worlds,
        /// a pass of the scrub begins every second.
        ColdRot,
        /// While a node is down, its state store gets an extra row. The row has valid checksums, but no log entry wrote
        /// it. The other nodes must notice that this replica differs, and the replica must be rebuilt.
        ForeignRow,
        /// While a node is down, a file of its log or its state store is truncated, or a run's file is lost. The node
        /// must refuse to start, or stop when it reaches the missing part.
        TruncatedFile,
    }
    Load {
        /// A leader's disk is briefly full, so the leader transfers its leadership.
        LeaderTransfer,
        /// The sender or the receiver of a snapshot loses power during the transfer, or the receiver loses power during
        /// the installation.
        SnapshotCrash,
        /// During a snapshot transfer, either the links to the receiver or all links of the sender are cut.
        SnapshotCut,
        /// The network splits, but one node can reach both sides. This node crashes as soon as its vote has given a
        /// candidate the majority. After its restart, the node cannot reach the leader that it voted for.
        VoterCrash,
        /// Right after a Prepare, a Decide or a Finish commits, the leader of that shard or of the next step's shard
        /// crashes or pauses. Or it loses that shard's entries, Raft messages or forwarded requests for a while.
        BetweenSteps,
        /// All nodes are asked to compact, clients send faster, and store jobs take ten times longer.
        CompactionUnderLoad,
        /// With `hot_key`, nine out of ten operations use the same key. With `huge_value`, values are up to half as
        /// long as a log segment.
        HotKey | HugeValue,
        /// For some time, clients cannot reach any node. Afterwards, all clients repeat their requests at once.
        RetryStorm,
        /// Clients stop reading from their watches, sometimes for seconds.
        SlowConsumer,
    }
    Memory {
        /// A sync reports success without writing, and then the power fails.
        LyingSync,
        /// A write to the log goes to another place in its file.
        MisdirectedWrite,
        /// The end of the log disappears as if it had never been written.
        LostTail,
        /// The disk returns to a state some seconds old.
        StaleRestore,
        /// The machine is lost permanently, or restarts with an empty disk, which the others refuse.
        DiskLoss,
    }
    Topology {
        /// An operator invites a spare machine, and starts it with the token. With `add_learner`, the node is promoted
        /// by a further command. With `add_data_node`, it is a data node, and only sometimes promoted.
        AddNode | AddLearner | AddDataNode,
        /// An operator removes a running node. In some cases fewer than three voters remain.
        RemoveNode,
        /// A disk is full, and stays so after the faults. An operator removes its node.
        RemoveFullNode,
        /// An operator removes a node, and tries to cancel the removal within a second.
        CancelRemoval,
        /// A machine is lost, and an operator removes its node as lost.
        RemoveLostNode,
        /// An operator adds a learner, and lets it take another node's place. If the scenario also has
        /// `remove_lost_node`, that other node is sometimes lost first.
        ReplaceNode,
        /// A node restarts on an empty disk, and an operator admits that disk under the same number.
        ReplaceDisk,
        /// Two operators each add or remove a node at the same moment.
        TwoOperators,
        /// A removed node starts again on its old disk. It must notice its removal, and exit.
        RestartRemoved,
        /// All nodes stop, and a majority of the voters' disks is lost. An operator recovers the cluster from the other
        /// disks, and lets it grow again. Only a swarm continues after this fault.
        MajorityLoss,
        /// All nodes stop, and two of at least five voters lose their disks. An operator removes or replaces them, and
        /// accepts a loss or recovers the cluster only if a refusal says so. Only a swarm continues after this fault.
        TwoDisksLost,
    }
    Placement {
        /// An operator moves a replica to another node, and back. The way back begins at once, or after the first
        /// replica is erased. Half of the faults in such a world are moves.
        MoveShard,
        /// An operator converts a keyspace, or gives it three to five replicas.
        PlaceKeyspace,
        /// A node, or the target of a move, stays down until the placer has replaced its replicas. It returns earlier
        /// if the other nodes or zones are too few.
        DeadNode | DeadTarget,
        /// The disk of a move's target is full, before or after the new replica starts.
        FullTarget,
        /// A disk is full, also after the faults, until it has been without replicas for three seconds.
        FillingDisk,
        /// All nodes of a zone are down for longer than `repair_after_s`.
        ZoneOutage,
    }
    Region {
        /// The links between the regions are late and carry 2 to 64 KiB/s, or drop all messages. In a world with any
        /// fault of this family, three standby nodes join at the start, 2 to 40 ms away.
        SlowRegion | RegionCut,
        /// An operator swaps the sides. Missing standby nodes are added first, as in a failback.
        SwitchSides,
        /// All nodes stop, and only disks of the standby side remain. An operator promotes that side. Only a swarm
        /// continues after this fault.
        RegionLoss,
    }
    ;
    // Only real processes have these faults.
    KillEverywhere | RollingRestart | Reset
}

/// Returns all faults that the simulator injects.
pub fn simulated() -> impl Iterator<Item = Fault> {
    Fault::ALL.iter().copied().filter(|fault| family(*fault).is_some())
}

/// Whether a world may have a fault that its scenario does not name. The others need an operator or a certain workload.
pub fn fits_any_world(fault: Fault) -> bool {
    let special = [Feature::DamagedSegments, Feature::EditedNodes, Feature::BrokenCommits, Feature::Upgrade];
    !matches!(family(fault), Some(Family::Topology | Family::Placement | Family::Region))
        && !special.iter().any(|feature| feature.faults().contains(&fault))
}

/// Whether a fault changes the cluster's nodes.
pub fn changes_nodes(fault: Fault) -> bool {
    family(fault) == Some(Family::Topology)
}

/// Whether a node may lose durable data through this fault, and with it the promises that it made.
pub fn may_forget(fault: Fault) -> bool {
    family(fault) == Some(Family::Memory) || matches!(fault, Fault::StoreRot | Fault::TruncatedFile)
}
