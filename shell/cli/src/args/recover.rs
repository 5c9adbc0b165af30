//! Flags of `quorate recover`.

use std::path::PathBuf;

use clap::{Args, Subcommand};

/// `quorate recover`.
#[derive(Clone, Debug, Args)]
#[command(after_help = "\
Use this command only if a majority of the disks is lost for good. While a majority runs, use
`quorate node remove N --lost`, which needs no stop.

Steps, for survivors 0 and 3 of five nodes:
  1. Stop every survivor, and copy its data directory.
  2. quorate recover inspect --data-dir DIR > 0.json                   on each survivor
  3. quorate recover plan 0.json 3.json --lost 1,2,4 > plan.json       once; read the risks
  4. quorate recover apply plan.json --data-dir DIR --accept-data-loss on each survivor
  5. Start the survivors, and add nodes with `quorate node add`.

docs/operating/recover.md explains each step and each risk.")]
pub struct RecoverArgs {
    /// The step.
    #[command(subcommand)]
    pub command: RecoverCommand,
}

/// The steps of a recovery.
#[derive(Clone, Debug, Subcommand)]
pub enum RecoverCommand {
    /// Describe a stopped survivor's disk as JSON. No data is changed.
    #[command(after_help = "\
Examples:
  quorate recover inspect --data-dir /var/lib/quorate > 0.json

The result has the names of keyspaces and the addresses of nodes, but no keys, values or credentials. It is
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

The plan goes to standard output, and its risks to standard error. Each member must be inspected or named as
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
  quorate recover apply plan.json --data-dir /var/lib/quorate                      only shows the risks
  quorate recover apply plan.json --data-dir /var/lib/quorate --accept-data-loss

Apply the same plan to every survivor before you start any of them. After a crash or an error, run the same
command again.")]
    Apply {
        /// The result of `quorate recover plan`
        plan: PathBuf,
        /// The node's data directory
        #[arg(long, value_name = "DIR")]
        data_dir: PathBuf,
        /// Accept the risks that the plan lists
        #[arg(long)]
        accept_data_loss: bool,
        /// Accept that shards of which no survivor has any data are empty
        #[arg(long)]
        accept_empty: bool,
    },
}
