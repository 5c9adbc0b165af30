//! Flags of `quorate schedule`.

use std::ffi::OsString;

use clap::{ArgGroup, Args, Subcommand, builder::NonEmptyStringValueParser};
use quorate::api::streams::SCHEDULE_EVERY_MS;

use super::{Connection, NamedStream, delayed::ChangeGuards, header, units};

/// `quorate schedule`.
#[derive(Clone, Debug, Args)]
#[command(after_help = "\
Examples:
  quorate schedule put reports daily sales --cron '30 6 * * mon-fri' --zone Europe/Berlin
  quorate schedule list
  quorate schedule run reports daily      append its record now
  quorate schedule pause reports daily

A schedule appends one record to its stream at each due time, also through failovers. A worker such \
as `quorate stream work` processes the records. docs/reference/schedules.md has the rules.")]
pub struct ScheduleArgs {
    /// The subcommand.
    #[command(subcommand)]
    pub command: ScheduleCommand,
}

/// Subcommands of `quorate schedule`.
#[derive(Clone, Debug, Subcommand)]
pub enum ScheduleCommand {
    /// Create or replace a schedule, and print its next three times.
    #[command(after_help = "\
Examples:
  quorate schedule put chores sweep tmp --every-ms 15m       at :00, :15, :30 and :45
  quorate schedule put reports daily sales --cron '30 6 * * mon-fri' --zone Europe/Berlin
  quorate schedule put bills monthly - --cron '0 18 L * *' < job.json    on each month's last day

The fields of --cron are minute, hour, day of the month, month, and day of the week. @hourly, \
@daily, @weekly, @monthly and @yearly work too. A fixed time that the zone skips is due at the end \
of the skipped hour, and a fixed time that the zone repeats is due once.

Each record has its due time as its timestamp, and the schedule's name in the header \
quorate-schedule. Times that an outage has missed become one record. A paused schedule stays paused.")]
    Put(PutSchedule),
    /// List the schedules of a stream, or of all streams that you may read.
    #[command(after_help = "\
Examples:
  quorate schedule list
  quorate schedule list reports --json | jq -r '.schedules[] | select(.paused) | .name'

Values are shortened, except with --json.")]
    List(ListSchedules),
    /// Show a schedule with its last time, its next times and its record.
    #[command(after_help = "\
Examples:
  quorate schedule show reports daily

Exit code 3 if the stream has no such schedule.")]
    Show(NamedSchedule),
    /// Pause a schedule until `resume`.
    #[command(after_help = "\
Examples:
  quorate schedule pause reports daily

Exit code 3 if the stream has no such schedule.")]
    Pause(ChangeSchedule),
    /// Continue a paused schedule at its next due time.
    #[command(after_help = "\
Examples:
  quorate schedule resume reports daily

The due times of the pause get no record. Exit code 3 if the stream has no such schedule.")]
    Resume(ChangeSchedule),
    /// Append a schedule's record now, also while the schedule is paused.
    #[command(after_help = "\
Examples:
  quorate schedule run reports daily

No due time changes. Exit code 3 if the stream has no such schedule.")]
    Run(ChangeSchedule),
    /// Delete a schedule; its appended records stay.
    #[command(after_help = "\
Examples:
  quorate schedule delete reports daily

Exit code 3 if the stream has no such schedule.")]
    Delete(ChangeSchedule),
}

/// One schedule.
#[derive(Clone, Debug, Args)]
pub struct NamedSchedule {
    /// The stream.
    #[command(flatten)]
    pub named: NamedStream,
    /// Name of the schedule
    #[arg(help_heading = None, value_parser = NonEmptyStringValueParser::new())]
    pub name: String,
}

/// A change of one schedule.
#[derive(Clone, Debug, Args)]
pub struct ChangeSchedule {
    /// Guards of the change.
    #[command(flatten)]
    pub guards: ChangeGuards,
    /// The schedule.
    #[command(flatten)]
    pub schedule: NamedSchedule,
}

/// `quorate schedule put`.
#[derive(Clone, Debug, Args)]
#[command(
    group(ArgGroup::new("times").args(["every_ms", "cron"]).required(true)),
    override_usage = "quorate schedule put [OPTIONS] <STREAM> <NAME> <VALUE> <--every-ms <MS>|--cron <EXPRESSION>>"
)]
pub struct PutSchedule {
    /// Be due at the multiples of this interval since 1970: 1s to 366d
    #[arg(long, value_name = "MS", value_parser = units::milliseconds(SCHEDULE_EVERY_MS.0..=SCHEDULE_EVERY_MS.1))]
    pub every_ms: Option<u64>,
    /// Be due at the times of this cron expression
    #[arg(long, value_name = "EXPRESSION")]
    pub cron: Option<String>,
    /// With --cron: its IANA time zone, such as Europe/Berlin [default: UTC]
    #[arg(long, conflicts_with = "every_ms")]
    pub zone: Option<String>,
    /// The records' key, which selects their partition
    #[arg(long)]
    pub key: Option<OsString>,
    /// The records' partition [default: by the key, or any]
    #[arg(long, value_name = "N")]
    pub partition: Option<u32>,
    /// Add a header to the records; may be repeated
    #[arg(long, value_name = "NAME=VALUE", value_parser = header)]
    pub header: Vec<(String, String)>,
    /// The schedule.
    #[command(flatten)]
    pub change: ChangeSchedule,
    /// The records' value; `-` reads it from standard input
    #[arg(help_heading = None, allow_negative_numbers = true)]
    pub value: OsString,
}

/// `quorate schedule list`.
#[derive(Clone, Debug, Args)]
pub struct ListSchedules {
    /// Name of the stream [default: all streams of the keyspace]
    #[arg(value_parser = NonEmptyStringValueParser::new())]
    pub stream: Option<String>,
    /// Connection to the cluster.
    #[command(flatten)]
    pub connection: Connection,
}
