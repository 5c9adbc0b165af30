//! Flags of `quorate standby`.

use clap::{Args, Subcommand};

use super::{ChangeOptions, Connection};

/// `quorate standby`.
#[derive(Clone, Debug, Args)]
#[command(after_help = "\
Standby nodes copy the Raft keyspaces to a second region. They have no vote, so no write waits for them.
  quorate node add 3 --standby --peer west0:7500        on the primary side, for each standby node
  quorate status                                        shows the lag
  quorate standby switch --wait                         a planned move, which loses nothing
  quorate recover run --data-dir DIR --lost 0,1,2       on a standby node, if the primary is lost

`quorate dev add --standby --count 3` rehearses these steps on one machine.")]
pub struct StandbyArgs {
    /// The subcommand.
    #[command(subcommand)]
    pub command: StandbyCommand,
}

/// Subcommands of `quorate standby`.
#[derive(Clone, Debug, Subcommand)]
pub enum StandbyCommand {
    /// Swap the primary side and the standby side, without the loss of a write.
    Switch(SwitchSides),
}

/// `quorate standby switch`.
#[derive(Clone, Debug, Args)]
#[command(after_help = "\
Examples:
  quorate standby switch --dry-run        the role that each node would get
  quorate standby switch --wait
  quorate standby switch --to 3 --wait    for scripts: a repetition changes nothing

The standby nodes become voters or data nodes, and all other nodes become standby nodes. The cluster serves meanwhile, \
but writes can wait for both regions. Paxos and leaderless keyspaces are copied during the switch.

All nodes must run, no node may be joining or leaving, and the standby side may lag by at most 10 s. Without --to, the \
command follows a switch that is under way, and a repetition after its end switches back.")]
pub struct SwitchSides {
    /// Any node of the side that becomes the primary side [default: a standby node]
    #[arg(long, value_name = "NODE")]
    pub to: Option<u64>,
    /// Options of the change.
    #[command(flatten)]
    pub options: ChangeOptions,
    /// Connection to the cluster.
    #[command(flatten)]
    pub connection: Connection,
}
