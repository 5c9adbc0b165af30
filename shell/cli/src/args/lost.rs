//! Flags of `quorate lost-writes`.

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

Writes with ack = leader are acknowledged before a majority has them, so a failover may lose them.
Each lost write is listed when its old leader is back; until then, the list has a bound. Items stay
listed until they are acknowledged. The list also names the losses of a recovery."))]
pub struct LostWrites {
    /// Only writes of this keyspace
    #[arg(long, value_name = "KEYSPACE")]
    pub only: Option<String>,
    /// Remove this item from the list, or `all` that are shown
    #[arg(long, value_name = "ID|all")]
    pub acknowledge: Option<String>,
    /// Connection to the cluster.
    #[command(flatten)]
    pub connection: Connection,
}
