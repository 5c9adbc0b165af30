//! Flags of `quorate events`.

use clap::Args;

use super::{Connection, units};

/// `quorate events`.
#[derive(Clone, Debug, Args)]
#[command(after_help = "\
Examples:
  quorate events --since 12h
  quorate events --problems --since 2026-03-01T22:00:00Z --until 2026-03-02T06:00:00Z
  quorate events --json | jq '.events[] | select(.kind == \"elected\")'

The command needs no majority. During a partition, name an endpoint on each side. \
docs/operating/observe.md lists the kinds of events.")]
pub struct Events {
    /// Only events from this time on: a time with its zone, or an age such as 12h
    #[arg(long, value_name = "TIME", value_parser = units::time_ms)]
    pub since: Option<u64>,
    /// Only events up to this time
    #[arg(long, value_name = "TIME", value_parser = units::time_ms)]
    pub until: Option<u64>,
    /// Only faults, without recoveries and planned changes
    #[arg(long)]
    pub problems: bool,
    /// Each node's own events; the default in a pipe or a file
    #[arg(long)]
    pub all: bool,
    /// One line for like events of several nodes; the default on a terminal
    #[arg(long, conflicts_with = "all")]
    pub summary: bool,
    /// Connection to the cluster.
    #[command(flatten)]
    pub connection: Connection,
}
