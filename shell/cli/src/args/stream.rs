//! Flags of the commands about streams and consumer groups.

use clap::{Args, Subcommand, builder::NonEmptyStringValueParser, value_parser};
use quorate::streams::{Contract, Start};
use serde::Serialize;
use serde_json::{Value, json};
use transfer::{Put, Read};

use super::{Connection, NamedStream, jobs::Work, start, units};

/// `quorate stream`.
#[derive(Clone, Debug, Args)]
#[command(after_help = "\
Examples:
  quorate stream create orders --partitions 4
  quorate stream put orders --key ann '{\"item\":7}'
  quorate stream read orders                             everything so far
  quorate stream read orders --group billing --follow    continue where the group stopped
  quorate stream lag billing
  quorate stream work emails --group senders -- ./send.sh    a program for each record

A stream consists of partitions. Each partition is an ordered log, and numbers its records by offset. \
A consumer group stores how far it has processed each partition. Streams need a Raft keyspace, \
such as `default`. docs/concepts/streams.md describes them.")]
pub struct StreamArgs {
    /// The subcommand.
    #[command(subcommand)]
    pub command: StreamCommand,
}

/// Subcommands of `quorate stream`.
#[derive(Clone, Debug, Subcommand)]
pub enum StreamCommand {
    /// Create a stream with a contract.
    #[command(after_help = "\
Examples:
  quorate stream create orders --partitions 4           keeps records for 7 days
  quorate stream create audit --unset retention-s       keeps records forever
  quorate stream create prices --cleanup compact        keeps the newest record of each key
  quorate stream create jobs --attempts-max 5 --dead-letter failed-jobs

The command succeeds if the stream exists with an equal contract. Exit code 4 if the contract differs.")]
    Create(Create),
    /// Create a stream, or give it the named settings.
    #[command(after_help = "\
Examples:
  quorate stream ensure emails --partitions 4 --retention-s 30d

A deployment may run the command each time. Fields that are not named keep their values, such as the \
groups that workers have declared.")]
    Ensure(Create),
    /// Change a stream's contract while it serves.
    #[command(after_help = "\
Examples:
  quorate stream alter orders --retention-s 86400
  quorate stream alter orders --unset retention-bytes --if-version 2

Fields that are not named keep their values. After partitions are added, a key may select another \
partition, so its new records have no order relative to its old records.")]
    Alter(Alter),
    /// Show a stream's contract, its numbers of delayed records and schedules, and its partitions' offsets and sizes.
    Show(NamedStream),
    /// List the keyspace's streams.
    List(Connection),
    /// Delete a stream with all its records.
    Delete(Delete),
    /// Protect a stream from being deleted or trimmed through any API, also by root.
    #[command(after_help = "\
Examples:
  quorate stream protect orders
  quorate access status                     lists the protections

The stream's retention still removes old records, but cannot be shortened.")]
    Protect(NamedStream),
    /// Lift a stream's protection.
    Unprotect(NamedStream),
    /// Permanently remove a partition's oldest records.
    #[command(after_help = "\
Examples:
  quorate stream trim orders --partition 2 --before 1000

The other records keep their offsets. Groups skip removed records, even if they have not read them.")]
    Trim(Trim),
    /// Append a record, or a record for each line of a file.
    Put(Put),
    /// Print records, alone or as a member of a consumer group.
    Read(Read),
    /// Run a program for each record, as a worker of a shared group.
    Work(Work),
    /// List the consumer groups with their lag.
    Groups(Connection),
    /// Show a group's committed offset, lag and owner for each partition.
    #[command(after_help = "\
Examples:
  quorate stream lag billing
  quorate stream lag billing --json | jq .lag

LAG counts the offsets that the group has yet to commit, and BEHIND is the age of the oldest of them. \
ATTEMPTS counts the deliveries of the next record: it grows if consumers keep failing at that record.")]
    Lag(NamedGroup),
    /// Set a group's offsets, to skip records or to process them again.
    #[command(after_help = "\
Examples:
  quorate stream reset billing orders --to latest                  skip the backlog
  quorate stream reset billing orders --to 18 --partition 2        continue after record 17
  quorate stream reset billing orders --to earliest --backwards    process everything again

All offsets change together. Stop the group's Kafka consumers first; other members lose their leases.")]
    Reset(Reset),
    /// Delete a consumer group with its offsets; the records stay.
    DeleteGroup(DeleteGroup),
}

/// A consumer group.
#[derive(Clone, Debug, Args)]
pub struct NamedGroup {
    /// Name of the consumer group
    #[arg(value_parser = NonEmptyStringValueParser::new())]
    pub group: String,
    /// Connection to the cluster.
    #[command(flatten)]
    pub connection: Connection,
}

/// `quorate stream create` and `ensure`.
#[derive(Clone, Debug, Args)]
pub struct Create {
    /// The contract.
    #[command(flatten)]
    pub fields: Fields,
    /// The stream.
    #[command(flatten, next_help_heading = None)]
    pub named: NamedStream,
}

/// `quorate stream alter`.
#[derive(Clone, Debug, Args)]
pub struct Alter {
    /// Only if the contract has this version (`stream show` prints it); otherwise the exit code is 4
    #[arg(long, value_name = "N", value_parser = value_parser!(u64).range(1..))]
    pub if_version: Option<u64>,
    /// The changed fields.
    #[command(flatten)]
    pub fields: Fields,
    /// The stream.
    #[command(flatten, next_help_heading = None)]
    pub named: NamedStream,
}

/// `quorate stream delete`.
#[derive(Clone, Debug, Args)]
pub struct Delete {
    /// Delete it without asking for its name
    #[arg(long)]
    pub yes: bool,
    /// Only if the contract has this version
    #[arg(long, value_name = "N", value_parser = value_parser!(u64).range(1..))]
    pub if_version: Option<u64>,
    /// The stream.
    #[command(flatten)]
    pub named: NamedStream,
}

/// `quorate stream delete-group`.
#[derive(Clone, Debug, Args)]
pub struct DeleteGroup {
    /// Delete it without asking for its name
    #[arg(long)]
    pub yes: bool,
    /// The group.
    #[command(flatten)]
    pub named: NamedGroup,
}

/// `quorate stream trim`.
#[derive(Clone, Debug, Args)]
pub struct Trim {
    /// The first offset to keep
    #[arg(long, value_name = "OFFSET")]
    pub before: u64,
    /// The partition; required if the stream has several
    #[arg(long, value_name = "N")]
    pub partition: Option<u32>,
    /// The stream.
    #[command(flatten)]
    pub named: NamedStream,
}

/// `quorate stream reset`.
#[derive(Clone, Debug, Args)]
pub struct Reset {
    /// Name of the consumer group; it is created if necessary
    #[arg(value_parser = NonEmptyStringValueParser::new())]
    pub group: String,
    /// The next record to process: earliest, latest, an offset, or time:MS (milliseconds since the Unix epoch)
    #[arg(long, value_name = "POSITION", value_parser = start)]
    pub to: Start,
    /// Only this partition; required for an offset if the stream has several [default: all]
    #[arg(long, value_name = "N")]
    pub partition: Option<u32>,
    /// Allow offsets to move back. Records then take effect again, even with exactly_once
    #[arg(long)]
    pub backwards: bool,
    /// Print the new offsets, but change nothing
    #[arg(long)]
    pub dry_run: bool,
    /// The stream.
    #[command(flatten)]
    pub named: NamedStream,
}

/// Fields of a stream's contract.
#[derive(Clone, Debug, Args, Serialize)]
#[command(next_help_heading = "Contract")]
pub struct Fields {
    /// Number of ordered logs: 1 to 1024; only grows. An ordered group has one consumer for each at a time, while any
    /// number of workers can share the jobs of one [default: 1]
    #[arg(long, value_name = "N")]
    partitions: Option<u32>,
    /// Remove records when retention ends (delete), when their key has a newer record (compact), or when --groups have
    /// committed them (consumed) [default: delete]
    #[arg(long, value_name = "WORD,WORD", value_delimiter = ',', value_parser = ["delete", "compact", "consumed"])]
    cleanup: Option<Vec<String>>,
    /// The groups for which retention waits, and whose workers may take jobs [default: the group of the first worker]
    #[arg(long, value_name = "NAME,NAME", value_delimiter = ',', value_parser = trimmed)]
    groups: Option<Vec<String>>,
    /// With delete: least age of a record at its removal, in seconds [default: 604800]
    #[arg(long, value_name = "S", value_parser = units::seconds(units::ANY))]
    retention_s: Option<u64>,
    /// With delete: size of a partition beyond which its oldest segments are removed
    #[arg(long, value_name = "BYTES", value_parser = units::bytes(units::ANY))]
    retention_bytes: Option<u64>,
    /// Replicas that have an acknowledged record on disk [default: the keyspace's, at least quorum]
    #[arg(long, value_name = "WORD", value_parser = ["quorum", "all"])]
    ack: Option<String>,
    /// Ordered groups commit before delivery, after processing, or only in a transaction. With exactly_once, a job
    /// may still finish without a transaction [default: at_least_once]
    #[arg(long, value_name = "WORD", value_parser = ["at_most_once", "at_least_once", "exactly_once"])]
    delivery: Option<String>,
    /// Whose clock sets the records' timestamps [default: producer]
    #[arg(long, value_name = "WORD", value_parser = ["producer", "append"])]
    timestamps: Option<String>,
    /// Largest batch of records, up to 4 MiB [default: 1048588]
    #[arg(long, value_name = "BYTES", value_parser = units::bytes(units::ANY))]
    batch_bytes_max: Option<u64>,
    /// Failed attempts after which a job is dead [default: 100], or an ordered group's record moves to --dead-letter
    #[arg(long, value_name = "N")]
    attempts_max: Option<u32>,
    /// Stream for copies of the records that have used up their attempts
    #[arg(long, value_name = "STREAM")]
    dead_letter: Option<String>,
    /// Wait of a shared group's job after its first failed attempt; it doubles with each attempt [default: 1000]
    #[arg(long, value_name = "MS", value_parser = units::milliseconds(units::ANY))]
    backoff_ms: Option<u64>,
    /// Longest wait of a failed job, up to 30 days [default: 3600000]
    #[arg(long, value_name = "MS", value_parser = units::milliseconds(units::ANY))]
    backoff_max_ms: Option<u64>,
    /// With compact: time for which tombstones stay readable, in seconds [default: 86400]
    #[arg(long, value_name = "S", value_parser = units::seconds(units::ANY))]
    tombstone_retention_s: Option<u64>,
    /// Size at which a segment is closed; retention and compaction work on closed segments [default: 134217728]
    #[arg(long, value_name = "BYTES", value_parser = units::bytes(units::ANY))]
    segment_bytes: Option<u64>,
    /// Age at which a segment is closed, in seconds [default: an eighth of the retention, at most a day]
    #[arg(long, value_name = "S", value_parser = units::seconds(units::ANY))]
    segment_s: Option<u64>,
    /// With several shards: whether the partitions are spread over them; fixed at creation [default: true]
    #[arg(long, value_name = "BOOL")]
    spread: Option<bool>,
    /// Leave a field without a value; may be repeated
    #[arg(long, value_name = "FIELD", value_parser = ["groups", "retention-s", "retention-bytes", "ack", "attempts-max", "dead-letter", "backoff-ms", "backoff-max-ms", "segment-s"])]
    #[serde(skip)]
    unset: Vec<String>,
}

fn trimmed(name: &str) -> Result<String, std::convert::Infallible> {
    Ok(name.trim().to_owned())
}

impl Fields {
    /// The given fields.
    pub fn contract(&self) -> Contract {
        let all = json!(self);
        let set = all.as_object().into_iter().flatten().filter(|(_, value)| !value.is_null());
        let contract =
            set.fold(Contract::new(), |contract, (field, value)| contract.set(field, value.clone()));
        self.unset.iter().fold(contract, |contract, field| {
            contract.set(&field.replace('-', "_"), if field == "groups" { json!([]) } else { Value::Null })
        })
    }
}
