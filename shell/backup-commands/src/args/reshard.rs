//! Flags of `quorate keyspace reshard`.

use clap::{ArgGroup, Args, value_parser};
use cli_support::args::{Connection, units};
use types::{contract::KeyHash, limits::SHARDS_MAX};

use super::backup::{Unmovable, key_hash};

/// Highest value of `--pause-max`: a day.
const PAUSE_MS_MAX: u64 = 24 * 60 * 60 * 1_000;
const TIMEOUT_HELP: &str =
    "Give up a request after this many milliseconds. Without --status, the limit is at least a minute";
/// The flags that need `--shards`.
const OF_START: [&str; 7] = ["hash", "drop", "force", "without_standby", "pause_max_ms", "dry_run", "detach"];

/// `quorate keyspace reshard`.
#[derive(Clone, Debug, Args)]
#[command(
    group(ArgGroup::new("action").args(["shards", "status", "wait", "cancel"]).required(true)),
    mut_arg("keyspace", |keyspace| keyspace.hide(true)),
    mut_arg("timeout_ms", |timeout| timeout.help(TIMEOUT_HELP)),
    after_help = "\
Examples:
  quorate keyspace reshard orders --shards 12 --dry-run    time, disk space and effects on clients
  quorate keyspace reshard orders --shards 12
  quorate keyspace reshard orders --shards 12 --pause-max 2s
  quorate keyspace reshard orders --shards 12 --detach     start it, and return at once
  quorate keyspace reshard orders --status                 the progress, or the last outcome
  quorate keyspace reshard orders --cancel

The nodes copy the keyspace in passes while it serves. It then pauses for the last pass, usually for less than a \
second. The cluster runs the reshard, and the command watches it. Ctrl-C stops only the command: --wait follows the \
reshard again, and --cancel ends it. A cancelled or failed reshard leaves the keyspace as it was. In a cluster with \
standby nodes, the pause lasts until these nodes have the new shards too. The reshard is refused while too few of \
them run, and fails if too few have run for 10 s."
)]
pub struct Reshard {
    /// Name of the keyspace
    pub name: String,
    /// The new number of shards
    #[arg(long, value_name = "N", value_parser = value_parser!(u32).range(1..=i64::from(SHARDS_MAX)))]
    pub shards: Option<u32>,
    /// Select the shard of each key with this hash [default: slots after one shard, otherwise unchanged]
    #[arg(long, value_parser = key_hash())]
    pub hash: Option<KeyHash>,
    /// Omit these kinds of data. Provisional writes and reservations cannot move
    #[arg(long, value_enum, value_name = "KINDS", value_delimiter = ',')]
    pub drop: Vec<Unmovable>,
    /// Continue although clients would break, or space seems short
    #[arg(long)]
    pub force: bool,
    /// End the pause before the standby nodes have the new shards; a promotion until then loses the keyspace's data
    #[arg(long)]
    pub without_standby: bool,
    /// Let the reshard fail if its pause would last longer, such as 2s [default: no limit]
    #[arg(long = "pause-max", value_name = "TIME", value_parser = units::milliseconds(1..=PAUSE_MS_MAX))]
    pub pause_max_ms: Option<u64>,
    /// Show the time, the disk space and the effects on clients, but change nothing
    #[arg(long)]
    pub dry_run: bool,
    /// Start the reshard, and do not wait for it
    #[arg(long, conflicts_with = "dry_run")]
    pub detach: bool,
    /// Show the running reshard, or the outcome of the last one
    #[arg(long, conflicts_with_all = OF_START)]
    pub status: bool,
    /// Follow the running reshard, and exit with its outcome
    #[arg(long, conflicts_with_all = OF_START)]
    pub wait: bool,
    /// End an unfinished reshard, and let the old shards serve again
    #[arg(long, conflicts_with_all = OF_START)]
    pub cancel: bool,
    /// Connection to the cluster.
    #[command(flatten)]
    pub connection: Connection,
}
