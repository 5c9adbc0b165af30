//! Flags of `quorate delayed`.

use clap::{ArgGroup, Args, Subcommand, builder::NonEmptyStringValueParser, value_parser};

use super::{NamedStream, fence, idempotency_key, units};

/// `quorate delayed`.
#[derive(Clone, Debug, Args)]
#[command(after_help = "\
Examples:
  quorate stream put emails 17 --name remind/17 --delay-ms 1d
  quorate delayed list emails
  quorate delayed move emails remind/17 --delay-ms 2h
  quorate delayed cancel emails remind/17

A delayed record is durable at once, and is appended when it is due. Until then it has an ID: its \
name, or an assigned ID such as @0-17, which `quorate stream put` prints. `quorate stream show` \
counts the records. docs/reference/schedules.md has the rules.")]
pub struct DelayedArgs {
    /// The subcommand.
    #[command(subcommand)]
    pub command: DelayedCommand,
}

/// Subcommands of `quorate delayed`.
#[derive(Clone, Debug, Subcommand)]
pub enum DelayedCommand {
    /// List a stream's delayed records, the earliest first.
    #[command(after_help = "\
Examples:
  quorate delayed list emails
  quorate delayed list emails --limit 5000 --json | jq -r '.records[].id'

Keys and values are shortened, except with --json.")]
    List(ListDelayed),
    /// Show a delayed record with its time and its content.
    #[command(after_help = "\
Examples:
  quorate delayed show emails remind/17
  quorate delayed show emails @0-17 --json | jq .record.deliver_at_ms

Exit code 3 if no record waits under the ID.")]
    Show(NamedRecord),
    /// Give a delayed record another time.
    #[command(after_help = "\
Examples:
  quorate delayed move emails remind/17 --delay-ms 2h    two hours from now
  quorate delayed move emails remind/17 --deliver-at-ms 2027-03-01T09:30:00+01:00
  quorate delayed move emails @0-17 --delay-ms 0         append it now

Exit code 3 if no record waits under the ID.")]
    Move(MoveRecord),
    /// Remove a delayed record, so that it is never appended.
    #[command(after_help = "\
Examples:
  quorate delayed cancel emails remind/17

After exit code 0, the record never appears. Exit code 3 if it was appended or cancelled before, or \
if the record or its stream never existed. `quorate txn --help` shows a cancellation together with \
other writes.")]
    Cancel(CancelRecord),
}

/// `quorate delayed list`.
#[derive(Clone, Debug, Args)]
pub struct ListDelayed {
    /// Stop after this number of records
    #[arg(long, value_name = "N", default_value_t = 20, value_parser = value_parser!(u32).range(1..))]
    pub limit: u32,
    /// Continue an earlier list at the position that it has printed
    #[arg(long, value_name = "POSITION")]
    pub after: Option<String>,
    /// The stream.
    #[command(flatten)]
    pub named: NamedStream,
}

/// One delayed record.
#[derive(Clone, Debug, Args)]
pub struct NamedRecord {
    /// The stream.
    #[command(flatten)]
    pub named: NamedStream,
    /// The record's name, or its assigned ID
    #[arg(help_heading = None, value_parser = NonEmptyStringValueParser::new())]
    pub id: String,
}

/// `quorate delayed move`.
#[derive(Clone, Debug, Args)]
#[command(
    group(ArgGroup::new("due").args(["delay_ms", "deliver_at_ms"]).required(true)),
    override_usage = "quorate delayed move [OPTIONS] <STREAM> <ID> <--delay-ms <MS>|--deliver-at-ms <MS>>"
)]
pub struct MoveRecord {
    /// Append the record this many milliseconds from now
    #[arg(long, value_name = "MS", value_parser = units::milliseconds(units::ANY))]
    pub delay_ms: Option<u64>,
    /// Append the record at this time, in milliseconds since the Unix epoch or like 2027-03-01T09:30:00Z
    #[arg(long, value_name = "MS", value_parser = units::due_ms)]
    pub deliver_at_ms: Option<u64>,
    /// Guards of the change.
    #[command(flatten)]
    pub guards: ChangeGuards,
    /// The record.
    #[command(flatten)]
    pub record: NamedRecord,
}

/// `quorate delayed cancel`.
#[derive(Clone, Debug, Args)]
pub struct CancelRecord {
    /// Guards of the change.
    #[command(flatten)]
    pub guards: ChangeGuards,
    /// The record.
    #[command(flatten)]
    pub record: NamedRecord,
}

/// Options of each change of a delayed record or a schedule.
#[derive(Clone, Debug, Args)]
pub struct ChangeGuards {
    /// Apply the change only once, even if the whole command is run again with this key
    #[arg(long, value_name = "KEY", value_parser = idempotency_key)]
    pub idempotency_key: Option<String>,
    /// Apply the change only while the lock NAME is held with this fencing token, otherwise fail with FENCED
    #[arg(long, value_name = "NAME:TOKEN", env = "QUORATE_FENCE", value_parser = fence)]
    pub fence: Option<String>,
}
