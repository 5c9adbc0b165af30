//! Flags of `quorate recover`.

use std::path::PathBuf;

use clap::{Args, Subcommand};

/// `quorate recover`.
#[derive(Clone, Debug, Args)]
#[command(after_help = "\
Use this command only if a majority of the disks is lost for good. While a majority runs, use \
`quorate node remove N --lost`, which needs no stop.

With running survivors 0 and 3 of five nodes, on either of them:
  quorate recover run --data-dir DIR --lost 1,2,4                      shows the risks
  quorate recover run --data-dir DIR --lost 1,2,4 --accept-data-loss

After the loss of the primary side with nodes 0 to 2, the same command on a standby node is the promotion:
  quorate recover run --data-dir DIR --lost 0,1,2 --accept-data-loss

With survivors that are stopped, or cannot start:
  quorate recover inspect --data-dir DIR > 0.json                      on each survivor
  quorate recover plan 0.json 3.json --lost 1,2,4 > plan.json          once; read the risks
  quorate recover apply plan.json --data-dir DIR --accept-data-loss    on each survivor

docs/operating/recover.md explains each step and each risk.")]
pub struct RecoverArgs {
    /// The step.
    #[command(subcommand)]
    pub command: RecoverCommand,
}

/// The steps of a recovery.
#[derive(Clone, Debug, Subcommand)]
pub enum RecoverCommand {
    /// Recover with running survivors: close them, show the plan, apply it, and open them again.
    #[command(after_help = "\
Examples:
  quorate recover run --data-dir /var/lib/quorate --lost 1,2     only shows the risks
  quorate recover run --data-dir /var/lib/quorate --lost 1,2 --accept-data-loss
  quorate recover run --data-dir /var/lib/quorate --cancel

Run it on one survivor, as the node's user or as root. All survivors must run. They stay closed, also after \
a restart, until the plan is accepted or cancelled. Copy their data directories meanwhile, if you may want \
to undo the recovery. After an interruption, repeat the command on the same node.

If standby nodes survive and no voter does, the recovery is a promotion: the standby side becomes the primary \
side. The plan states the time before which every write is kept, and the keyspaces that keep whole \
transactions. First stop the old side, or cut it off from its clients. If it hangs and you cannot reach it, \
add --even-if-connected.

Each survivor keeps the applied plan in its data directory as RECOVERY-PLAN-N.json. With that file, \
`quorate lost-writes --data-dir OLD --plan FILE` lists the lost writes from the disk of a lost node.")]
    Run(RecoverRun),
    /// Describe a stopped survivor's disk as JSON. No data is changed.
    #[command(after_help = "\
Examples:
  quorate recover inspect --data-dir /var/lib/quorate > 0.json

The result has the names of keyspaces and the addresses of nodes, but no keys, values or credentials. It is \
valid until the node starts again.")]
    Inspect {
        /// The node's data directory
        #[arg(long, value_name = "DIR")]
        data_dir: PathBuf,
    },
    /// Select the newest copy of each keyspace, and show what may be lost. Needs no data directory.
    #[command(after_help = "\
Examples:
  quorate recover plan 0.json --lost 1,2 > plan.json
  quorate recover plan 0.json 3.json --lost 1,2,4 --json | jq '.keyspaces[] | {name, risks}'

The plan goes to standard output, and its risks to standard error. Each member must be inspected or named as \
lost. Inspect every disk that can be read, because any of them may have the newest writes.")]
    Plan {
        /// The result of `quorate recover inspect` for each survivor
        #[arg(required = true, value_name = "INSPECTION")]
        inspections: Vec<PathBuf>,
        /// The nodes whose disks are lost, separated by commas
        #[arg(long, value_name = "NODES", value_delimiter = ',')]
        lost: Vec<u64>,
        /// Number of earlier recoveries that you have undone with copies of the data directories
        #[arg(long, value_name = "COUNT", default_value_t = 0, value_parser = clap::value_parser!(u8).range(..=10))]
        undone: u8,
    },
    /// Apply a plan to a stopped survivor. Only a copy of its data directory undoes this.
    #[command(after_help = "\
Examples:
  quorate recover apply plan.json --data-dir /var/lib/quorate     only shows the risks
  quorate recover apply plan.json --data-dir /var/lib/quorate --accept-data-loss

Apply the same plan to every survivor before you start any of them. After a crash or an error, run the same \
command again.")]
    Apply {
        /// The result of `quorate recover plan`
        plan: PathBuf,
        /// The node's data directory
        #[arg(long, value_name = "DIR")]
        data_dir: PathBuf,
        /// The operator's consent.
        #[command(flatten)]
        consent: RecoveryConsent,
    },
}

/// `quorate recover run`.
#[derive(Clone, Debug, Args)]
pub struct RecoverRun {
    /// The data directory of a running survivor
    #[arg(long, value_name = "DIR")]
    pub data_dir: PathBuf,
    /// The nodes whose disks are lost, separated by commas
    #[arg(long, value_name = "NODES", value_delimiter = ',', required_unless_present = "cancel")]
    pub lost: Vec<u64>,
    /// Open the survivors again without a recovery
    #[arg(long, conflicts_with_all = ["accept_data_loss", "accept_empty", "accept_partial", "even_if_connected"])]
    pub cancel: bool,
    /// Give up lost nodes that still have connections, such as frozen processes. They exit when they reach a survivor
    #[arg(long)]
    pub even_if_connected: bool,
    /// The operator's consent.
    #[command(flatten)]
    pub consent: RecoveryConsent,
}

/// The losses that an operator accepts.
#[derive(Clone, Copy, Debug, Args)]
pub struct RecoveryConsent {
    /// Accept the risks that the plan lists
    #[arg(long)]
    pub accept_data_loss: bool,
    /// Accept that shards of which no survivor has any data are empty
    #[arg(long)]
    pub accept_empty: bool,
    /// Accept that a promotion may keep half a transaction in the keyspaces that the plan names as partial
    #[arg(long)]
    pub accept_partial: bool,
}
