//! Flags of `quorate top`.

use clap::{Args, value_parser};
use quorate::api::top::{TOP_ROWS_DEFAULT, TOP_ROWS_MAX};

use super::Connection;

/// `quorate top`.
#[derive(Clone, Debug, Args)]
#[command(mut_arg("keyspace", |arg| arg.help("Show only this keyspace").hide_default_value(true)))]
#[command(after_help = "\
Examples:
  quorate top
  watch quorate top --keyspace orders --limit 5
  quorate top --json | jq '.busiest.keys[0], .largest.keys[0]'

A number after ~ is an estimate. docs/operating/slow.md explains the output.")]
pub struct Top {
    /// Number of rows in each list
    #[arg(long, value_name = "N", default_value_t = TOP_ROWS_DEFAULT)]
    #[arg(value_parser = value_parser!(u32).range(1..=i64::from(TOP_ROWS_MAX)))]
    pub limit: u32,
    /// Connection to the cluster.
    #[command(flatten)]
    pub connection: Connection,
}
