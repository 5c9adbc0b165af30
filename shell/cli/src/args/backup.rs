//! Flags of `quorate backup` and `quorate restore`.

use std::path::PathBuf;

use clap::Args;

use super::Connection;

const TIMEOUT_HELP: &str =
    "Give up a request after this many milliseconds, but not before a minute has passed";

/// `quorate backup`.
#[derive(Clone, Debug, Args)]
#[command(
    mut_arg("keyspace", |keyspace| keyspace.default_value("").hide_default_value(true).help("Only this keyspace [default: all]")),
    mut_arg("timeout_ms", |timeout| timeout.help(TIMEOUT_HELP).hide_default_value(true)),
    after_help = "\
Examples:
  quorate backup cluster.qbk                       all keyspaces, while they are in use
  quorate backup orders.qbk --keyspace orders
  quorate backup - | ssh vault 'cat > cluster.qbk'
  quorate backup --check cluster.qbk               verify a file, and list what is in it

The file gets its name when it is complete. It contains password hashes of the etcd API's users, and only its
owner can read it. docs/operating/backup.md lists the contents of a backup.

A backup contains no streams and no consumer groups. The command names the data that it omits."
)]
pub struct Backup {
    /// The file; `-` writes to standard output
    pub file: PathBuf,
    /// Verify this file instead, and list its contents. Needs no cluster
    #[arg(long)]
    pub check: bool,
    /// Connection to the cluster.
    #[command(flatten)]
    pub connection: Connection,
}

/// `quorate restore`.
#[derive(Clone, Debug, Args)]
#[command(
    mut_arg("keyspace", |keyspace| keyspace.default_value("").hide_default_value(true).help("Only this keyspace of the backup [default: all]")),
    mut_arg("timeout_ms", |timeout| timeout.help(TIMEOUT_HELP).hide_default_value(true)),
    after_help = "\
Examples:
  quorate restore cluster.qbk                      into a new cluster, of any number of nodes
  quorate restore cluster.qbk --keyspace orders --as orders-monday
  quorate restore cluster.qbk --dry-run            verify the file, and list what is in it

The whole file is verified before anything is changed. Keyspaces that already have keys are rejected, unless --replace
is given. To continue an interrupted restore, run the same command again."
)]
pub struct Restore {
    /// The file; `-` reads standard input
    pub file: PathBuf,
    /// Restore the keyspace under this name
    #[arg(long = "as", value_name = "NAME", requires = "keyspace")]
    pub name: Option<String>,
    /// Replace the keys and contracts of keyspaces with the same names. Their streams and consumer groups stay
    #[arg(long)]
    pub replace: bool,
    /// Verify the file and list its contents, but change nothing. Needs no cluster
    #[arg(long)]
    pub dry_run: bool,
    /// Connection to the cluster.
    #[command(flatten)]
    pub connection: Connection,
}
