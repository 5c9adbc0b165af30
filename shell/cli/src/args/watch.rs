//! Flags of `watch` and `compact`.

use std::ffi::OsString;

use clap::Args;
use types::SessionToken;

use super::{Connection, WriteOptions, idempotency_key};

/// `quorate watch`.
#[derive(Clone, Debug, Args)]
#[command(after_help = "\
Examples:
  quorate watch greeting                       every change of one key from now on
  quorate watch --prefix users/ --prev         of all keys of a prefix, with the values before
  quorate watch --prefix '' --from-revision 1  the whole history, then new changes
  quorate watch --prefix '' --json | jq -c .events

The command prints each change once, in the order of revisions. When a node fails, it continues on
another node without a gap. It ends with COMPACTED (exit code 1) if the next revisions were removed:
then read the keys again, and watch from the revision after the read's. --json prints one object per
revision.")]
pub struct Watch {
    /// The key to watch
    #[arg(required_unless_present = "prefix", conflicts_with = "prefix", allow_negative_numbers = true)]
    pub key: Option<OsString>,
    /// KEY or the prefix is percent-encoded: `a%00b` is `a`, a NUL byte, `b`
    #[arg(long)]
    pub percent: bool,
    /// Watch all keys with this prefix; '' means all keys
    #[arg(long, value_name = "PREFIX")]
    pub prefix: Option<OsString>,
    /// Begin at this revision, which may be far in the past [default: after everything that is applied now]
    #[arg(long, value_name = "REVISION", value_parser = clap::value_parser!(u64).range(1..))]
    pub from_revision: Option<u64>,
    /// Also print the version before each change
    #[arg(long)]
    pub prev: bool,
    /// The shard to watch; required for a prefix in a keyspace with several shards
    #[arg(long, value_name = "N")]
    pub shard: Option<u32>,
    /// Stop after this many revisions with changes
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u64).range(1..))]
    pub limit: Option<u64>,
    /// Session token: the watch begins once the node has applied everything that the session has seen
    #[arg(long, value_name = "TOKEN", env = "QUORATE_SESSION")]
    pub session: Option<SessionToken>,
    /// Connection to the cluster.
    #[command(flatten)]
    pub connection: Connection,
}

impl Watch {
    /// The query parameter that selects the keys.
    pub fn keys(&self) -> (&'static str, Vec<u8>) {
        let (name, text) = match (&self.key, &self.prefix) {
            (Some(key), _) => ("key", super::bytes_of(key)),
            (None, prefix) => ("prefix", prefix.as_deref().map(super::bytes_of).unwrap_or_default()),
        };
        let bytes = if self.percent { percent_encoding::percent_decode(&text).collect() } else { text };
        (name, bytes)
    }
}

/// `quorate compact`.
#[derive(Clone, Debug, Args)]
#[command(after_help = "\
Examples:
  quorate compact --revision 1000

Removes the history up to the revision, which then can be neither watched nor read. The newest version
of every key is kept. Old history is also removed automatically (history_ttl_s of the contract).")]
pub struct Compact {
    /// The newest revision that can no longer be watched afterwards
    #[arg(long, value_name = "REVISION", value_parser = clap::value_parser!(u64).range(1..))]
    pub revision: u64,
    /// The shard of the revision, in a keyspace with several shards
    #[arg(long, value_name = "N")]
    pub shard: Option<u32>,
    /// Apply the compaction at most once with this key; repeating it is harmless anyway
    #[arg(long, value_name = "KEY", value_parser = idempotency_key)]
    pub idempotency_key: Option<String>,
    /// Options of the write.
    #[command(flatten)]
    pub writing: WriteOptions,
    /// Also print the receipt
    #[arg(long)]
    pub receipt: bool,
    /// Connection to the cluster.
    #[command(flatten)]
    pub connection: Connection,
}
