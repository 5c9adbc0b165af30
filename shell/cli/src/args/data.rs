//! Flags of the commands that read and write data.

use std::{ffi::OsString, path::PathBuf};

use clap::Args;
use types::{
    LeaseId, SessionToken,
    contract::{Ack, Copies, Read, Reconcile},
};

use super::{Connection, fence, idempotency_key, units};

/// A key on the command line.
#[derive(Clone, Debug, Args)]
pub struct KeyArg {
    /// The key; any bytes that the shell can pass
    #[arg(allow_negative_numbers = true)]
    pub key: OsString,
    /// KEY is percent-encoded: `a%00b` is `a`, a NUL byte, `b`
    #[arg(long)]
    pub percent: bool,
}

impl KeyArg {
    /// The key's bytes.
    pub fn bytes(&self) -> Vec<u8> {
        let bytes = super::bytes_of(&self.key);
        if self.percent { percent_encoding::percent_decode(&bytes).collect() } else { bytes }
    }
}

/// `quorate put`.
#[derive(Clone, Debug, Args)]
#[command(after_help = "\
Examples:
  quorate put greeting hello
  quorate put greeting - < file          the value from standard input
  quorate put logo --file logo.png       the value from a file, any bytes
  quorate put session ann --ttl 30m      removed after half an hour
  quorate put lock me --if-absent        only if the key does not exist
  quorate put n 2 --if-revision 41       only if it was last modified at revision 41
  quorate put n 2 --idempotency-key $(uuidgen)

Exit code 4 if the condition of --if-absent or --if-revision does not hold. A write of unknown outcome \
is retried only with an idempotency key; without one, read the key to find out. Keys have up to 4 KiB, \
values up to 1.5 MiB.

Exit code 7 if a node without a majority accepted the write provisionally (on_partition = degrade): \
see `quorate provisional --help`. A write with --ack or a condition is never provisional.")]
pub struct Put {
    /// The key.
    #[command(flatten)]
    pub key: KeyArg,
    /// The value; with `-` or nothing it is read from standard input
    #[arg(conflicts_with = "file", allow_negative_numbers = true)]
    pub value: Option<OsString>,
    /// Read the value from this file; `-` is standard input
    #[arg(long, value_name = "FILE")]
    pub file: Option<PathBuf>,
    /// Write only if the key's modification revision is this
    #[arg(long, value_name = "REVISION", conflicts_with = "if_absent")]
    pub if_revision: Option<u64>,
    /// Write only if the key does not exist
    #[arg(long)]
    pub if_absent: bool,
    /// Bind the key to this lease: it is removed when the lease ends. By default, the key has no lease from now on
    #[arg(long, value_name = "LEASE")]
    pub lease: Option<LeaseId>,
    /// Remove the key after this time, such as 90s or 2h. By default, the key has no expiry from now on
    #[arg(long, visible_alias = "ttl", value_name = "MS", conflicts_with = "lease")]
    #[arg(value_parser = units::milliseconds(1..=u64::MAX))]
    pub ttl_ms: Option<u64>,
    /// Let an existing key keep its expiry or its lease
    #[arg(long, conflicts_with_all = ["lease", "ttl_ms"])]
    pub keep_ttl: bool,
    /// Options of the change.
    #[command(flatten)]
    pub change: Change,
}

/// Options of a command that changes one key.
#[derive(Clone, Debug, Args)]
pub struct Change {
    /// Apply the change at most once, however often it is sent with this key. A write of unknown outcome is then
    /// retried. Use a new key for every change; printable ASCII, up to 255 bytes
    #[arg(long, value_name = "KEY", value_parser = idempotency_key)]
    pub idempotency_key: Option<String>,
    /// Rule if the write becomes provisional and the majority changes the key meanwhile [default: the contract's]
    #[arg(long, value_name = "RULE", value_parser = [Reconcile::Refuse.name(), Reconcile::Hold.name()])]
    pub reconcile: Option<String>,
    /// Options of the write.
    #[command(flatten)]
    pub writing: WriteOptions,
    /// Also print the receipt
    #[arg(long, default_value_if("phases", "true", "true"))]
    pub receipt: bool,
    /// Like --receipt, with the microseconds that the request spent in each phase
    #[arg(long)]
    pub phases: bool,
    /// Connection to the cluster.
    #[command(flatten)]
    pub connection: Connection,
}

/// Options by which a read deviates from its keyspace's contract.
#[derive(Clone, Debug, Args)]
pub struct ReadOptions {
    /// Consistency level of the read: strong, causal, bounded(5s), bounded(200ms) or eventual [default: the
    /// contract's]
    #[arg(long, value_name = "LEVEL", value_parser = units::read_level)]
    pub read: Option<Read>,
    /// Number of replicas whose values are merged, in a leaderless keyspace: one, quorum or all. Listings read
    /// only one replica [default: quorum with on_partition = reject, otherwise one]
    #[arg(long, value_name = "HOW_MANY")]
    pub copies: Option<Copies>,
    /// Session token from the receipt of the last response: a causal read sees everything that the session has seen
    #[arg(long, value_name = "TOKEN", env = "QUORATE_SESSION")]
    pub session: Option<SessionToken>,
}

/// Options by which a write deviates from its keyspace's contract.
#[derive(Clone, Debug, Args)]
pub struct WriteOptions {
    /// Condition for the acknowledgement: none, leader, quorum or all [default: the contract's]
    #[arg(long, value_name = "WHEN")]
    pub ack: Option<Ack>,
    /// Session token from the receipt of the last response: readers of the write can also see everything that the
    /// session has seen
    #[arg(long, value_name = "TOKEN", env = "QUORATE_SESSION")]
    pub session: Option<SessionToken>,
    /// Write only while the lock NAME is held with this fencing token, otherwise fail with FENCED
    #[arg(long, value_name = "NAME:TOKEN", env = "QUORATE_FENCE", value_parser = fence)]
    pub fence: Option<String>,
}

/// `quorate get`.
#[derive(Clone, Debug, Args)]
#[command(after_help = "\
Examples:
  quorate get greeting
  quorate get logo --output logo.png
  quorate get greeting --receipt         the receipt on standard error
  quorate get 'a%00dir' --percent        a key with a NUL byte

The value's bytes go to standard output unchanged; on a terminal, control characters are escaped.
Exit code 3 if the key does not exist.")]
pub struct Get {
    /// The key.
    #[command(flatten)]
    pub key: KeyArg,
    /// Write the value to this file instead
    #[arg(long, value_name = "FILE")]
    pub output: Option<PathBuf>,
    /// Read at this revision, which must not be compacted [default: the newest]
    #[arg(long, value_name = "REVISION", value_parser = clap::value_parser!(u64).range(1..))]
    pub revision: Option<u64>,
    /// Options of the read.
    #[command(flatten)]
    pub reading: ReadOptions,
    /// Also print the receipt, on standard error
    #[arg(long, default_value_if("phases", "true", "true"))]
    pub receipt: bool,
    /// Like --receipt, with the microseconds that the request spent in each phase
    #[arg(long)]
    pub phases: bool,
    /// Connection to the cluster.
    #[command(flatten)]
    pub connection: Connection,
}

/// `quorate delete`.
#[derive(Clone, Debug, Args)]
#[command(after_help = "\
Examples:
  quorate delete greeting
  quorate delete greeting --if-revision 41
  quorate delete --prefix users/         counts the keys, and asks first

Exit code 3 if the key does not exist, 4 if it is not at the expected revision, 7 if the deletion \
is provisional. --prefix deletes in one transaction, so it has the limits of `quorate txn`.")]
pub struct Delete {
    /// The key.
    #[command(flatten)]
    pub key: KeyArg,
    /// Delete only if the key's modification revision is this
    #[arg(long, value_name = "REVISION")]
    pub if_revision: Option<u64>,
    /// Delete all keys that begin with KEY
    #[arg(long, conflicts_with_all = ["if_revision", "reconcile"])]
    pub prefix: bool,
    /// Do not ask before a prefix is deleted
    #[arg(long, requires = "prefix")]
    pub yes: bool,
    /// Options of the change.
    #[command(flatten)]
    pub change: Change,
}

/// `quorate list`.
#[derive(Clone, Debug, Args)]
#[command(after_help = "\
Examples:
  quorate list
  quorate list users/ --limit 20
  quorate list users/ --values
  quorate list --json | jq -r '.items[].key'

One key per line, in order of bytes; bytes that are not printable UTF-8 are escaped as \\xNN. \
A strong list is one snapshot, also of several shards. --json prints its position, after which \
`quorate watch --after` continues.")]
pub struct List {
    /// Only keys with this prefix
    #[arg(default_value = "", allow_negative_numbers = true)]
    pub prefix: OsString,
    /// Maximum number of keys to print [default: all]
    #[arg(long, value_name = "N")]
    pub limit: Option<u64>,
    /// Begin at the highest key
    #[arg(long)]
    pub descending: bool,
    /// Also print the values
    #[arg(long)]
    pub values: bool,
    /// Print a key from a client's tuple as that tuple: ["order","ann",17] for order#ann#!b17#
    #[arg(long)]
    pub tuples: bool,
    /// Read at the position of an earlier list, which must not be compacted
    #[arg(long, value_name = "POSITION", conflicts_with = "revision")]
    pub at: Option<String>,
    /// Read at this revision, which must not be compacted [default: the newest]
    #[arg(long, value_name = "REVISION", value_parser = clap::value_parser!(u64).range(1..))]
    pub revision: Option<u64>,
    /// Options of the read.
    #[command(flatten)]
    pub reading: ReadOptions,
    /// Connection to the cluster.
    #[command(flatten)]
    pub connection: Connection,
}
