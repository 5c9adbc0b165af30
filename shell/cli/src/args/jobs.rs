//! Flags of the commands about the jobs of shared groups: `jobs` and `stream work`.

use std::ffi::OsString;

use clap::{
    ArgGroup, Args, Subcommand,
    builder::{NonEmptyStringValueParser, PossibleValuesParser, TypedValueParser},
    value_parser,
};
use quorate::{
    api::streams::{JOB_DELAY_MS_MAX, LEASE_MS_DEFAULT, LEASE_MS_MAX},
    jobs::JobState,
};

use super::{
    Connection, NamedStream,
    flow::{JobKeyArg, LimitJobs, ListKeys, NamedQueue},
    stream::NamedGroup,
    units,
};

/// `quorate jobs`.
#[derive(Clone, Debug, Args)]
#[command(after_help = "\
Examples:
  quorate jobs show senders
  quorate jobs list senders emails --state retrying    with each job's last error
  quorate jobs run senders emails --offset 18          retry that job now
  quorate jobs return senders emails --all             retry all dead jobs
  quorate jobs limit senders emails --key-rate 10/s    for each key, such as a customer
  quorate jobs keys senders emails                     why each key waits

In a shared group, each record of a stream is a job, which one worker takes and finishes alone. \
`quorate stream put` adds a job, and `quorate stream work` is a worker. \
docs/reference/jobs.md has the rules.")]
pub struct JobsArgs {
    /// The subcommand.
    #[command(subcommand)]
    pub command: JobsCommand,
}

/// Subcommands of `quorate jobs`.
#[derive(Clone, Debug, Subcommand)]
pub enum JobsCommand {
    /// Count a shared group's jobs in each stream and state.
    #[command(after_help = "\
Examples:
  quorate jobs show senders
  quorate jobs show senders --json | jq '.queues[].dead'

  WAITING    ready for a worker
  RUNNING    leased to a worker
  RETRYING   waiting for their backoff or their snooze
  DYING      past their last attempt; the next request of a worker appends their dead letters
  DEAD       rejected or past their last attempt; they stay until you return or cancel them
  OLDEST     the age of the oldest job that is neither finished nor dead
  WAIT       the time for which a ready job has waited; it grows if the workers are too few

WAIT ignores the jobs that a limit or a pause holds back. A queue with limits or keys has further \
lines, which `quorate jobs keys --help` explains.")]
    Show(NamedGroup),
    /// List a stream's jobs in one state, with their attempts and last errors.
    #[command(after_help = "\
Examples:
  quorate jobs list senders emails
  quorate jobs list senders emails --state running     with each job's worker
  quorate jobs list senders emails --state dead --limit 500 --json

DUE IN is the rest of a running job's lease, or of a retrying job's wait. Values and errors are \
shortened, except with --json.")]
    List(ListJobs),
    /// End the wait of a retrying or dying job, so that a worker takes it now.
    #[command(after_help = "\
Examples:
  quorate jobs run senders emails --offset 18
  quorate jobs run senders emails --offset 18 --partition 2

Exit code 4 if the job is neither retrying nor dying.")]
    Run(NamedJob),
    /// Finish a job in any state without running it.
    #[command(after_help = "\
Examples:
  quorate jobs cancel senders emails --offset 18
  quorate jobs cancel senders emails --offset 18 --partition 2
  quorate jobs cancel senders emails --all-dead
  quorate jobs cancel senders emails --key acme

The worker of a running job loses its lease. The record stays in its stream. Exit code 4 if no \
unfinished job is at that offset. --key spares the running jobs, which may fail and retry, so pause \
the key first to be rid of all its jobs.")]
    Cancel(CancelJobs),
    /// Let dead jobs run again, with new attempts.
    #[command(after_help = "\
Examples:
  quorate jobs return senders emails --offset 18
  quorate jobs return senders emails --all

A returned job keeps its offset, and runs again only in this group. Exit code 4 if the job at the \
offset is not dead.")]
    Return(ReturnJobs),
    /// Show or change the limits of a queue, of each of its keys, or of one key.
    Limit(LimitJobs),
    /// Let no further job of a queue start, or no further job of one key.
    #[command(after_help = "\
Examples:
  quorate jobs pause senders hooks
  quorate jobs pause senders hooks --key acme

Running jobs continue, and producers can still add jobs. The pause lasts until `quorate jobs resume`, \
and holds only for this group. The waiting jobs count towards the stream's retention_bytes.")]
    Pause(NamedQueue),
    /// End the pause of a queue, or the pause, the snooze and the open breaker of one key.
    #[command(after_help = "\
Examples:
  quorate jobs resume senders hooks               keys with their own pauses stay paused
  quorate jobs resume senders hooks --key acme")]
    Resume(NamedQueue),
    /// List the keys of a stream's jobs, and the reason why each key waits.
    Keys(ListKeys),
}

/// `quorate jobs list`.
#[derive(Clone, Debug, Args)]
pub struct ListJobs {
    /// Name of the shared group
    #[arg(value_parser = NonEmptyStringValueParser::new())]
    pub group: String,
    /// The state of the listed jobs
    #[arg(long, value_name = "WORD", default_value = "waiting", value_parser = job_state())]
    pub state: JobState,
    /// Stop after this number of jobs
    #[arg(long, value_name = "N", default_value_t = 20, value_parser = value_parser!(u32).range(1..))]
    pub limit: u32,
    /// Continue an earlier list at the position that it has printed
    #[arg(long, value_name = "POSITION")]
    pub after: Option<String>,
    /// The stream.
    #[command(flatten)]
    pub named: NamedStream,
}

/// One job.
#[derive(Clone, Debug, Args)]
pub struct NamedJob {
    /// Name of the shared group
    #[arg(value_parser = NonEmptyStringValueParser::new())]
    pub group: String,
    /// Name of the stream, as `quorate jobs list` shows it
    #[arg(value_parser = NonEmptyStringValueParser::new())]
    pub stream: String,
    /// The job's offset
    #[arg(long, value_name = "N")]
    pub offset: u64,
    /// The job's partition; required if the stream has several
    #[arg(long, value_name = "N")]
    pub partition: Option<u32>,
    /// Connection to the cluster.
    #[command(flatten)]
    pub connection: Connection,
}

/// `quorate jobs cancel`.
#[derive(Clone, Debug, Args)]
#[command(
    group(ArgGroup::new("jobs").args(["offset", "all_dead", "key"]).required(true)),
    override_usage = "quorate jobs cancel [OPTIONS] <GROUP> <STREAM> <--offset <N>|--all-dead|--key <KEY>>"
)]
pub struct CancelJobs {
    /// Name of the shared group
    #[arg(value_parser = NonEmptyStringValueParser::new())]
    pub group: String,
    /// Name of the stream, as `quorate jobs list` shows it
    #[arg(value_parser = NonEmptyStringValueParser::new())]
    pub stream: String,
    /// The offset of one job
    #[arg(long, value_name = "N")]
    pub offset: Option<u64>,
    /// The job's partition; required if the stream has several
    #[arg(long, value_name = "N", conflicts_with_all = ["all_dead", "key"])]
    pub partition: Option<u32>,
    /// Cancel each job that the list of the group's dead jobs in the stream has
    #[arg(long)]
    pub all_dead: bool,
    /// The key whose jobs are cancelled.
    #[command(flatten)]
    pub key: JobKeyArg,
    /// Connection to the cluster.
    #[command(flatten)]
    pub connection: Connection,
}

/// `quorate jobs return`.
#[derive(Clone, Debug, Args)]
#[command(
    group(ArgGroup::new("jobs").args(["offset", "all"]).required(true)),
    override_usage = "quorate jobs return [OPTIONS] <GROUP> <STREAM> <--offset <N>|--all>"
)]
pub struct ReturnJobs {
    /// Name of the shared group
    #[arg(value_parser = NonEmptyStringValueParser::new())]
    pub group: String,
    /// Name of the stream with the jobs
    #[arg(value_parser = NonEmptyStringValueParser::new())]
    pub stream: String,
    /// The offset of one dead job
    #[arg(long, value_name = "N")]
    pub offset: Option<u64>,
    /// The job's partition; required if the stream has several
    #[arg(long, value_name = "N", conflicts_with = "all")]
    pub partition: Option<u32>,
    /// Return all of the group's dead jobs in the stream
    #[arg(long)]
    pub all: bool,
    /// Connection to the cluster.
    #[command(flatten)]
    pub connection: Connection,
}

/// `quorate stream work`.
#[derive(Clone, Debug, Args)]
#[command(after_help = "\
Examples:
  quorate stream work emails --group senders --concurrency 4 -- ./send.sh
  quorate stream work urgent emails --group senders -- ./send.sh     prefers the jobs of `urgent`
  quorate stream work images --group thumbs --until-idle -- sh -c 'cat > $QUORATE_JOB_OFFSET.png'

The record's value is the program's standard input. The variables QUORATE_JOB_KEYSPACE, _GROUP, \
_STREAM, _PARTITION, _OFFSET, _ATTEMPT, _TOKEN and _KEY describe the job. QUORATE_JOB_KEY is unset without a \
key, and for a key with a zero byte or more than 64 KiB. TRACEPARENT and TRACESTATE have the record's \
headers of these names. As its last step, a program may finish its job together with its writes: see \
`ack` in `quorate txn --help`. Its commands inherit the endpoints, but need \
`--keyspace $QUORATE_JOB_KEYSPACE`, and the login from the environment or from their own flags.

  exit code 0     finishes the job
  exit code 65    makes the job dead
  exit code 75    runs the job again after 5 s, and uses no attempt: for an outage or a quota
  any other end   fails the attempt, with the end of standard error as the job's error

A job can run more than once. At the time limit, or if the job's lease is lost, the program's \
processes get SIGTERM, and SIGKILL 2 s later. After SIGINT, SIGTERM or SIGHUP, the command takes \
no more jobs, and waits for --grace-ms, or for a further signal after more than a second. It then \
ends the programs, and their jobs lose no attempt. If the command is killed, its programs are killed \
too. `quorate jobs` shows and mends the queue.")]
pub struct Work {
    /// Names of up to 16 streams. A later stream gives jobs only if the earlier streams have too few
    #[arg(value_name = "STREAM", required = true, value_parser = NonEmptyStringValueParser::new())]
    pub streams: Vec<String>,
    /// The shared group, which any number of workers can use; it is created if necessary
    #[arg(long, value_name = "NAME", value_parser = NonEmptyStringValueParser::new())]
    pub group: String,
    /// Number of programs that run at once
    #[arg(long, value_name = "N", default_value_t = 1, value_parser = value_parser!(u16).range(1..))]
    pub concurrency: u16,
    /// End a program after this time, and fail its attempt
    #[arg(long, value_name = "MS", default_value = "30m", value_parser = units::milliseconds(1..=JOB_DELAY_MS_MAX))]
    pub time_limit_ms: u64,
    /// Time after which the jobs of a killed worker fail; a running worker renews its leases
    #[arg(long, value_name = "MS", default_value_t = LEASE_MS_DEFAULT, value_parser = units::milliseconds(100..=LEASE_MS_MAX))]
    pub lease_ms: u64,
    /// Time for which programs may continue after SIGINT, SIGTERM or SIGHUP
    #[arg(long, value_name = "MS", default_value = "25s", value_parser = units::milliseconds(0..=JOB_DELAY_MS_MAX))]
    pub grace_ms: u64,
    /// Exit once no program runs and no job is ready, and fail instead of waiting during an outage
    #[arg(long)]
    pub until_idle: bool,
    /// The worker's name in lists of jobs [default: host and process]
    #[arg(long, value_name = "NAME")]
    pub member: Option<String>,
    /// The program and its arguments
    #[arg(value_name = "PROGRAM", last = true, required = true)]
    pub command: Vec<OsString>,
    /// Connection to the cluster.
    #[command(flatten)]
    pub connection: Connection,
}

fn job_state() -> impl TypedValueParser<Value = JobState> {
    PossibleValuesParser::new(["waiting", "running", "retrying", "dying", "dead"])
        .try_map(|name| name.parse::<JobState>())
}
