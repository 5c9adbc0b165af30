//! Flags of `quorate rewind`.

use std::ffi::OsString;

use clap::{ArgGroup, Args};
use cli_support::args::{Connection, units};

/// `quorate rewind`.
#[derive(Clone, Debug, Args)]
#[command(
    group(ArgGroup::new("target").args(["to", "to_revision"]).required(true)),
    after_help = "\
Examples:
  quorate rewind --prefix config/ --to 10m --dry-run       list the differences to ten minutes ago
  quorate rewind --prefix '' --to 2026-03-01T09:30:00Z     all keys; asks before it writes
  quorate rewind --prefix config/ --to-revision 1041 --yes

Keys get their earlier values as new writes, and keys that were created since are deleted. A key that \
changes after the differences were shown is skipped, and the exit code is then 4. It is 1 if a live key, \
such as a Redis list, cannot be rewound. The history reaches back one hour by default (history_ttl_s of \
the contract). A retry of a rewound write with its idempotency key gets the first response, and is not \
applied again. docs/reference/rewind.md has the details."
)]
pub struct Rewind {
    /// Rewind all keys with this prefix; '' means all keys
    #[arg(long, value_name = "PREFIX")]
    pub prefix: OsString,
    /// The prefix is percent-encoded: `a%00b` is `a`, a NUL byte, `b`
    #[arg(long)]
    pub percent: bool,
    /// The time to return to: 2026-03-01T09:30:00Z, or an age such as 10m or '10m ago'
    #[arg(long, value_name = "TIME", value_parser = units::time_ms)]
    pub to: Option<u64>,
    /// The revision to return to; with several shards, the position of a list, such as 17,4,9
    #[arg(long, value_name = "REVISION", value_delimiter = ',')]
    pub to_revision: Vec<u64>,
    /// Leave the changes after this revision alone; one for each shard [default: the newest revision]
    #[arg(long, value_name = "REVISION", value_delimiter = ',')]
    pub from_revision: Vec<u64>,
    /// Undo a rewind to this revision: write only the keys that still have their values of that revision
    #[arg(long, value_name = "REVISION", value_delimiter = ',', conflicts_with = "to")]
    pub undo_of: Vec<u64>,
    /// Write keys whose leases or expiries have ended, so that they never expire [default: skip them]
    #[arg(long)]
    pub drop_leases: bool,
    /// With --to: accept that the shards may return to half a transaction across them
    #[arg(long)]
    pub accept_partial: bool,
    /// List all differences, but change nothing
    #[arg(long)]
    pub dry_run: bool,
    /// Write without asking
    #[arg(long)]
    pub yes: bool,
    /// Connection to the cluster.
    #[command(flatten)]
    pub connection: Connection,
}

impl Rewind {
    /// The bytes of the prefix.
    pub fn prefix_bytes(&self) -> Vec<u8> {
        let text = cli_support::args::bytes_of(&self.prefix);
        if self.percent { percent_encoding::percent_decode(&text).collect() } else { text }
    }
}
