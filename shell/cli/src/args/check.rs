//! Flags of `quorate check`.

use std::path::PathBuf;

use clap::Args;

use super::units;

/// `quorate check`.
#[derive(Clone, Debug, Args)]
#[command(after_help = "\
Examples:
  quorate check history.jsonl
  quorate check history.jsonl --svg counterexample.svg
  quorate check transactions.jsonl --checker strict-serializable --json
  quorate check --list

A history has one event per line, in the order of recording. This history is invalid, because the read began after \
the write had ended, but did not see it:
  {\"process\":1,\"type\":\"invoke\",\"time_us\":10,\"op\":{\"f\":\"write\",\"key\":\"x\",\"value\":\"a\"}}
  {\"process\":1,\"type\":\"ok\",\"time_us\":20,\"op\":{\"f\":\"write\",\"key\":\"x\",\"value\":\"a\"}}
  {\"process\":2,\"type\":\"invoke\",\"time_us\":30,\"op\":{\"f\":\"read\",\"key\":\"x\"}}
  {\"process\":2,\"type\":\"ok\",\"time_us\":40,\"op\":{\"f\":\"read\",\"key\":\"x\",\"value\":null}}
docs/reference/history-format.md describes the format. The command needs no cluster, and accepts histories of any \
system.

Exit codes: 0 valid, 1 invalid, 2 no history or wrong usage, 3 undecided (not a pass).")]
pub struct Check {
    /// The history, as JSON lines; `-` is standard input
    #[arg(required_unless_present = "list")]
    pub history: Option<PathBuf>,
    /// Use this checker instead of those that apply to every history of this kind; may be repeated
    #[arg(long, value_name = "NAME")]
    pub checker: Vec<String>,
    /// List the checkers
    #[arg(long)]
    pub list: bool,
    /// Draw the first counterexample to this file, as an SVG timeline
    #[arg(long, value_name = "FILE")]
    pub svg: Option<PathBuf>,
    /// Stop searching for an order of a key's operations after this many steps; memory grows with them
    #[arg(long, value_name = "STEPS", default_value_t = ::check::BUDGET_DEFAULT)]
    pub budget: u64,
    /// Additional staleness to accept, in milliseconds, for clocks that run differently
    #[arg(long, value_name = "MS", default_value_t = ::check::CLOCK_SLACK_MS, value_parser = units::milliseconds(units::ANY))]
    pub clock_slack_ms: u64,
}
