//! Flags of `quorate repository`, and the flags with which other commands reach a repository.

use clap::{Args, Subcommand};
use cli_support::{args::units, failure::Failure};
use repository::{BackupId, Options, Repository};

/// Access to a repository.
#[derive(Clone, Debug, Args)]
pub struct RepositoryAccess {
    /// Without keys in AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY, ask the cloud's metadata service for credentials
    #[arg(long)]
    pub instance_credentials: bool,
}

impl RepositoryAccess {
    /// Opens a repository. With `create`, a missing directory is created.
    ///
    /// # Errors
    /// If the location is invalid or missing, or the keys for S3 are missing.
    pub fn open(&self, location: &str, create: bool) -> Result<Repository, Failure> {
        Ok(Repository::open(location, Options { create, instance_credentials: self.instance_credentials })?)
    }
}

/// `quorate repository`.
#[derive(Debug, Args)]
#[command(after_help = "\
Examples:
  quorate repository list /srv/backups
  quorate repository check s3://backups/orders
  quorate repository prune /srv/backups --keep-last 3 --keep-within 14d --dry-run

`quorate backup --to` writes to a repository, and `quorate restore --from` reads from it. These commands need \
neither a cluster nor the key of an encrypted backup. docs/operating/backup.md lists the AWS_* variables for S3.")]
pub struct RepositoryArgs {
    /// The subcommand.
    #[command(subcommand)]
    pub command: RepositoryCommand,
}

/// Subcommands of `quorate repository`.
#[derive(Debug, Subcommand)]
pub enum RepositoryCommand {
    /// List the backups, the oldest first.
    #[command(after_help = "Examples:\n  quorate repository list /srv/backups --json")]
    List(RepositoryLocation),
    /// Verify the checksums of all pieces. The next backup stores damaged segments again.
    #[command(
        after_help = "Examples:\n  quorate repository check /srv/backups\n\nExit code 1 if anything is damaged."
    )]
    Check(CheckRepository),
    /// Remove old backups, and delete the pieces that no backup uses.
    #[command(after_help = "\
Examples:
  quorate repository prune /srv/backups --keep-last 3 --keep-within 14d
  quorate repository prune /srv/backups        only the leftovers of interrupted backups

A backup stays if any rule keeps it. The rules apply separately to each cluster, and there to the whole backups, the \
partial backups and those of each single keyspace. The newest complete backup of every keyspace always stays.")]
    Prune(PruneRepository),
}

/// A repository on the command line.
#[derive(Debug, Args)]
pub struct RepositoryLocation {
    /// A directory, or s3://BUCKET/PATH
    pub location: String,
    /// Access to the repository.
    #[command(flatten)]
    pub access: RepositoryAccess,
}

/// `quorate repository check`.
#[derive(Debug, Args)]
pub struct CheckRepository {
    /// The repository.
    #[command(flatten)]
    pub repository: RepositoryLocation,
    /// Only this backup
    #[arg(long, value_name = "ID")]
    pub backup: Option<BackupId>,
    /// Only check that all pieces are present with their sizes
    #[arg(long)]
    pub quick: bool,
}

/// `quorate repository prune`.
#[derive(Debug, Args)]
pub struct PruneRepository {
    /// The repository.
    #[command(flatten)]
    pub repository: RepositoryLocation,
    /// Keep this many newest backups
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u64).range(1..))]
    pub keep_last: Option<u64>,
    /// Keep the backups up to this age, such as 36h or 14d
    #[arg(long, value_name = "DURATION", value_parser = age_ms)]
    pub keep_within: Option<u64>,
    /// Remove this backup regardless of the rules; may be repeated
    #[arg(long, value_name = "ID")]
    pub remove: Vec<BackupId>,
    /// Allow --remove to remove the last usable backup of a keyspace
    #[arg(long, requires = "remove")]
    pub allow_empty: bool,
    /// Show what would be removed, but change nothing
    #[arg(long)]
    pub dry_run: bool,
}

/// A number without a unit is rejected: days that are read as seconds would remove nearly all backups.
fn age_ms(text: &str) -> Result<u64, String> {
    units::duration_ms(text).ok_or_else(|| "write a duration with its unit, such as 36h or 14d".to_owned())
}
