//! Flags of `quorate probe`.

use clap::{Args, value_parser};

use super::{Connection, units};

/// `quorate probe`.
#[derive(Clone, Debug, Args)]
#[command(after_help = "\
Examples:
  quorate probe
  quorate probe --endpoints http://10.0.0.1:7400 --attempt-ms 200
  quorate probe --calls 5 --bulkhead 2

Each call lists one key with an eventual read, which needs no majority. The endpoints are tried in \
order, under the Rust client's default backoff, retry budget and circuit breakers. --timeout-ms is \
the deadline of a call. Exit code 5 if a call fails. docs/concepts/resilience.md has the policies.")]
pub struct Probe {
    /// Number of calls, which all begin at once
    #[arg(long, value_name = "N", default_value_t = 1, value_parser = value_parser!(u32).range(1..=1_024))]
    pub calls: u32,
    /// Time limit of each attempt, in milliseconds
    #[arg(long, value_name = "MS", default_value_t = 3_000, value_parser = units::milliseconds(1..=3_600_000))]
    pub attempt_ms: u64,
    /// Number of calls that may be in progress; further calls fail at once
    #[arg(long, value_name = "N", default_value_t = 64, value_parser = value_parser!(u32).range(1..=1_024))]
    pub bulkhead: u32,
    /// Connection to the cluster.
    #[command(flatten)]
    pub connection: Connection,
}
