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
  quorate watch --prefix users/ --after 17,4,9 all changes after a list with this position
  quorate watch --prefix '' --json | jq -c .events

The command prints each change once, and those of one shard in the order of their revisions. When a node \
fails, it continues on another node without a gap. It ends with COMPACTED (exit code 1) if the next \
revisions were removed: then run `quorate list --json` again, and watch after its position. --json prints \
one object per revision, with the position after it.")]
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
    /// Begin after the position of a list or of a change [default: now]
    #[arg(long, value_name = "POSITION", conflicts_with = "from_revision")]
    pub after: Option<String>,
    /// Begin at this revision of a single shard, which may be far in the past
    #[arg(long, value_name = "REVISION", value_parser = clap::value_parser!(u64).range(1..))]
    pub from_revision: Option<u64>,
    /// Also print the version before each change
    #[arg(long)]
    pub prev: bool,
    /// Watch only this shard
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
  quorate compact --position 17,4,9            all shards, up to the position of a list

Removes the history up to the revision, which then can be neither watched nor read. The newest version \
of every key is kept. Old history is also removed automatically (history_ttl_s of the contract).")]
pub struct Compact {
    /// The newest revision that can no longer be watched afterwards
    #[arg(long, value_name = "REVISION", value_parser = clap::value_parser!(u64).range(1..), required_unless_present = "position")]
    pub revision: Option<u64>,
    /// Compact every shard up to the position of a list
    #[arg(long, value_name = "POSITION", conflicts_with_all = ["revision", "shard"])]
    pub position: Option<String>,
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
