//! Flags of `quorate upgrade`.

use std::path::PathBuf;

use clap::{Args, Subcommand};

use super::Connection;

/// `quorate upgrade`.
#[derive(Clone, Debug, Args)]
#[command(after_help = "\
Examples:
  quorate upgrade status
  quorate upgrade hold
  quorate upgrade finalize

docs/operating/upgrade.md describes how to upgrade a cluster, and how to return to the earlier release.")]
pub struct UpgradeArgs {
    /// The subcommand.
    #[command(subcommand)]
    pub command: UpgradeCommand,
}

/// Subcommands of `quorate upgrade`.
#[derive(Clone, Debug, Subcommand)]
pub enum UpgradeCommand {
    /// Show the cluster's version, and each node's release.
    Status(UpgradeStatus),
    /// Keep the way back to the earlier release open: do not finalize the upgrade automatically.
    Hold(Hold),
    /// Finalize the upgrade now. The earlier release cannot start any more.
    Finalize(Finalize),
    /// Convert the store in a stopped node's data directory, as the node's start does. Releases before 0.7.0 cannot
    /// start on it any more.
    Convert {
        /// The node's data directory, or a copy of it
        #[arg(long, value_name = "DIR")]
        data_dir: PathBuf,
    },
}

/// `quorate upgrade status`.
#[derive(Clone, Debug, Args)]
pub struct UpgradeStatus {
    /// Connection to the cluster.
    #[command(flatten)]
    pub connection: Connection,
}

/// `quorate upgrade hold`.
#[derive(Clone, Debug, Args)]
pub struct Hold {
    /// Allow automatic finalization again
    #[arg(long)]
    pub undo: bool,
    /// Connection to the cluster.
    #[command(flatten)]
    pub connection: Connection,
}

/// `quorate upgrade finalize`.
#[derive(Clone, Debug, Args)]
pub struct Finalize {
    /// Connection to the cluster.
    #[command(flatten)]
    pub connection: Connection,
}
