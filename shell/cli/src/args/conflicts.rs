//! Flags of `quorate conflicts`.

use clap::Args;

use super::{Connection, with_review_commands};

/// `quorate conflicts`.
#[derive(Clone, Debug, Args)]
#[command(after_help = with_review_commands("\
Examples:
  quorate conflicts --keyspace feed
  quorate conflicts --keyspace feed --json | jq -r '.items[0].value_base64' | base64 -d

In a keyspace with replication = leaderless, two sides of a partition can set a key concurrently. \
Reads return the later write by the nodes' clocks. This command lists the others, from any node: the \
latest 1,000 of each shard, and the number of earlier ones."))]
pub struct Conflicts {
    /// Connection to the cluster.
    #[command(flatten)]
    pub connection: Connection,
}
