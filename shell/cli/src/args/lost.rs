//! Flags of `quorate lost-writes`.

use std::path::PathBuf;

use clap::Args;

use super::{Connection, help::with_review_commands};

/// `quorate lost-writes`.
#[derive(Clone, Debug, Args)]
#[command(
    mut_arg("keyspace", |keyspace| keyspace.default_value("").hide_default_value(true).help("The same as --only")),
    after_help = with_review_commands("\
Examples:
  quorate lost-writes
  quorate lost-writes --only metrics --json
  quorate lost-writes --acknowledge write-64-3-17
  quorate lost-writes --acknowledge all
  quorate lost-writes --data-dir OLD --plan RECOVERY-PLAN-1.json

Writes with ack = leader are acknowledged before a majority has them, so a failover may lose them.
Each lost write is listed when its old leader is back; until then, the list has a bound. Items stay
listed until they are acknowledged. The list also names the losses of a recovery.

After a recovery or a promotion, --data-dir lists each lost key and record from the disk of a removed node.
The node must be stopped, and its disk is not changed. The list may have writes that were never acknowledged.
Notes on standard error say where it is incomplete. With --json, each line is one write or note, and the last
line has the counts."))]
pub struct LostWrites {
    /// Only writes of this keyspace
    #[arg(long, value_name = "KEYSPACE")]
    pub only: Option<String>,
    /// Remove this item from the list, or `all` that are shown
    #[arg(long, value_name = "ID|all")]
    pub acknowledge: Option<String>,
    /// Read the data directory of a stopped node that a recovery has removed, and ask no cluster
    #[arg(long, value_name = "DIR", requires = "plan", conflicts_with = "acknowledge")]
    pub data_dir: Option<PathBuf>,
    /// The plan of that recovery, which each survivor keeps in its data directory as RECOVERY-PLAN-N.json
    #[arg(long, value_name = "FILE", requires = "data_dir", conflicts_with = "acknowledge")]
    pub plan: Option<PathBuf>,
    /// Connection to the cluster.
    #[command(flatten)]
    pub connection: Connection,
}
