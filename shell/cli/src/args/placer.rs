//! Flags of `quorate placer`, `quorate shard` and `quorate keyspace place`.

use clap::{Args, Subcommand};

use super::{Connection, StatusArgs};

/// Subcommands of `quorate placer`.
#[derive(Debug, Subcommand)]
pub enum PlacerCommand {
    /// Show the shards on each node, the moves with their reasons, and any obstacles.
    Show(ShowPlacer),
    /// Stop the placer from beginning moves, for example during maintenance.
    Hold(StatusArgs),
    /// End the hold.
    Release(StatusArgs),
    /// Keep the leaders of a keyspace in some zones, near its clients.
    LeadIn(LeadIn),
}

/// `quorate placer lead-in`.
#[derive(Debug, Args)]
#[command(
    mut_arg("keyspace", |keyspace| keyspace.hide(true)),
    after_help = "\
Examples:
  quorate placer lead-in orders eu-west-1a eu-west-1b
  quorate placer lead-in meta eu-west-1a        the group with the keyspaces, nodes and users
  quorate placer lead-in orders                 end the preference

The command works for every Raft keyspace, and moves no replica. A shard without a running voter in these zones is led \
elsewhere. Name a zone of each region, so that the preference outlasts a switch to the standby nodes. \
`quorate placer show` lists the nodes' zones and all preferences."
)]
pub struct LeadIn {
    /// A Raft keyspace, or meta
    #[arg(value_name = "KEYSPACE")]
    pub name: String,
    /// The zones, which replace any earlier zones; without a zone, the preference ends
    #[arg(value_name = "ZONE")]
    pub zones: Vec<String>,
    /// Connection to the cluster.
    #[command(flatten)]
    pub connection: Connection,
}

/// `quorate placer show`.
#[derive(Debug, Args)]
#[command(
    mut_arg("keyspace", |keyspace| keyspace.default_value("").hide_default_value(true).help("List this keyspace's shards")),
    after_help = "\
Examples:
  quorate placer show
  quorate placer show --keyspace orders        also the replicas of each shard
  quorate placer show --wait                   first wait until no shard moves

Without --wait, the output is the view of one node, and needs no majority.")]
pub struct ShowPlacer {
    /// Wait until the placer has no further step to take, and show the progress
    #[arg(long)]
    pub wait: bool,
    /// Connection to the cluster.
    #[command(flatten)]
    pub connection: Connection,
}

/// `quorate keyspace place`.
#[derive(Clone, Debug, Args)]
#[command(after_help = "\
Examples:
  quorate keyspace place orders --wait
  quorate keyspace place orders --replicas 5

The keyspace serves meanwhile, and keeps its shards and its hash. It cannot return to placement = voters.")]
pub struct PlaceKeyspace {
    /// Its name
    pub name: String,
    /// Replicas of each shard [default: 3, or the present number if the keyspace is balanced]
    #[arg(long, value_name = "N")]
    pub replicas: Option<u32>,
    /// Wait until the placer has no further step to take, and show the progress
    #[arg(long)]
    pub wait: bool,
    /// Connection to the cluster.
    #[command(flatten)]
    pub connection: Connection,
}

/// Subcommands of `quorate shard`.
#[derive(Debug, Subcommand)]
pub enum ShardCommand {
    /// Move one replica to another node, and pin the shard.
    Move {
        /// The node that gives up its replica
        #[arg(long, value_name = "NODE")]
        from: u64,
        /// The node that gets a replica
        #[arg(long, value_name = "NODE")]
        to: u64,
        /// Wait until the move is complete; the move continues if you interrupt the wait
        #[arg(long)]
        wait: bool,
        /// The shard.
        #[command(flatten)]
        named: NamedShard,
    },
    /// Choose the replica that should lead the shard.
    Lead {
        /// The replica's node
        #[arg(long, value_name = "NODE")]
        node: u64,
        /// The shard.
        #[command(flatten)]
        named: NamedShard,
    },
    /// Let the placer balance a pinned shard again.
    Unpin(NamedShard),
}

/// A shard of the connection's keyspace.
#[derive(Debug, Args)]
pub struct NamedShard {
    /// The shard's number, from 0
    #[arg(value_name = "SHARD")]
    pub shard: u32,
    /// Connection to the cluster.
    #[command(flatten)]
    pub connection: Connection,
}
