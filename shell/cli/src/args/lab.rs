//! Flags of `quorate lab`.

use std::path::PathBuf;

use ::lab::{
    NODES_MAX,
    api::{NodeName, WAIT_MS_DEFAULT, WAIT_MS_MAX},
};
use clap::{Args, Subcommand};

use super::{DEV_HTTP_PORT, DEV_HTTP_PORT_MAX, units};

/// Default directory of a lab.
pub const LAB_DIR: &str = "quorate-lab";

/// `quorate lab`.
#[derive(Clone, Debug, Args)]
#[command(after_help = "\
Examples:
  quorate lab                      start three nodes and a light load; prints the console's address
  quorate lab cut 0 1,2            in another terminal: partition the network
  quorate lab status               see which requests each node still serves
  quorate lab heal                 end all faults
  quorate lab check                let the checkers examine all responses

The load sends the same requests to three keyspaces. In a partition, the minority side of `reject` \
rejects them, that of `degrade` serves them provisionally, and all sides of `accept` serve them.

Clients reach node i at 127.0.0.1:(BASE + i), as with `quorate dev`. The console and its lessons are \
at BASE + 10. Each start begins with empty data. The lab needs no root, and Ctrl-C stops it.")]
pub struct LabArgs {
    /// An action on the running lab.
    #[command(subcommand)]
    pub command: Option<LabCommand>,
    /// Number of nodes
    #[arg(
        long,
        value_name = "N",
        default_value_t = 3,
        value_parser = clap::value_parser!(u16).range(3..=i64::from(NODES_MAX))
    )]
    pub nodes: u16,
    /// Directory of the lab, by which subcommands find it; created if it does not exist
    #[arg(long, global = true, value_name = "DIR", env = "QUORATE_LAB_DIR", default_value = LAB_DIR)]
    pub data_dir: PathBuf,
    /// HTTP port of node 0
    #[arg(
        long,
        value_name = "BASE",
        default_value_t = DEV_HTTP_PORT,
        value_parser = clap::value_parser!(u16).range(1..=i64::from(DEV_HTTP_PORT_MAX))
    )]
    pub http_port: u16,
}

/// Subcommands of `quorate lab`, which act on the lab that runs in the same directory.
#[derive(Clone, Debug, Subcommand)]
pub enum LabCommand {
    /// Show the nodes, the faults, and the load's recent results in each keyspace.
    #[command(after_help = "\
Examples:
  quorate lab status
  quorate lab status --json | jq .faults

Each character of a row is one second at one node. The newest second is on the right. \
A gap is a second in which no request ended, for example during `quorate lab check`.")]
    Status,
    /// Partition the network, or cut one link.
    Cut(LabCut),
    /// Kill a node, and keep it down until `heal` or `restart`.
    #[command(after_help = "\
Examples:
  quorate lab kill leader
  quorate lab wait --leader        the other nodes elect a new leader

The process gets SIGKILL, and its disk stays. Committed writes survive, since a majority has them.")]
    Kill(LabNode),
    /// Pause a node's process until `heal`, like a long garbage collection.
    #[command(after_help = "\
Examples:
  quorate lab pause leader

The process gets SIGSTOP. Its connections stay open, so only timeouts reveal the fault. A paused \
leader still believes that it leads when it continues.")]
    Pause(LabNode),
    /// Stop a node and start it again, or start a killed node.
    #[command(after_help = "\
Examples:
  quorate lab restart leader

The process gets SIGTERM. Unlike a killed leader, it transfers its leadership before it exits.")]
    Restart(LabNode),
    /// Slow the links between a node and its peers.
    Slow(LabSlow),
    /// Lose a node's responses to its clients until `heal`.
    #[command(after_help = "\
Examples:
  quorate lab lose-responses 0
  quorate put k v --endpoints $(quorate lab url 0)

The node still carries out the requests, so a client cannot know whether its write was applied.")]
    LoseResponses(LabNode),
    /// Shift a node's wall clock until `heal`, or print that clock.
    Clock(LabClock),
    /// End all faults, and wait until the cluster has settled.
    Heal(LabHeal),
    /// Wait until the cluster has settled, has a leader, or has degraded.
    Wait(LabWait),
    /// Print the URL at which clients reach a node.
    #[command(after_help = "\
Examples:
  quorate get k --read eventual --endpoints $(quorate lab url follower)")]
    Url(LabNode),
    /// Print a node's data directory.
    #[command(after_help = "\
Examples:
  quorate recover run --data-dir \"$(quorate lab dir 1)\" --lost 0")]
    Dir(LabNode),
    /// Run the checkers on all responses that the load has seen, and write a report.
    Check(LabCheck),
    /// Write the faults so far to a scenario file, which `quorate chaos run` replays.
    Save(LabSave),
    /// End all faults, and delete the keyspaces whose names begin with `lesson-`.
    #[command(after_help = "\
Examples:
  quorate lab reset
  quorate lab reset --standby      rehearse the loss of a region

Each lesson of the tutorial begins with this command, so the lessons work in any order.

With --standby, all nodes start again on empty disks, and no load runs. The next reset without \
--standby empties the disks again, and brings back the usual cluster.")]
    Reset {
        /// Delete all data, and start node 0 as the only voter and the others as standby nodes
        #[arg(long)]
        standby: bool,
    },
}

/// A node of the lab.
#[derive(Clone, Debug, Args)]
pub struct LabNode {
    /// A node's number, `leader` or `follower`
    pub node: NodeName,
    /// Keyspace whose leader or follower is meant [default: reject]
    #[arg(long, value_name = "NAME")]
    pub keyspace: Option<String>,
}

/// The nodes on one side of a partition.
#[derive(Clone, Debug)]
pub struct LabSide(pub Vec<NodeName>);

/// `quorate lab cut`.
#[derive(Clone, Debug, Args)]
#[command(after_help = "\
Examples:
  quorate lab cut 0 1,2            node 0 on one side, nodes 1 and 2 on the other
  quorate lab cut leader           one side alone is cut off from all other nodes
  quorate lab cut 0 --one-way      node 0 still hears the others, but they do not hear it
  quorate lab cut --link 0-1       both nodes still reach node 2

Clients still reach every node. Only a side with a majority of the nodes can commit writes.")]
pub struct LabCut {
    /// The nodes of each side, separated by commas: numbers, `leader` or `follower`
    #[arg(value_name = "SIDE", required_unless_present = "link", value_parser = parse_side)]
    pub sides: Vec<LabSide>,
    /// Cut only the link between two nodes
    #[arg(long, value_name = "NODE-NODE", conflicts_with = "sides", value_parser = parse_link)]
    pub link: Option<(NodeName, NodeName)>,
    /// Lose only the messages from the first side or node to the second
    #[arg(long)]
    pub one_way: bool,
    /// Keyspace whose leader or follower is meant [default: reject]
    #[arg(long, value_name = "NAME")]
    pub keyspace: Option<String>,
}

/// `quorate lab slow`.
#[derive(Clone, Debug, Args)]
#[command(after_help = "\
Examples:
  quorate lab slow follower --ms 500      the follower lags; writes do not wait for it
  quorate lab slow leader --loss 10
  quorate lab slow 2 --bandwidth 16KiB

Without an option, messages are delayed by 200 ms. The links to clients stay fast.")]
pub struct LabSlow {
    /// The node.
    #[command(flatten)]
    pub target: LabNode,
    /// Delay of messages in each direction
    #[arg(long, value_name = "MS", value_parser = units::milliseconds(1..=60_000))]
    pub ms: Option<u64>,
    /// Share of the data that is lost, and arrives late as after a retransmission by TCP
    #[arg(long, value_name = "PERCENT", value_parser = clap::value_parser!(u8).range(1..=90))]
    pub loss: Option<u8>,
    /// Bytes that each link carries in a second
    #[arg(long, value_name = "BYTES", value_parser = units::bytes(1_024..=1 << 30))]
    pub bandwidth: Option<u64>,
}

/// `quorate lab clock`.
#[derive(Clone, Debug, Args)]
#[command(after_help = "\
Examples:
  quorate lab clock 1 --ms -30s    the clock of node 1 is 30 seconds behind
  quorate lab clock 1              print that clock

Shifting needs libfaketime (apt-get install libfaketime) at the lab's start. Monotonic clocks, which \
timeouts and leases use, do not change.")]
pub struct LabClock {
    /// The node.
    #[command(flatten)]
    pub target: LabNode,
    /// Error of the clock, in milliseconds or with a unit; negative for a clock that is behind
    #[arg(long, value_name = "OFFSET", allow_hyphen_values = true, value_parser = parse_offset)]
    pub ms: Option<i64>,
}

/// `quorate lab heal`.
#[derive(Clone, Debug, Args)]
#[command(after_help = "\
Examples:
  quorate lab heal
  quorate lab heal 2               end only fault 2

Killed nodes start again. Lagging replicas catch up, provisional writes are reconciled, and \
leaderless replicas merge. `quorate lab status` then shows the results.")]
pub struct LabHeal {
    /// Number of the only fault to end
    pub fault: Option<u64>,
    /// Do not wait until the cluster has settled
    #[arg(long)]
    pub no_wait: bool,
}

/// `quorate lab wait`.
#[derive(Clone, Debug, Args)]
#[command(after_help = "\
Examples:
  quorate lab wait
  quorate lab wait --leader        after `quorate lab kill leader`
  quorate lab wait --degraded 0    after `quorate lab cut 0`

The cluster has settled when every node serves every keyspace, has all writes from before the \
command, and holds no provisional write. A standby side must have stated a time after the command.")]
pub struct LabWait {
    /// Wait only until a majority follows a leader
    #[arg(long)]
    pub leader: bool,
    /// Wait only until this node serves requests without a majority
    #[arg(long, value_name = "NODE", conflicts_with = "leader")]
    pub degraded: Option<NodeName>,
    /// Keyspace to wait for [default: reject, or degrade with --degraded]
    #[arg(long, value_name = "NAME")]
    pub keyspace: Option<String>,
    /// Time limit
    // The ID `timeout_ms` would mark a command with connection options.
    #[arg(
        long = "timeout-ms",
        value_name = "MS",
        default_value_t = WAIT_MS_DEFAULT,
        value_parser = units::milliseconds(1..=WAIT_MS_MAX)
    )]
    pub within_ms: u64,
}

/// `quorate lab check`.
#[derive(Clone, Debug, Args)]
#[command(after_help = "\
Examples:
  quorate lab heal && quorate lab check
  quorate lab check --report report.html

The checkers compare each keyspace's history with its contract. While a fault is active, the \
replicas cannot be compared, so the verdict is at best unknown.

Exit codes: 0 valid, 1 invalid, 2 not checked, 3 unknown.")]
pub struct LabCheck {
    /// File for a copy of the HTML report
    #[arg(long, value_name = "FILE")]
    pub report: Option<PathBuf>,
}

/// `quorate lab save`.
#[derive(Clone, Debug, Args)]
#[command(after_help = "\
Examples:
  quorate lab save partition.toml
  quorate chaos run partition.toml     the same faults at the same times, on a new cluster")]
pub struct LabSave {
    /// The scenario file; an existing file is replaced
    pub file: PathBuf,
}

fn parse_side(text: &str) -> Result<LabSide, String> {
    if parse_link(text).is_ok() {
        return Err(format!("a side lists its nodes with commas; to cut one link, use --link {text}"));
    }
    text.split(',').map(str::parse::<NodeName>).collect::<Result<Vec<_>, _>>().map(LabSide)
}

fn parse_link(text: &str) -> Result<(NodeName, NodeName), String> {
    let (from, to) = text.split_once('-').ok_or("a link has two nodes, as in 0-1")?;
    Ok((from.parse()?, to.parse()?))
}

fn parse_offset(text: &str) -> Result<i64, String> {
    let size = text.strip_prefix(['-', '+']).unwrap_or(text);
    let ms = units::milliseconds(1..=24 * 3_600_000)(size)? as i64;
    Ok(if text.starts_with('-') { -ms } else { ms })
}
