//! Flags of the commands about leases, locks and elections.

use std::ffi::OsString;

use clap::{Args, Subcommand};
use quorate::api::leases::LeaseId;
use types::limits::{LEASE_TTL_MS_MAX, LEASE_TTL_MS_MIN};

use super::{Connection, WriteOptions, units};

/// `quorate lease`.
#[derive(Clone, Debug, Args)]
pub struct LeaseArgs {
    /// The subcommand.
    #[command(subcommand)]
    pub command: LeaseCommand,
}

/// Subcommands of `quorate lease`.
#[derive(Clone, Debug, Subcommand)]
pub enum LeaseCommand {
    /// Grant a lease.
    #[command(after_help = "\
Examples:
  quorate lease grant --ttl-ms 10000
  lease=$(quorate lease grant --ttl-ms 10000 --json | jq -r .id)
  quorate put services/a 10.0.0.1 --lease $lease     removed when the lease ends

The lease expires after this time, counted from the start of the command, unless it is kept alive.")]
    Grant(Grant),
    /// Renew a lease for its whole time to live.
    #[command(after_help = "\
Examples:
  quorate lease keep-alive 4000000000000123

Exit code 3 if the lease does not exist.")]
    KeepAlive(NamedLease),
    /// End a lease, and remove its keys.
    #[command(after_help = "Examples:\n  quorate lease revoke 4000000000000123")]
    Revoke(NamedLease),
    /// Show a lease: its remaining time, and its keys.
    #[command(after_help = "Examples:\n  quorate lease show 4000000000000123")]
    Show(NamedLease),
    /// List all leases of a keyspace, or of one of its shards.
    #[command(
        after_help = "Examples:\n  quorate lease list\n  quorate lease list --json | jq -r '.leases[].id'"
    )]
    List(Leases),
}

/// `quorate lease grant`.
#[derive(Clone, Debug, Args)]
pub struct Grant {
    /// Time to live without keep-alives, in milliseconds
    #[arg(long, value_name = "MS", default_value_t = 10_000, value_parser = units::milliseconds(LEASE_TTL_MS_MIN..=LEASE_TTL_MS_MAX))]
    pub ttl_ms: u64,
    /// Id of the lease, in hexadecimal [default: chosen by the store]
    #[arg(long, value_name = "LEASE")]
    pub id: Option<LeaseId>,
    /// In a keyspace with several shards: a key, or a tag as in {order-17}, in whose shard the lease is cheapest
    #[arg(long, value_name = "KEY", default_value = "")]
    pub beside: String,
    /// Connection to the cluster.
    #[command(flatten)]
    pub connection: Connection,
}

/// Arguments for one lease.
#[derive(Clone, Debug, Args)]
pub struct NamedLease {
    /// The lease, in hexadecimal
    pub lease: LeaseId,
    /// Connection to the cluster.
    #[command(flatten)]
    pub connection: Connection,
}

/// `quorate lease list`.
#[derive(Clone, Debug, Args)]
pub struct Leases {
    /// Only this shard [default: all]
    #[arg(long, value_name = "N")]
    pub shard: Option<u32>,
    /// Connection to the cluster.
    #[command(flatten)]
    pub connection: Connection,
}

/// The command that runs under a lock, and how it ends.
#[derive(Clone, Debug, Args)]
pub struct LockedCommand {
    /// Time to live of the lock's lease, in milliseconds; it is renewed three times in that time
    #[arg(long, value_name = "MS", default_value_t = 10_000, value_parser = units::milliseconds(1_000..=LEASE_TTL_MS_MAX))]
    pub ttl_ms: u64,
    /// Give up waiting after this many milliseconds [default: wait without limit]
    #[arg(long, value_name = "MS", value_parser = units::milliseconds(units::ANY))]
    pub wait_ms: Option<u64>,
    /// Milliseconds between the signals TERM and KILL to the command after the lock was lost
    #[arg(long, value_name = "MS", default_value_t = 5_000, value_parser = units::milliseconds(units::ANY))]
    pub grace_ms: u64,
    /// The command and its arguments, after `--`
    #[arg(last = true, required = true, value_name = "COMMAND")]
    pub command: Vec<OsString>,
}

/// `quorate lock`.
#[derive(Clone, Debug, Args)]
#[command(after_help = "\
Examples:
  quorate lock nightly -- ./backup.sh
  quorate lock nightly --wait-ms 0 -- ./backup.sh       only if nobody holds it
  quorate lock job -- sh -c 'quorate put report done'   the write carries the fence

The environment of the command has QUORATE_LOCK, QUORATE_FENCING_TOKEN and QUORATE_FENCE (NAME:TOKEN). `quorate put` \
and other writes use this fence, so writes after the loss of the lock are rejected with FENCED. If the lease is \
lost, the command is ended; the exit code is then 6 if the command reported success. Otherwise the exit code is the \
command's own, 128 plus the signal's number if a signal ended it, or 5 if the lock was not acquired in time.

Only fenced writes are safe, because a paused process does not notice the loss of its lock. The lock's value is the \
holder's HOST-PID, which `quorate election leader NAME` and the console show. A fence is valid only in the lock's \
keyspace: if you give --keyspace here, give it to the command's writes too. A command that cannot fence its changes, \
such as `restore`, `keyspace delete` or another `lock`, refuses to run.

The lock is held until the command's background processes have ended too, except daemons with a session of their \
own. The loss of the lock, a SIGTERM and a SIGKILL reach the command and every process that it has started.")]
pub struct Lock {
    /// The lock
    #[arg(allow_negative_numbers = true)]
    pub name: OsString,
    /// The command that runs under the lock.
    #[command(flatten)]
    pub running: LockedCommand,
    /// Connection to the cluster.
    #[command(flatten)]
    pub connection: Connection,
}

/// `quorate election`.
#[derive(Clone, Debug, Args)]
pub struct ElectionArgs {
    /// The subcommand.
    #[command(subcommand)]
    pub command: ElectionCommand,
}

/// Subcommands of `quorate election`.
#[derive(Clone, Debug, Subcommand)]
pub enum ElectionCommand {
    /// Run a command while leading.
    #[command(after_help = "\
Examples:
  quorate election campaign chief host-a -- ./serve.sh

Like `quorate lock`. VALUE identifies the leader.")]
    Campaign(Campaign),
    /// Set the value of a candidate.
    #[command(after_help = "\
Examples:
  quorate election proclaim chief host-a:8080 --lease 4000000000000123 --token 17")]
    Proclaim(Proclaim),
    /// Show the leader, or wait for another one.
    #[command(after_help = "\
Examples:
  quorate election leader chief
  quorate election leader chief --known-token 17 --known-mod-revision 17   the next leader or value")]
    Leader(Observe),
    /// Resign from leadership, or leave the queue.
    #[command(after_help = "Examples:\n  quorate election resign chief --lease 4000000000000123")]
    Resign(Resign),
}

/// `quorate election campaign`.
#[derive(Clone, Debug, Args)]
pub struct Campaign {
    /// The election
    #[arg(allow_negative_numbers = true)]
    pub name: OsString,
    /// Value of this candidate, which others can read
    #[arg(allow_negative_numbers = true)]
    pub value: String,
    /// The command that runs while it leads.
    #[command(flatten)]
    pub running: LockedCommand,
    /// Connection to the cluster.
    #[command(flatten)]
    pub connection: Connection,
}

/// `quorate election proclaim`.
#[derive(Clone, Debug, Args)]
pub struct Proclaim {
    /// The election
    #[arg(allow_negative_numbers = true)]
    pub name: OsString,
    /// The value
    #[arg(allow_negative_numbers = true)]
    pub value: String,
    /// The candidate's lease
    #[arg(long, value_name = "LEASE")]
    pub lease: LeaseId,
    /// The candidate's token
    #[arg(long, value_name = "TOKEN")]
    pub token: u64,
    /// Options of the write.
    #[command(flatten)]
    pub writing: WriteOptions,
    /// Connection to the cluster.
    #[command(flatten)]
    pub connection: Connection,
}

/// `quorate election leader`.
#[derive(Clone, Debug, Args)]
pub struct Observe {
    /// The election
    #[arg(allow_negative_numbers = true)]
    pub name: OsString,
    /// Wait until the leader has another token than this, or another value; 0: none is known
    #[arg(long, value_name = "TOKEN", requires = "known_mod_revision")]
    pub known_token: Option<u64>,
    /// Modification revision of the known leader's value; 0: none is known
    #[arg(long, value_name = "REVISION", requires = "known_token")]
    pub known_mod_revision: Option<u64>,
    /// Connection to the cluster.
    #[command(flatten)]
    pub connection: Connection,
}

/// `quorate election resign`.
#[derive(Clone, Debug, Args)]
pub struct Resign {
    /// The election
    #[arg(allow_negative_numbers = true)]
    pub name: OsString,
    /// The candidate's lease
    #[arg(long, value_name = "LEASE")]
    pub lease: LeaseId,
    /// Connection to the cluster.
    #[command(flatten)]
    pub connection: Connection,
}
