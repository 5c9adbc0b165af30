//! Flags of `quorate slow`.

use clap::Args;

use super::Connection;

/// `quorate slow`.
#[derive(Debug, Args)]
#[command(
    mut_arg("keyspace", |keyspace| keyspace.default_value("").hide_default_value(true).help("List only the requests to this keyspace")),
    after_help = "\
Examples:
  quorate slow
  quorate slow --keyspace shop --limit 100 --json

docs/operating/slow.md explains the phases."
)]
pub struct SlowArgs {
    /// List at most this many requests, the newest first
    #[arg(long, default_value_t = 20, value_name = "N")]
    pub limit: usize,
    /// Connection to the cluster.
    #[command(flatten)]
    pub connection: Connection,
}
