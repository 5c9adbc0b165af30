//! The command line as types: the commands, their flags, and the text that `--help` shows. A command with a crate of
//! its own has its flags there.

mod chaos;
mod check;
mod cluster;
mod conflicts;
mod data;
pub mod delayed;
mod events;
mod fence;
pub mod flow;
mod given;
mod guesses;
mod help;
mod issuers;
pub mod jobs;
mod kafka;
mod keyspace;
mod lab;
mod leading;
mod lease;
mod names;
mod node;
mod permissions;
mod placer;
mod plan;
mod probe;
pub mod provisional;
mod recover;
pub mod runs;
pub mod schedule;
pub mod slow;
mod standby;
pub mod stream;
mod style;
mod top;
mod txn;
mod upgrade;
mod users;
pub mod value;
mod verify;
mod watch;

pub use chaos::{ChaosArgs, ChaosCommand, ChaosDoor, ChaosLinks, ChaosRun, ChaosSwarm};
pub use check::Check;
pub use cli_support::args::*;
pub use cluster::{Dev, DevAdd, DevCommand, DevRemove, Server};
pub use conflicts::Conflicts;
pub use data::{Change, Delete, Get, List, Put, ReadOptions, WriteOptions};
pub use events::Events;
pub use fence::check_fence;
pub use given::GivenOptions;
pub use guesses::meant_command;
pub use help::with_grouped_help;
pub use issuers::{AddIssuer, BindRole, IssuerCommand, LogIn, NamedBinding};
pub use kafka::{KafkaArgs, KafkaCommand, KafkaUserCommand};
pub use keyspace::{Alter, Apply, Create, DeleteKeyspace, KeyspaceArgs, KeyspaceCommand, NamedKeyspace};
pub use lab::{LAB_DIR, LabArgs, LabCheck, LabClock, LabCommand, LabCut, LabHeal, LabNode, LabSlow, LabWait};
pub use leading::behind_command;
pub use lease::{
    Campaign, ElectionArgs, ElectionCommand, Grant, LeaseArgs, LeaseCommand, Leases, Lock, LockedCommand,
    NamedLease, Observe, Proclaim, Resign,
};
pub use names::{CHANNELS, SelectedNames};
pub use node::{
    AddNode, Certificates, ChangeOptions, ClientAddresses, ListNodes, NodeArgs, NodeCommand, PrepareNode,
    PromoteNode, Rebuild, RemoveNode, ReplaceNode, ResizeNodes, UpdateNode,
};
pub use permissions::{AccessCommand, Audit, CheckAccess, EnableAccess, RoleCommand, RoleGrant, SetRole};
pub use placer::{LeadIn, NamedShard, PlaceKeyspace, PlacerCommand, ShardCommand, ShowPlacer};
pub use plan::Plan;
pub use probe::Probe;
pub use recover::{RecoverArgs, RecoverCommand, RecoverRun, RecoveryConsent};
pub use standby::{StandbyArgs, StandbyCommand, SwitchSides};
pub use top::Top;
pub use txn::{Pipeline, Txn};
pub use upgrade::{UpgradeArgs, UpgradeCommand};
pub use users::{CreateToken, Named, OfUser, SetUser, TokenCommand, UserCommand, UserFields, UserRoles};
pub use value::ValueArgs;
pub use verify::Verify;
pub use watch::{Compact, Watch};

use backup_commands::args::{Backup, LostWrites, Reapply, RepositoryArgs, Restore, Rewind};
use bench::Bench;
use clap::{Args, Parser, Subcommand};
use clap_complete::Shell;
use help::Purpose;
use mcp::Mcp;
use transfer::{Export, Import, Migrate};

/// Quorate: a replicated data store that states every guarantee it gives, and keeps it.
#[derive(Debug, Parser)]
#[command(
    name = "quorate",
    version,
    styles = style::STYLES,
    max_term_width = help::COLUMNS_MAX,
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

Exit codes: 0 done, 1 failed, 2 wrong usage, 3 key not found, 4 conflict, \
5 no quorum or no response, 6 lock lost, 7 accepted only provisionally, 8 cluster split."
)]
pub struct Cli {
    /// The subcommand.
    #[command(subcommand)]
    pub command: Command,
    /// Print JSON for programs: results on standard output, an error as one object on standard error.
    #[arg(long, global = true)]
    pub json: bool,
}

/// All commands. `display_order` names a command's group in the help, where a group's commands keep this order.
#[derive(Debug, Subcommand)]
pub enum Command {
    /// Run a cluster on this machine, each node in its own process.
    #[command(display_order = Purpose::Start)]
    Dev(Dev),
    /// Break a local cluster on purpose, and learn from it in ten lessons.
    #[command(display_order = Purpose::Start)]
    Lab(LabArgs),
    /// Run one node, as on each machine of a real deployment.
    #[command(display_order = Purpose::Cluster)]
    Server(Server),
    /// Write a value.
    #[command(display_order = Purpose::Start)]
    Put(Put),
    /// Read a value.
    #[command(display_order = Purpose::Start)]
    Get(Get),
    /// Delete a key.
    #[command(display_order = Purpose::Data)]
    Delete(Delete),
    /// List keys in order.
    #[command(display_order = Purpose::Data)]
    List(List),
    /// Create, show, list, alter and delete keyspaces with their contracts.
    #[command(display_order = Purpose::Keyspaces)]
    Keyspace(KeyspaceArgs),
    /// Create the keyspaces in a file of contracts.
    #[command(display_order = Purpose::Keyspaces)]
    Apply(Apply),
    /// Predict the effects of lost, partitioned, slow, added or removed nodes, and the remaining fault tolerance.
    #[command(display_order = Purpose::Cluster)]
    Plan(Plan),
    /// Show the busiest keys, shards and users, and the largest keys.
    #[command(display_order = Purpose::Cluster)]
    Top(Top),
    /// Run a transaction: compare keys, then apply one of two lists of operations atomically.
    #[command(display_order = Purpose::Data)]
    Txn(Txn),
    /// Read keys, then the keys that their values name, in one round trip.
    #[command(display_order = Purpose::Data)]
    Pipeline(Pipeline),
    /// Print every change of a key, or of all keys with a prefix, as it happens.
    #[command(display_order = Purpose::Data)]
    Watch(Watch),
    /// Compact a keyspace's history up to a revision.
    #[command(display_order = Purpose::Keyspaces)]
    Compact(Compact),
    /// Give keys their values of an earlier time or revision, as new writes.
    #[command(display_order = Purpose::Keyspaces)]
    Rewind(Rewind),
    /// Return the space of deleted keys to the nodes' file systems.
    #[command(after_help = "\
Examples:
  quorate defragment
  quorate defragment --endpoints http://10.0.0.1:7400

Every node does this automatically when two thirds of its state file are unused. Old versions of keys use \
space until their history is compacted: see `quorate compact`.")]
    #[command(display_order = Purpose::Cluster)]
    Defragment(StatusArgs),
    /// List acknowledged writes that a failover or a recovery has lost.
    #[command(display_order = Purpose::Conflicts)]
    LostWrites(LostWrites),
    /// Write the keys and records again that a recovery has lost.
    #[command(display_order = Purpose::Conflicts)]
    Reapply(Reapply),
    /// List, add, remove and replace the cluster's nodes.
    #[command(display_order = Purpose::Cluster)]
    Node(NodeArgs),
    /// Move the cluster to its standby nodes in another region.
    #[command(display_order = Purpose::Cluster)]
    Standby(StandbyArgs),
    /// Show or hold the placer, which spreads the shards of balanced keyspaces, and choose the leaders' zones.
    #[command(
        subcommand,
        after_help = "\
Examples:
  quorate placer show
  quorate placer hold
  quorate placer release
  quorate placer lead-in orders eu-west-1a

During a hold, moves under way continue, but no replica is repaired and no leaving node is emptied."
    )]
    #[command(display_order = Purpose::Cluster)]
    Placer(PlacerCommand),
    /// Choose the nodes or the leader of one shard of a balanced keyspace.
    #[command(
        subcommand,
        after_help = "\
Examples:
  quorate shard move 4 --keyspace orders --from 1 --to 5 --wait
  quorate shard lead 4 --keyspace orders --node 5
  quorate shard unpin 4 --keyspace orders

The placer repairs a pinned shard, but does not balance it."
    )]
    #[command(display_order = Purpose::Cluster)]
    Shard(ShardCommand),
    /// Continue with the surviving nodes after a majority of the disks is lost.
    #[command(display_order = Purpose::Cluster)]
    Recover(RecoverArgs),
    /// List values of a leaderless keyspace that lost to a concurrent write.
    #[command(display_order = Purpose::Conflicts)]
    Conflicts(Conflicts),
    /// Follow and decide writes that a degraded node accepted without a majority.
    #[command(display_order = Purpose::Conflicts)]
    Provisional(provisional::ProvisionalArgs),
    /// Undo or acknowledge provisional writes that met a change of the majority.
    #[command(display_order = Purpose::Conflicts)]
    Differences(provisional::DifferencesArgs),
    /// Grant, keep alive, show, list and revoke leases.
    #[command(display_order = Purpose::Coordination)]
    Lease(LeaseArgs),
    /// Run a command while holding a lock.
    #[command(display_order = Purpose::Coordination)]
    Lock(Lock),
    /// Campaign for leadership in an election, and observe the leader.
    #[command(display_order = Purpose::Coordination)]
    Election(ElectionArgs),
    /// Change and read counters, sets, maps and sorted sets.
    #[command(display_order = Purpose::Data)]
    Value(ValueArgs),
    /// Append to and read ordered streams, and manage their consumer groups.
    #[command(display_order = Purpose::Data)]
    Stream(stream::StreamArgs),
    /// Count, list, limit, retry and cancel the jobs of a shared group.
    #[command(display_order = Purpose::Data)]
    Jobs(jobs::JobsArgs),
    /// Start, follow and mend the runs of durable functions.
    #[command(display_order = Purpose::Data)]
    Runs(runs::RunsArgs),
    /// List, move and cancel the records that wait for their time.
    #[command(display_order = Purpose::Data)]
    Delayed(delayed::DelayedArgs),
    /// Append a record at each time of an interval or a cron expression.
    #[command(display_order = Purpose::Data)]
    Schedule(schedule::ScheduleArgs),
    /// Store a directory tree: every file, link and empty directory.
    #[command(display_order = Purpose::Backups)]
    Import(Import),
    /// Write a stored directory tree back to disk, or export the keyspace as a snapshot for etcd.
    #[command(display_order = Purpose::Backups)]
    Export(Export),
    /// Save keys, streams and users to a file or a repository, while they are in use.
    #[command(display_order = Purpose::Backups)]
    Backup(Backup),
    /// Restore a backup, into this or another cluster.
    #[command(display_order = Purpose::Backups)]
    Restore(Restore),
    /// List, check and prune the backups in a directory or in S3.
    #[command(display_order = Purpose::Backups)]
    Repository(RepositoryArgs),
    /// Migrate from a running etcd or Redis: copy its data, and compare both sides.
    #[command(display_order = Purpose::Backups)]
    Migrate(Migrate),
    /// Show every node: role, term, commit and applied index, lag.
    #[command(after_help = "\
Examples:
  quorate status
  quorate status --json | jq .leader
  quorate status --endpoints http://10.0.0.1:7400,http://10.0.0.2:7400

The table describes the keyspace of --keyspace: a leader leads one of its shards, the lag is the largest in any shard, \
and the term and the indexes are those of its first shard. Failing shards and warnings follow the table. \
For all keyspaces, read .health.state of --json.

Exit codes: 0 each shard of that keyspace is served, 1 no node that answers has the keyspace, \
5 a shard is not served, or every node denies the request, 8 the cluster is split into two sides.")]
    #[command(display_order = Purpose::Start)]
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
    #[command(display_order = Purpose::Access)]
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
    #[command(display_order = Purpose::Access)]
    Role(RoleCommand),
    /// Create, list and revoke the API tokens of users.
    #[command(subcommand)]
    #[command(display_order = Purpose::Access)]
    Token(TokenCommand),
    /// Let the tokens of OpenID Connect or Kubernetes log in.
    #[command(
        subcommand,
        after_help = "\
Examples:
  quorate issuer add corp --url https://login.example.com \\
    --audience quorate-prod --client-id quorate-prod
  quorate role bind operators --issuer corp --claim groups=sre
  quorate issuer check --token-file pod.token

docs/operating/identity.md covers people, pods and each API's clients."
    )]
    #[command(display_order = Purpose::Access)]
    Issuer(IssuerCommand),
    /// Log in at an issuer with a browser, and save the token for these endpoints.
    #[command(after_help = "\
Examples:
  quorate login corp

Later commands send the token until it expires, unless they name another credential.")]
    #[command(display_order = Purpose::Access)]
    Login(LogIn),
    /// Delete the token that `quorate login` has saved for these endpoints, and revoke its renewal.
    #[command(display_order = Purpose::Access)]
    Logout(Connection),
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
    #[command(display_order = Purpose::Access)]
    Access(AccessCommand),
    /// Show the user that you log in as, with the user's roles and grants.
    #[command(after_help = "\
Examples:
  quorate whoami --token-file ann.token
  quorate whoami --user ann --password-file ann.pw")]
    #[command(display_order = Purpose::Access)]
    Whoami(StatusArgs),
    /// Print the audit log: who changed or was denied what.
    #[command(display_order = Purpose::Access)]
    Audit(Audit),
    /// Manage the users of the Kafka API.
    #[command(display_order = Purpose::Access)]
    Kafka(KafkaArgs),
    /// Show past elections, silent nodes, degraded replicas, full disks, moves and upgrades.
    #[command(display_order = Purpose::Cluster)]
    Events(Events),
    /// List recent slow requests, and where their time went.
    #[command(display_order = Purpose::Cluster)]
    Slow(slow::SlowArgs),
    /// Show, hold or finalize an upgrade to a newer release.
    #[command(display_order = Purpose::Cluster)]
    Upgrade(UpgradeArgs),
    /// Show requests that clients could save: repeated reads of unchanged data, and reads that one request could
    /// combine.
    #[command(after_help = "\
Examples:
  quorate ledger
  quorate ledger --json | jq '.nodes[].clients[] | select(.repeated_reads > 100)'

docs/reference/agents.md explains the output.")]
    #[command(display_order = Purpose::Testing)]
    Ledger(StatusArgs),
    /// Offer the cluster as tools to an agent, with the Model Context Protocol.
    #[command(display_order = Purpose::Tools)]
    Mcp(Mcp),
    /// Measure the speed of durable writes and strong reads, or of a failover.
    #[command(display_order = Purpose::Testing)]
    Bench(Bench),
    /// Send reads, and show each attempt, backoff and circuit breaker of the client.
    #[command(display_order = Purpose::Testing)]
    Probe(Probe),
    /// Test the guarantees of a running cluster in one keyspace, and measure its availability.
    #[command(display_order = Purpose::Testing)]
    Verify(Verify),
    /// Check a recorded history of this or another system.
    #[command(display_order = Purpose::Testing)]
    Check(Check),
    /// Inject faults into a cluster of real processes while clients work, and check their histories.
    #[command(display_order = Purpose::Testing)]
    Chaos(ChaosArgs),
    /// Explain an error code: its meaning, whether to retry, and the next step.
    #[command(after_help = "Examples:\n  quorate explain NO_QUORUM")]
    #[command(display_order = Purpose::Tools)]
    Explain(Explain),
    /// Print the version.
    #[command(display_order = Purpose::Tools)]
    Version,
    /// Print a completion script for your shell.
    #[command(after_help = "\
Examples:
  quorate completions bash > ~/.local/share/bash-completion/completions/quorate
  quorate completions fish > ~/.config/fish/completions/quorate.fish")]
    #[command(display_order = Purpose::Tools)]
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

#[cfg(test)]
mod tests;
