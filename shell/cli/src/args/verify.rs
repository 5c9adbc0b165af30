//! Flags of `quorate verify`.

use std::path::PathBuf;

use clap::{Args, value_parser};

use super::{Connection, units};

/// `quorate verify`.
#[derive(Clone, Debug, Args)]
#[command(
    mut_arg("keyspace", |keyspace| keyspace.default_value("").hide_default_value(true).help("Keyspace to test; required")),
    after_help = "\
Examples:
  quorate keyspace create canary
  quorate verify --keyspace canary
  quorate verify --keyspace canary --seconds 20m --rate 50        during an upgrade

Clients use keys, transactions, sessions, idempotency keys, locks and watches at each endpoint. The checkers of \
`quorate check` then judge their histories. The command injects no fault, and says nothing about other keyspaces. It \
needs `read` and `write` on the prefix quorate-verify/, and deletes its keys. An interrupt ends the run early, with \
a verdict. Each failed attempt lowers the availability, although an application's client would retry at another \
endpoint.

Exit codes: 0 valid, 1 invalid, 2 no run or wrong usage, 3 undecided (not a pass).")]
pub struct Verify {
    /// Time for which the clients work, up to an hour
    #[arg(long, value_name = "SECONDS", default_value_t = 60, value_parser = units::seconds(1..=3_600))]
    pub seconds: u64,
    /// Largest number of requests in a second, from 20 to 2000
    #[arg(long, value_name = "N", default_value_t = 100, value_parser = value_parser!(u32).range(20..=2_000))]
    pub rate: u32,
    /// End undecided if an endpoint has served nothing
    #[arg(long, env = "QUORATE_EVERY_ENDPOINT")]
    pub every_endpoint: bool,
    /// Keep the histories of a run that is not valid in a new folder here [default: the temporary directory]
    #[arg(long, value_name = "DIR")]
    pub dir: Option<PathBuf>,
    /// Connection to the cluster.
    #[command(flatten)]
    pub connection: Connection,
}
