//! The command line as types: every command, every flag, and the text that `--help` shows.

mod backup;
mod bench;
mod chaos;
mod check;
mod cluster;
mod conflicts;
mod connection;
mod data;
mod given;
mod kafka;
mod keyspace;
mod leading;
mod lease;
mod login;
mod lost;
mod mcp;
mod migrate;
mod names;
mod node;
mod permissions;
mod plan;
pub mod provisional;
mod recover;
mod repository;
mod rewind;
pub mod stream;
mod style;
mod txn;
pub mod units;
mod upgrade;
mod users;
pub mod value;
mod watch;

use std::{ffi::OsStr, os::unix::ffi::OsStrExt};

pub use backup::{Backup, BackupLocation, BackupRead, Restore};
pub use bench::{Bench, BenchCommand, Failover, Target, Workload};
pub use chaos::{ChaosArgs, ChaosCommand, ChaosDoor, ChaosLinks, ChaosRun};
pub use check::Check;
pub use cluster::{
    DEV_HTTP_PORT_MAX, DEV_NODES_MAX, Dev, DevCommand, DevRemove, ETCD_PORT_OFFSET, KAFKA_PORT_OFFSET,
    PEER_PORT_OFFSET, REDIS_PORT_OFFSET, Server,
};
pub use conflicts::Conflicts;
pub use connection::{Connection, DEV_HTTP_PORT, dev_endpoint};
pub use data::{Change, Delete, Export, Get, Import, List, Put, ReadOptions, WriteOptions};
pub use given::{GivenOptions, IgnoredOption};
pub use kafka::{KafkaArgs, KafkaCommand, KafkaUserCommand};
pub use keyspace::{Alter, Apply, Create, DeleteKeyspace, KeyspaceArgs, KeyspaceCommand, NamedKeyspace};
pub use leading::behind_command;
pub use lease::{
    Campaign, ElectionArgs, ElectionCommand, Grant, LeaseArgs, LeaseCommand, Leases, Lock, LockedCommand,
    NamedLease, Observe, Proclaim, Resign,
};
pub use login::{Credential, LOGIN_ADVICE, without_alias};
pub use lost::LostWrites;
pub use mcp::Mcp;
pub use migrate::{EtcdConnection, Migrate};
pub use names::{CHANNELS, SelectedNames};
pub use node::{
    AddNode, Certificates, ChangeOptions, ClientAddresses, ListNodes, NodeArgs, NodeCommand, PrepareNode,
    PromoteNode, Rebuild, RemoveNode, ReplaceNode, UpdateNode,
};
pub use permissions::{AccessCommand, Audit, CheckAccess, EnableAccess, RoleCommand, RoleGrant, SetRole};
pub use plan::Plan;
pub use recover::{RecoverArgs, RecoverCommand};
pub use repository::{
    CheckRepository, PruneRepository, RepositoryAccess, RepositoryArgs, RepositoryCommand, RepositoryLocation,
};
pub use rewind::Rewind;
pub use txn::{Pipeline, Txn};
pub use upgrade::{UpgradeArgs, UpgradeCommand};
pub use users::{CreateToken, Named, OfUser, SetUser, TokenCommand, UserCommand, UserFields, UserRoles};
pub use value::ValueArgs;
pub use watch::{Compact, Watch};

use clap::{Args, Parser, Subcommand};
use clap_complete::Shell;

/// Quorate: a replicated data store that states every guarantee it gives, and keeps it.
#[derive(Debug, Parser)]
#[command(
    name = "quorate",
    version,
    styles = style::STYLES,
    max_term_width = 100,
    subcommand_required = true,
    arg_required_else_help = true,
    after_help = "\
Examples:
  quorate dev                          three nodes on this machine
  quorate put greeting hello           write, durable on a majority
  quorate get greeting                 read it back, linearizable
  quorate status                       who leads, who lags
  quorate --endpoints URL,URL status   another cluster; options for it may also follow the command

Durations and sizes may have units: --timeout-ms 5s, --retention-s 7d, --quota-bytes 1GiB.

Exit codes: 0 done, 1 failed, 2 wrong usage, 3 key not found, 4 conflict, 5 no quorum or no response,
7 accepted only provisionally."
)]
pub struct Cli {
    /// The subcommand.
    #[command(subcommand)]
    pub command: Command,
    /// Print JSON for programs: results on standard output, an error as one object on standard error.
    #[arg(long, global = true)]
    pub json: bool,
}

/// All commands.
#[derive(Debug, Subcommand)]
pub enum Command {
    /// Run a cluster on this machine, each node in its own process.
    Dev(Dev),
    /// Run one node, as on each machine of a real deployment.
    Server(Server),
    /// Write a value.
    Put(Put),
    /// Read a value.
    Get(Get),
    /// Delete a key.
    Delete(Delete),
    /// List keys in order.
    List(List),
    /// Create, show, list, alter and delete keyspaces with their contracts.
    Keyspace(KeyspaceArgs),
    /// Create the keyspaces in a file of contracts.
    Apply(Apply),
    /// Predict the effects of lost, partitioned, slow, added or removed nodes, and the remaining fault tolerance.
    Plan(Plan),
    /// Run a transaction: compare keys, then apply one of two lists of operations atomically.
    Txn(Txn),
    /// Read keys, then the keys that their values name, in one round trip.
    Pipeline(Pipeline),
    /// Print every change of a key, or of all keys with a prefix, as it happens.
    Watch(Watch),
    /// Compact a keyspace's history up to a revision.
    Compact(Compact),
    /// Give keys their values of an earlier time or revision, as new writes.
    Rewind(Rewind),
    /// Return the space of deleted keys to the nodes' file systems.
    #[command(after_help = "\
Examples:
  quorate defragment
  quorate defragment --endpoints http://10.0.0.1:7400

Every node does this automatically when two thirds of its state file are unused. Old versions of keys use
space until their history is compacted: see `quorate compact`.")]
    Defragment(StatusArgs),
    /// List writes that were acknowledged early and did not survive a failover.
    LostWrites(LostWrites),
    /// List, add, remove and replace the cluster's nodes.
    Node(NodeArgs),
    /// Continue with the surviving nodes after a majority of the disks is lost.
    Recover(RecoverArgs),
    /// List superseded writes of a leaderless keyspace, which reads do not return.
    Conflicts(Conflicts),
    /// Show, list, watch and decide writes that were accepted without a majority.
    Provisional(provisional::ProvisionalArgs),
    /// List, undo and acknowledge provisional writes that were not simply applied.
    Differences(provisional::DifferencesArgs),
    /// Grant, keep alive, show, list and revoke leases.
    Lease(LeaseArgs),
    /// Run a command while holding a lock.
    Lock(Lock),
    /// Campaign for leadership in an election, and observe the leader.
    Election(ElectionArgs),
    /// Change and read counters, sets, maps and sorted sets.
    Value(ValueArgs),
    /// Append to and read ordered streams, and manage their consumer groups.
    Stream(stream::StreamArgs),
    /// Store a directory tree: every file, link and empty directory.
    Import(Import),
    /// Write a stored directory tree back to disk, or export the keyspace as a snapshot for etcd.
    Export(Export),
    /// Save keys, streams and users to a file or a repository, while they are in use.
    Backup(Backup),
    /// Restore a backup, into this or another cluster.
    Restore(Restore),
    /// List, check and prune the backups in a directory or in S3.
    Repository(RepositoryArgs),
    /// Migrate from a running etcd: copy its keys and leases, follow its changes, cut over.
    Migrate(Migrate),
    /// Show every node: role, term, commit and applied index, lag.
    #[command(after_help = "\
Examples:
  quorate status
  quorate status --json | jq .leader
  quorate status --endpoints http://10.0.0.1:7400,http://10.0.0.2:7400

Degraded nodes, pending provisional writes and differences of all keyspaces follow the table.
Exit code 0 if a leader with a quorum is known, 5 otherwise.")]
    Status(StatusArgs),
    /// Add, change and remove the users of all APIs.
    #[command(
        subcommand,
        after_help = "\
Examples:
  quorate role grant shop read,write --keyspace default --prefix shop/
  quorate user add ann --role shop --password-file ann.pw
  quorate get shop/cart --user ann --password-file ann.pw
  quorate user remove ann

A user has credentials and roles, and a role has grants. `quorate access --help` shows how to begin."
    )]
    User(UserCommand),
    /// Grant and revoke permissions, which users get through roles.
    #[command(
        subcommand,
        after_help = "\
Examples:
  quorate role grant shop read,write --keyspace default --prefix shop/
  quorate user grant ann shop
  quorate role show shop

Grants only add up: there are no deny rules. `quorate role grant --help` lists the actions."
    )]
    Role(RoleCommand),
    /// Create, list and revoke the API tokens of users.
    #[command(subcommand)]
    Token(TokenCommand),
    /// Turn on access control, check a permission, or recover a lost administrator.
    #[command(
        subcommand,
        after_help = "\
Examples:
  quorate user add admin --role root --password-file admin.pw
  quorate token create --user admin > admin.token
  export QUORATE_TOKEN_FILE=$PWD/admin.token
  quorate access enable                      lists the clients that it would lock out
  quorate access enable --reject-unknown     continues

docs/operating/security.md leads to a secure cluster."
    )]
    Access(AccessCommand),
    /// Show the user that you log in as, with the user's roles and grants.
    #[command(after_help = "\
Examples:
  quorate whoami --token-file ann.token
  quorate whoami --user ann --password-file ann.pw")]
    Whoami(StatusArgs),
    /// Print the audit log: who changed or was denied what.
    Audit(Audit),
    /// Manage the users of the Kafka API.
    Kafka(KafkaArgs),
    /// Show, hold or finalize an upgrade to a newer release.
    Upgrade(UpgradeArgs),
    /// Show requests that clients could save: repeated reads of unchanged data, and reads that one request could
    /// combine.
    #[command(after_help = "\
Examples:
  quorate ledger
  quorate ledger --json | jq '.nodes[].clients[] | select(.repeated_reads > 100)'

docs/concepts/agents.md explains the output.")]
    Ledger(StatusArgs),
    /// Offer the cluster as tools to an agent, with the Model Context Protocol.
    Mcp(Mcp),
    /// Measure the speed of durable writes and strong reads, or of a failover.
    Bench(Bench),
    /// Check a recorded history of this or another system.
    Check(Check),
    /// Inject faults into a cluster of real processes while clients work, and check their histories.
    Chaos(ChaosArgs),
    /// Explain an error code: its meaning, whether to retry, and the next step.
    #[command(after_help = "Examples:\n  quorate explain NO_QUORUM")]
    Explain(Explain),
    /// Print the version.
    Version,
    /// Print a completion script for your shell.
    #[command(after_help = "\
Examples:
  quorate completions bash > ~/.local/share/bash-completion/completions/quorate
  quorate completions fish > ~/.config/fish/completions/quorate.fish")]
    Completions(Completions),
}

/// `quorate status`.
#[derive(Debug, Args)]
pub struct StatusArgs {
    /// Connection to the cluster.
    #[command(flatten)]
    pub connection: Connection,
}

/// `quorate explain`.
#[derive(Debug, Args)]
pub struct Explain {
    /// The code, as in an error message. Without it, all codes are listed.
    pub code: Option<String>,
}

/// `quorate completions`.
#[derive(Debug, Args)]
pub struct Completions {
    /// The shell.
    pub shell: Shell,
}

/// The bytes of an argument, whatever its encoding.
pub fn bytes_of(text: &OsStr) -> Vec<u8> {
    text.as_bytes().to_vec()
}

#[cfg(test)]
mod tests;
