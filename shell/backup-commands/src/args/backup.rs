//! Flags of `quorate backup` and `quorate restore`.

use std::path::PathBuf;

use clap::{
    ArgGroup, Args, ValueEnum,
    builder::{PossibleValuesParser, TypedValueParser},
    value_parser,
};
use cli_support::args::{Connection, units};
use repository::BackupId;
use types::{contract::KeyHash, limits::SHARDS_MAX};

use super::RepositoryAccess;

const TIMEOUT_HELP: &str =
    "Give up a request after this many milliseconds, but not before a minute has passed";

/// The place of a backup: a file, or a repository.
#[derive(Clone, Debug, Args)]
pub struct BackupLocation {
    /// The file; `-` reads standard input
    #[arg(required_unless_present = "from")]
    pub file: Option<PathBuf>,
    /// Read the newest backup of this repository: a directory, or s3://BUCKET/PATH
    #[arg(long, value_name = "REPOSITORY", conflicts_with = "file")]
    pub from: Option<String>,
    /// Read the last backup that began at or before this time: 2026-03-01T12:00:00Z, or `2h ago`
    #[arg(long, value_name = "TIME", value_parser = units::time_ms, requires = "from", conflicts_with = "file")]
    pub at: Option<u64>,
    /// Read this backup; `quorate repository list` shows the IDs
    #[arg(long, value_name = "ID", requires = "from", conflicts_with_all = ["file", "at"])]
    pub id: Option<BackupId>,
    /// Choose only among the backups of this cluster; `quorate repository list` shows the clusters
    #[arg(long, value_name = "ID", requires = "from", conflicts_with_all = ["file", "id"])]
    pub cluster: Option<types::ClusterId>,
    /// Decrypt the backup with a secret key from this file, as `age-keygen` writes it
    #[arg(long, value_name = "FILE")]
    pub identity: Option<PathBuf>,
    /// Access to the repository.
    #[command(flatten)]
    pub access: RepositoryAccess,
}

/// The nodes that must confirm a backup.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub enum BackupRead {
    /// A majority confirms that no acknowledged write is missing
    Strong,
    /// One node sends its own copy, which may lack acknowledged writes
    Eventual,
}

/// `quorate backup`.
#[derive(Clone, Debug, Args)]
#[command(
    mut_arg("file", |file| file.required_unless_present("to").help("The file; `-` writes to standard output")),
    mut_arg("from", |from| from.requires("check").help("With --check: verify the newest backup of this repository")),
    mut_arg("identity", |identity| identity.requires("check")),
    mut_arg("keyspace", |keyspace| keyspace.default_value("").hide_default_value(true).help("Only this keyspace [default: all]")),
    mut_arg("timeout_ms", |timeout| timeout.help(TIMEOUT_HELP).hide_default_value(true)),
    after_help = "\
Examples:
  quorate backup cluster.qbk                       all keyspaces, streams and users, while in use
  quorate backup orders.qbk --keyspace orders
  quorate backup - | ssh vault 'cat > cluster.qbk'
  quorate backup --to s3://backups/orders          store only the segments that the repository lacks
  quorate backup rest.qbk --partial                during an outage: the shards that still work
  quorate backup last.qbk --read eventual          from the last running node
  quorate backup last.qbk --data-dir node-0        from a stopped node
  quorate backup --check cluster.qbk               verify a file, and list its contents

The file gets its name when it is complete. It contains password hashes, and only its owner can read it. The command \
names the data that it omits, and exits with code 1 unless your options leave that data out. \
docs/operating/backup.md lists the contents of a backup."
)]
pub struct Backup {
    /// The file to write, or the backup to verify.
    #[command(flatten)]
    pub location: BackupLocation,
    /// Add the backup to this repository: a directory, or s3://BUCKET/PATH
    #[arg(long, value_name = "REPOSITORY", conflicts_with_all = ["file", "from", "at", "id", "cluster", "identity"])]
    pub to: Option<String>,
    /// Do not read the pieces that this backup shares with earlier backups. Only `quorate repository check` then finds
    /// their damage
    #[arg(long, requires = "to", conflicts_with_all = ["file", "from"])]
    pub trust_repository: bool,
    /// Encrypt the backup for this public key of age. Repeat the option for several keys
    #[arg(long, value_name = "KEY", conflicts_with_all = ["from", "identity"])]
    pub recipient: Vec<String>,
    /// Whether the backup needs a majority [default: strong]
    #[arg(long, value_enum, value_name = "LEVEL", conflicts_with_all = ["from", "identity"])]
    pub read: Option<BackupRead>,
    /// Read the data directory of a stopped node instead of a cluster. The directory is not changed
    #[arg(long, value_name = "DIR", conflicts_with_all = ["read", "from", "identity"])]
    pub data_dir: Option<PathBuf>,
    /// Save the data that is available, and name the rest, instead of failing. With --check: accept missing shards
    #[arg(long)]
    pub partial: bool,
    /// Verify a backup instead, and list its contents. Needs no cluster
    #[arg(long, conflicts_with_all = ["to", "recipient", "read", "data_dir"])]
    pub check: bool,
    /// Connection to the cluster.
    #[command(flatten)]
    pub connection: Connection,
}

/// A kind of data that a move to other shards can drop. Its help text is the consequence of dropping it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub enum Unmovable {
    /// A retry of an earlier request takes effect again
    IdempotencyKeys,
    /// Leased keys are missing, and all locks are free
    Leases,
    /// All records, offsets, jobs and schedules are missing; unfinished runs continue once their workers start again
    Streams,
    /// Pending and held writes are never applied, and outcomes are unknown
    ProvisionalWrites,
    /// The amounts stay subtracted from their counters
    Reservations,
    /// The list of superseded writes is empty
    SupersededWrites,
}

pub(super) fn key_hash() -> impl TypedValueParser<Value = KeyHash> {
    PossibleValuesParser::new(KeyHash::ALL.iter().map(|hash| hash.name())).map(|name| {
        *KeyHash::ALL.iter().find(|hash| hash.name() == name).expect("the name is from this list")
    })
}

/// `quorate restore`.
#[derive(Clone, Debug, Args)]
#[command(
    group(ArgGroup::new("sharding").args(["shards", "hash"]).multiple(true)),
    mut_arg("keyspace", |keyspace| keyspace.default_value("").hide_default_value(true).help("Only this keyspace of the backup [default: all]")),
    mut_arg("timeout_ms", |timeout| timeout.help(TIMEOUT_HELP).hide_default_value(true)),
    after_help = "\
Examples:
  quorate restore cluster.qbk                      into a new cluster, of any number of nodes
  quorate restore cluster.qbk --keyspace orders --as orders-monday
  quorate restore orders.qbk --keyspace orders --shards 12 --replace
  quorate restore --from /srv/backups --at '2h ago' --identity backup.key
  quorate restore cluster.qbk --replace --replace-users
  quorate restore cluster.qbk --dry-run            verify the file, and list its contents

The whole backup is verified before anything is changed. Keyspaces that already have keys, or streams of the backup, \
are rejected unless --replace is given. To continue an interrupted restore, run the same command again."
)]
pub struct Restore {
    /// The backup.
    #[command(flatten)]
    pub location: BackupLocation,
    /// Restore the keyspace under this name
    #[arg(long = "as", value_name = "NAME", requires = "keyspace")]
    pub name: Option<String>,
    /// Spread the keys of --keyspace over this many shards [default: as in the backup]
    #[arg(long, value_name = "N", value_parser = value_parser!(u32).range(1..=i64::from(SHARDS_MAX)))]
    pub shards: Option<u32>,
    /// Select the shard of each key with this hash [default: slots after one shard, otherwise as in the backup]
    #[arg(long, value_parser = key_hash())]
    pub hash: Option<KeyHash>,
    /// With --shards or --hash: omit these kinds of data. The last three cannot move
    #[arg(long, value_enum, value_name = "KINDS", value_delimiter = ',', requires = "sharding")]
    pub drop: Vec<Unmovable>,
    /// Replace keys, contracts, streams and consumer groups. Streams and groups that the backup lacks stay
    #[arg(long)]
    pub replace: bool,
    /// Accept a backup that lacks shards, from `quorate backup --partial`. These shards stay empty
    #[arg(long)]
    pub partial: bool,
    /// Accept a backup without a cut, which may have half a transaction across shards
    #[arg(long)]
    pub accept_partial: bool,
    /// Leave the users, roles, tokens, protections and enforcement of all APIs as they are
    #[arg(long)]
    pub keep_users: bool,
    /// Replace the cluster's users, roles and tokens by those of the backup. This also brings back the credentials and
    /// rights that were withdrawn after the backup
    #[arg(long, conflicts_with = "keep_users")]
    pub replace_users: bool,
    /// If a keyspace gets new shards, do not wait for the standby nodes' copy; a promotion until then loses its data
    #[arg(long)]
    pub without_standby: bool,
    /// Verify the backup and list its contents, but change nothing. Needs no cluster
    #[arg(long)]
    pub dry_run: bool,
    /// Connection to the cluster.
    #[command(flatten)]
    pub connection: Connection,
}
