//! Flags of `mcp`.

use clap::Args;
use cli_support::args::{Connection, units};

/// `quorate mcp`.
#[derive(Clone, Debug, Args)]
#[command(after_help = "\
Examples:
  claude mcp add quorate -- quorate mcp --agent planner
  quorate mcp --read-only --keyspace prices --calls-per-minute 30
  quorate mcp --token-file planner.token

The command serves the Model Context Protocol on standard input and output. An agent's program starts one process for \
each agent. docs/reference/agents.md describes the tools for keys, streams and runs. \
The agent has the permissions of the login, which the cluster enforces.")]
pub struct Mcp {
    /// Name of the agent in the ledger and in the list of lost writes
    #[arg(long, default_value = "agent", value_name = "NAME", value_parser = name)]
    pub agent: String,
    /// Reject writes, appends and starts of runs
    #[arg(long)]
    pub read_only: bool,
    /// Calls per minute that the agent may make; it may use all of them at once
    #[arg(long, default_value_t = 300, value_name = "N", value_parser = clap::value_parser!(u64).range(1..=1_000_000))]
    pub calls_per_minute: u64,
    /// Bytes of responses per minute that the agent may receive; it waits after a response that exceeds the rest
    #[arg(long, default_value_t = 4 * 1024 * 1024, value_name = "BYTES", value_parser = units::bytes(1..=1 << 40))]
    pub bytes_per_minute: u64,
    /// Connection to the cluster.
    #[command(flatten)]
    pub connection: Connection,
}

/// Parses a name, which must be valid in a header.
fn name(text: &str) -> Result<String, String> {
    let fits = |byte: u8| byte.is_ascii_alphanumeric() || b"._-".contains(&byte);
    if (1..=64).contains(&text.len()) && text.bytes().all(fits) {
        return Ok(text.to_owned());
    }
    Err("1 to 64 of A-Z, a-z, 0-9, '.', '_' and '-'".to_owned())
}
