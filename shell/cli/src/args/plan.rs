//! Flags of `quorate plan`.

use std::path::PathBuf;

use clap::Args;

use super::{Connection, units};

/// `quorate plan`.
#[derive(Clone, Debug, Args)]
#[command(
    mut_arg("keyspace", |keyspace| keyspace.default_value("").hide_default_value(true).help("The same as --only")),
    after_help = "\
Examples:
  quorate plan --lose 2                           the running cluster without node 2
  quorate plan --lose-zone eu-1a                  the running cluster without one zone
  quorate plan --cut 0/1,2                        node 0 on one side, nodes 1 and 2 on the other
  quorate plan --nodes 5 --lose 3,4 --slow 1=200ms      no cluster needed
  quorate plan --nodes 3 --contracts contracts.toml --destroy 0,1
  quorate plan --nodes 3 --cut 0/1                only the link between 0 and 1: node 2 reaches both
  quorate plan --remove 2 --lose 1                does a quorum remain while node 1 is down?
  quorate plan --add 3,4 --lose 0,1               the cluster after it has grown to five nodes
  quorate plan --check                            may a rolling restart begin?

For every keyspace, the plan shows how each node responds to each operation, which acknowledged writes may be lost, \
and how many more nodes may fail, with and without a slow node. Flags for faults can be repeated; all faults begin \
at the same time. Nothing is changed.

With --add and --remove, the plan first says whether the cluster would accept the change during these faults, and \
then shows the cluster after the change. Give both for a replacement. The exit code is 0 also if the change would be \
refused.

Standby nodes count for no quorum. If the faults take the voters' majority, the plan says which writes a promotion of \
the standby nodes would keep, and names its command.

Lost nodes keep their disks, destroyed nodes do not. A slow node responds to the others with the given additional \
delay. Operations marked * are those that the contract selects by default. With on_partition = degrade, a further \
column shows the responses after degrade_after_ms.")]
pub struct Plan {
    /// Lose these nodes: they are down, but their disks are intact
    #[arg(long, value_name = "NODE,NODE")]
    pub lose: Vec<String>,
    /// Lose all nodes of these zones
    #[arg(long, value_name = "ZONE,ZONE", value_delimiter = ',')]
    pub lose_zone: Vec<String>,
    /// Lose these nodes with their disks
    #[arg(long, value_name = "NODE,NODE")]
    pub destroy: Vec<String>,
    /// Partition the network between these sides; nodes on no side reach all others
    #[arg(long, value_name = "NODE,NODE/NODE")]
    pub cut: Vec<String>,
    /// Delay responses of this node to other nodes by this time, such as 200ms
    #[arg(long, value_name = "NODE=TIME", value_parser = slow_node)]
    pub slow: Vec<String>,
    /// Fill the disks of these nodes, so that they have no room for puts
    #[arg(long, value_name = "NODE,NODE")]
    pub full: Vec<String>,
    /// Assume that the cluster has users, whose requests also need the voters; a running cluster reports its own
    #[arg(long)]
    pub users: bool,
    /// Add these nodes, as `quorate node add` does
    #[arg(long, value_name = "NODE,NODE", value_delimiter = ',')]
    pub add: Vec<u64>,
    /// Remove these nodes after any additions, as `quorate node remove` does
    #[arg(long, value_name = "NODE,NODE", value_delimiter = ',')]
    pub remove: Vec<u64>,
    /// Plan for a hypothetical cluster with this many nodes, numbered from 0
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u64).range(1..=NODES_MAX))]
    pub nodes: Option<u64>,
    /// Further data nodes of the hypothetical cluster
    #[arg(long, value_name = "N", default_value_t = 0, requires = "nodes", value_parser = clap::value_parser!(u64).range(..=NODES_MAX))]
    pub data_nodes: u64,
    /// Zones, which the nodes of the hypothetical cluster get in turn
    #[arg(long, value_name = "ZONE,ZONE", value_delimiter = ',', requires = "nodes")]
    pub zones: Vec<String>,
    /// Use the contracts in this file (as for `quorate apply`) instead of the cluster's
    #[arg(long, value_name = "FILE")]
    pub contracts: Option<PathBuf>,
    /// Assume that this node leads; for a running cluster the leader is known without it
    #[arg(long, value_name = "NODE")]
    pub leader: Option<u64>,
    /// Only this keyspace
    #[arg(long, value_name = "KEYSPACE")]
    pub only: Option<String>,
    /// Only check that any one node of the running cluster may stop now; exit code 5 if not
    #[arg(long, conflicts_with_all = [
        "lose", "lose_zone", "destroy", "cut", "slow", "full", "users", "add", "remove", "nodes", "data_nodes", "zones",
        "contracts", "leader", "only", "keyspace",
    ])]
    pub check: bool,
    /// Connection to the cluster.
    #[command(flatten)]
    pub connection: Connection,
}

/// Spells a node's delay in milliseconds. The planner reports an invalid text.
fn slow_node(text: &str) -> Result<String, std::convert::Infallible> {
    let parsed = text.split_once('=').and_then(|(node, time)| Some((node, units::duration_ms(time)?)));
    Ok(parsed.map_or_else(|| text.to_owned(), |(node, ms)| format!("{node}={ms}ms")))
}

/// Largest cluster that can be planned as a whole.
const NODES_MAX: u64 = 100;
