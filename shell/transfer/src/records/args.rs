//! Flags of `stream put` and `stream read`.

use std::{ffi::OsString, path::PathBuf};

use clap::{ArgGroup, Args, ValueEnum, builder::NonEmptyStringValueParser, value_parser};
use cli_support::args::{NamedStream, fence, header, idempotency_key, start, units};
use quorate::streams::Start;

/// `quorate stream put`.
#[derive(Clone, Debug, Args)]
#[command(
    group(ArgGroup::new("content").args(["value", "file", "tombstone"]).required(true)),
    group(ArgGroup::new("due").args(["delay_ms", "deliver_at_ms"])),
    override_usage = "quorate stream put [OPTIONS] <STREAM> <VALUE|--file <FILE>|--tombstone>",
    after_help = "\
Examples:
  quorate stream put orders --key ann '{\"item\":7}'
  quorate stream put images - < logo.png                 one record, of any bytes
  quorate stream put orders --file orders.csv --key-separator ,
  tail -f app.log | quorate stream put logs --file -
  quorate stream put jobs retry-17 --delay-ms 1m         prints the ID for `quorate delayed`
  quorate stream put index 7 --name doc/7 --delay-ms 5s  debounced: 5 s after the last such put
  quorate stream put index 7 --name doc/7 --delay-ms 5s --delay-max-ms 1m   but within a minute
  quorate stream put sync ann --name ann --delay-ms 0 --if-waiting keep     at most one waits
  quorate stream read orders --json | quorate stream put copy --file - --format json

Each record is appended once, even if a node fails meanwhile. Only the records of one partition have \
an order: give related records the same key. If --file stops early, the error names the options that \
continue it."
)]
pub struct Put {
    /// The record's key, which selects its partition
    #[arg(long)]
    pub key: Option<OsString>,
    /// The partition [default: by the key, or any]
    #[arg(long, value_name = "N")]
    pub partition: Option<u32>,
    /// Add a header; may be repeated
    #[arg(long, value_name = "NAME=VALUE", value_parser = header)]
    pub header: Vec<(String, String)>,
    /// Append a record without a value, which removes its key from a compacted stream
    #[arg(long, requires = "key")]
    pub tombstone: bool,
    /// Append each line of this text file; `-` is standard input. Empty lines, line ends (LF, CRLF, or CR throughout)
    /// and a byte order mark are dropped; UTF-16 becomes UTF-8. Other bytes need base64 in --format json
    #[arg(long)]
    pub file: Option<PathBuf>,
    /// With --file: split each line into key and value at the first occurrence of this text
    #[arg(long, value_name = "TEXT", conflicts_with_all = ["key", "value"], value_parser = NonEmptyStringValueParser::new())]
    pub key_separator: Option<String>,
    /// With --file: the format of the lines [default: text]
    #[arg(long, value_name = "FORMAT", conflicts_with_all = ["tombstone", "value"])]
    pub format: Option<LineFormat>,
    /// With --format json: select each record's partition by its key, not by its field `partition`
    #[arg(long, requires = "format", conflicts_with_all = ["partition", "tombstone", "value"])]
    pub repartition: bool,
    /// With --file: begin at this line
    #[arg(long, value_name = "N", default_value_t = 1, conflicts_with_all = ["tombstone", "value"], value_parser = value_parser!(u64).range(1..))]
    pub from_line: u64,
    /// Hide the record for this many milliseconds
    #[arg(long, value_name = "MS", conflicts_with_all = ["deliver_at_ms", "file"], value_parser = units::milliseconds(units::ANY))]
    pub delay_ms: Option<u64>,
    /// Hide the record until this time, in milliseconds since the Unix epoch or like 2027-03-01T09:30:00Z
    #[arg(long, value_name = "MS", value_parser = units::due_ms)]
    pub deliver_at_ms: Option<u64>,
    /// Give the delayed record this ID, under which only one record waits at a time
    #[arg(long, requires = "due", conflicts_with = "file", value_parser = NonEmptyStringValueParser::new())]
    pub name: Option<String>,
    /// With --name: the effect if a record with that name still waits [default: replace]
    #[arg(long, value_name = "WORD", requires = "name", conflicts_with = "file")]
    pub if_waiting: Option<WaitingRule>,
    /// With --name: append the record at most this long after the first put that it replaces
    #[arg(long, value_name = "MS", requires = "name", conflicts_with = "file", value_parser = units::milliseconds(units::ANY))]
    pub delay_max_ms: Option<u64>,
    /// Append only once, even if the whole command is run again with this key
    #[arg(long, value_name = "KEY", value_parser = idempotency_key)]
    pub idempotency_key: Option<String>,
    /// Append only while the lock NAME is held with this fencing token, otherwise fail with FENCED
    #[arg(long, value_name = "NAME:TOKEN", env = "QUORATE_FENCE", value_parser = fence)]
    pub fence: Option<String>,
    /// Also print the receipt
    #[arg(long, conflicts_with = "file")]
    pub receipt: bool,
    /// The stream.
    #[command(flatten)]
    pub named: NamedStream,
    /// The value; `-` reads it from standard input
    #[arg(help_heading = None, allow_negative_numbers = true)]
    pub value: Option<OsString>,
}

/// The values of `quorate stream put --if-waiting`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub enum WaitingRule {
    /// The new record and its time replace the waiting record
    Replace,
    /// The waiting record stays, and nothing changes
    Keep,
}

/// The format of the lines of `quorate stream put --file`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub enum LineFormat {
    /// Each line is a value, or a key and a value
    Text,
    /// Each line is a record as `stream read --json` prints it
    Json,
}

/// `quorate stream read`.
#[derive(Clone, Debug, Args)]
#[command(after_help = "\
Examples:
  quorate stream read orders                             all partitions, up to their ends
  quorate stream read orders --from latest --follow      new records, until Ctrl-C
  quorate stream read orders --partition 2 --from 17 --limit 1 --json
  quorate stream read orders --values > orders.jsonl
  quorate stream read orders --group billing --follow    start several to share the work

Each line has partition, offset, key and value, separated by tabs. Control characters are escaped, and \
a tombstone has no value column. --json prints an object for each record, with timestamp and headers.

With --group, records are committed after they are printed, so a crash can repeat them. A pipe's \
reader must have read them. If a node fails, the command continues at another node.")]
pub struct Read {
    /// The first record: earliest, latest, an offset, or time:MS (milliseconds since the Unix epoch)
    #[arg(long, value_name = "POSITION", default_value = "earliest", value_parser = start)]
    pub from: Start,
    /// Only this partition [default: all]
    #[arg(long, value_name = "N")]
    pub partition: Option<u32>,
    /// Wait for further records
    #[arg(long, short)]
    pub follow: bool,
    /// Stop after this number of records
    #[arg(long, value_name = "N", value_parser = value_parser!(u64).range(1..))]
    pub limit: Option<u64>,
    /// Print only the values, each followed by a newline; unescaped unless the output is a terminal
    #[arg(long)]
    pub values: bool,
    /// Consistency level: strong, causal, bounded(5s), or eventual, which needs no majority
    #[arg(long, value_name = "LEVEL", default_value = "strong", value_parser = units::read_level)]
    pub read: types::contract::Read,
    /// Continue at this consumer group's offsets, and commit them; `stream reset` sets them
    #[arg(long, value_name = "NAME", conflicts_with_all = ["from", "partition", "read"], value_parser = NonEmptyStringValueParser::new())]
    pub group: Option<String>,
    /// With --group: this member's name, which no other running member may have [default: random]
    #[arg(long, value_name = "NAME", requires = "group")]
    pub member: Option<String>,
    /// With --group: print one batch and leave its commit to you, for example with `quorate txn`. The same --member
    /// receives the batch again, unless the stream has delivery = at_most_once
    #[arg(long, requires = "group")]
    pub no_commit: bool,
    /// The stream.
    #[command(flatten)]
    pub named: NamedStream,
}
