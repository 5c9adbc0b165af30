//! The faults that can be injected into real processes, by the names that scenarios use, and the reasons why others
//! are not available.

use std::fmt;

macro_rules! faults {
    ($($(#[$doc:meta])* $fault:ident $name:literal: $about:literal,)*) => {
        /// A kind of fault.
        #[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
        pub enum Fault {
            $($(#[$doc])* $fault,)*
        }

        impl Fault {
            /// All kinds of fault.
            pub const ALL: [Fault; [$($name),*].len()] = [$(Fault::$fault),*];

            /// Returns the kind's name in scenarios.
            pub fn name(self) -> &'static str {
                match self {
                    $(Fault::$fault => $name,)*
                }
            }

            /// Describes the kind in a line.
            pub fn about(self) -> &'static str {
                match self {
                    $(Fault::$fault => $about,)*
                }
            }
        }
    };
}

faults! {
    /// `kill -9`, then a start after a pause.
    Kill "kill": "kill -9 of one node, which starts again later",
    /// SIGTERM, then a start after a pause.
    Restart "restart": "SIGTERM to one node, which starts again later",
    /// SIGSTOP, then SIGCONT after a pause.
    Pause "pause": "SIGSTOP to one node, SIGCONT later",
    /// SIGSTOP, then `kill -9` before the process continues, then a start.
    PauseThenKill "pause_then_kill": "SIGSTOP to one node, kill -9 while it is paused, and a start",
    /// `kill -9` and an immediate start, several times.
    CrashLoop "crash_loop": "kill -9 and a start at once, several times in a row",
    /// `kill -9` for all nodes at once.
    KillAll "kill_everywhere": "kill -9 of all nodes at the same moment",
    /// SIGTERM and a start for one node after another.
    RollingRestart "rolling_restart": "every node in turn: SIGTERM, and a start",
    /// The network splits into two sides.
    Split "split": "a partition into two sides",
    /// The network splits into sides of one or two nodes, for instance five nodes into 1|2|2. There may be no
    /// majority.
    SplitInThree "split_in_three": "a partition into sides of one and two nodes, such as 1|2|2 of five",
    /// The other nodes do not receive the messages of one node, or the node receives no messages.
    OneWay "one_way": "one node cannot send, or cannot receive",
    /// The leader and the other nodes do not hear each other.
    IsolateLeader "isolate_leader": "the leader is cut off from all other nodes",
    /// Two nodes do not hear each other. One of them is the leader, if there is one.
    LostLink "lost_link": "the link between a leader and one other node is cut",
    /// Some pairs of nodes do not hear each other.
    Partial "partial": "the links between some pairs of nodes are cut",
    /// Every node hears a majority, but no two nodes hear the same majority.
    MajorityRing "majority_ring": "every node reaches a majority, but no two nodes reach the same one",
    /// The network splits into two sides with one node on both sides.
    Bridge "bridge": "two halves that share one node",
    /// The network splits and heals repeatedly.
    Flapping "flapping": "a partition that starts and ends repeatedly",
    /// Clients do not reach one node, but its peers do.
    ClientCut "client_cut": "one node is cut off from clients, but not from its peers",
    /// The responses of one node to its clients are lost.
    LostAnswers "lost_answers": "one node's responses to clients are lost",
    /// Messages to and from one node arrive late.
    LateLinks "late_links": "messages from and to one node are delayed by up to 0.6 s",
    /// All messages between nodes are delayed by the same time.
    Latency "latency": "all messages between peers have the same delay",
    /// The delays of all links vary.
    Jitter "jitter": "messages between peers have random delays",
    /// One node's links carry few bytes per second.
    Throttle "throttle": "one node has a slow network",
    /// The connections to one node stay open, but no process reads from them.
    HalfOpen "half_open": "one node's connections stay open, but nothing responds",
    /// All connections between nodes are closed, and new ones are refused for a while.
    Reset "reset": "all connections between peers are closed, and refused for a while",
    /// Bits flip on the way between nodes. TLS must detect that.
    Corrupt "corruption": "bits flip between peers, below TLS",
    /// Packets between nodes are lost at random, and TCP sends them again.
    Loss "loss": "packets between peers are lost at random",
    /// The disk of a node is full.
    DiskFull "disk_full": "a node's disk is full",
    /// The wall clock of a node jumps to a wrong time, and later back.
    ClockJump "wall_jump": "a node's wall clock jumps by up to an hour, and comes back",
    /// The wall clock of a node is slightly wrong.
    ClockSkew "clock_skew": "a node's wall clock is off by up to 5 s for a while",
    /// The wall clock of a node jumps forth and back.
    ClockStrobe "clock_strobe": "a node's wall clock jumps back and forth",
}

use Fault as F;

impl Fault {
    /// Whether the fault needs processes that this program started.
    pub fn needs_processes(self) -> bool {
        let processes = [F::Kill, F::Restart, F::Pause, F::PauseThenKill, F::CrashLoop, F::KillAll];
        processes.contains(&self) || matches!(self, F::RollingRestart | F::DiskFull) || self.needs_clocks()
    }

    /// Whether the fault disturbs links between nodes.
    pub fn needs_links(self) -> bool {
        !self.needs_processes()
    }

    /// Whether the fault sets wall clocks.
    pub fn needs_clocks(self) -> bool {
        matches!(self, F::ClockJump | F::ClockSkew | F::ClockStrobe)
    }

    /// Whether the fault sets wall clocks further apart than hybrid clocks can bridge.
    pub fn sets_clocks_far(self) -> bool {
        matches!(self, F::ClockJump | F::ClockStrobe)
    }

    /// Returns the reason why relays cannot cause the fault, if they cannot.
    pub fn not_by_relays(self) -> Option<&'static str> {
        let why = "relays forward TCP streams, not packets (use --network namespaces)";
        (self == F::Loss).then_some(why)
    }

    /// Returns the reason why links between namespaces cannot cause the fault, if they cannot.
    pub fn not_by_namespaces(self) -> Option<&'static str> {
        match self {
            F::HalfOpen => Some("a running kernel responds for all its connections (use --network proxy)"),
            F::Corrupt => Some("TCP notices it in packets, below TLS (--network proxy flips bits above TCP)"),
            _ => None,
        }
    }

    /// Whether the fault delays messages.
    pub fn is_late(self) -> bool {
        matches!(self, F::LateLinks | F::Latency | F::Jitter)
    }

    /// Returns the smallest number of nodes with which the fault has an effect.
    pub fn nodes_min(self) -> usize {
        match self {
            F::SplitInThree | F::MajorityRing | F::Bridge => 5,
            F::Partial => 3,
            F::ClientCut | F::LostAnswers => 1,
            fault if fault.needs_links() => 2,
            _ => 1,
        }
    }
}

impl fmt::Display for Fault {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.name())
    }
}

/// The meaning of a scenario's fault name for real processes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Meant {
    /// The same fault.
    Same(Fault),
    /// The most similar fault, since the simulator's fault has no counterpart. The text says why.
    Nearest(Fault, &'static str),
    /// No fault, since real processes cannot have it. The text says why.
    Never(&'static str),
}

const PAGE_CACHE: &str = "the machine keeps the data that a killed process wrote: done as kill -9";
const IN_DISK: &str = "needs a disk that fails on demand; the simulator has one";
const LOAD: &str = "only the simulator creates this load; here, clients follow the workload";
const TCP: &str = "TCP repairs it before a node sees it; the simulator injects it into frames";

/// Returns the meaning of a fault name in a scenario. `None` if the name is unknown.
pub fn meant(name: &str) -> Option<Meant> {
    use Meant::{Nearest, Never, Same};
    if let Some(fault) = Fault::ALL.into_iter().find(|fault| fault.name() == name) {
        return Some(Same(fault));
    }
    Some(match name {
        "power_loss" | "power_loss_in_write" | "power_loss_in_checkpoint" => Nearest(F::Kill, PAGE_CACHE),
        "power_loss_in_recovery" => Nearest(F::CrashLoop, PAGE_CACHE),
        "kill_in_start" => {
            Nearest(F::CrashLoop, "done as kills at random times, some of them during a start")
        }
        "disks_short" => {
            Nearest(F::DiskFull, "done as a full disk: nodes of one machine share its free space")
        }
        "power_loss_everywhere" | "power_loss_of_rack" => Nearest(F::KillAll, PAGE_CACHE),
        "sync_failure" | "bit_rot" | "slow_disk" | "read_error" | "write_error" | "stalled_disk"
        | "store_rot" | "truncated_file" | "lying_sync" | "misdirected_write" | "lost_tail"
        | "stale_restore" | "disk_loss" | "foreign_row" | "segment_damage" => Never(IN_DISK),
        "edited_list" => {
            Never("needs an operator who removes members from a node's configuration; the simulator has one")
        }
        "release" => Never("needs the binary of another release; use verify/process/upgrade.py"),
        "leader_transfer"
        | "snapshot_crash"
        | "compaction_under_load"
        | "hot_key"
        | "huge_value"
        | "retry_storm"
        | "slow_consumer" => Never(LOAD),
        "voter_crash" | "snapshot_cut" => {
            Never("needs to inspect messages while they are sent; the simulator does")
        }
        "duplication" | "reordering" => Never(TCP),
        "clock_drift" => Never("needs monotonic clocks of different speeds; the simulator has them"),
        _ => return None,
    })
}
