//! Flags of `quorate runs`, the command about durable functions.

use clap::{
    Args, Subcommand,
    builder::{NonEmptyStringValueParser, PossibleValuesParser, TypedValueParser},
    value_parser,
};
use quorate::{api::streams::JOB_DELAY_MS_MAX, runs::RunState};

use super::{Connection, units};

/// `quorate runs`.
#[derive(Clone, Debug, Args)]
#[command(after_help = "\
Examples:
  quorate runs list                                   the functions, with the numbers of their runs
  quorate runs start order 17 --input '\"tea\"'
  quorate runs signal order 17 address '\"Oslo\"'
  quorate runs result order 17                        waits for the end
  quorate runs list order --state failed
  quorate runs show order 17                          the timeline of its steps

A durable function records its steps, so a run continues after any crash, and repeats no recorded \
step. Its code runs in a worker of your program, with the client for Python, TypeScript, Go or Rust. \
Inputs, signals and results are JSON. docs/reference/functions.md has the rules.")]
pub struct RunsArgs {
    /// The subcommand.
    #[command(subcommand)]
    pub command: RunsCommand,
}

/// Subcommands of `quorate runs`.
#[derive(Clone, Debug, Subcommand)]
pub enum RunsCommand {
    /// Start a run of a function, unless a run has the ID.
    #[command(after_help = "\
Examples:
  quorate runs start order 17 --input '\"tea\"' --key ann
  quorate runs start report --input - < report.json      with a random ID

The command is safe to repeat with the same ID: it then shows the existing run, whose input stays. \
The run is queued until a worker of the function takes it.")]
    Start(StartRun),
    /// List the functions, or the runs of one function.
    #[command(after_help = "\
Examples:
  quorate runs list
  quorate runs list order --state failed
  quorate runs list order --key ann --limit 100 --json

  QUEUED     ready for a worker
  RUNNING    claimed by a worker
  WAITING    waiting for a time, a signal, its children, or the next attempt of a step
  OVERDUE    waiting, although the time passed more than a minute ago

Runs are listed by state, with the latest first. Errors and progress are shortened, except with \
--json.")]
    List(ListRuns),
    /// Show a run with the timeline of its steps.
    #[command(after_help = "\
Examples:
  quorate runs show order 17
  quorate runs show order 17 --json | jq '.steps[] | select(.attempts > 1)'

BEGAN counts from the start of the run, and TOOK includes all attempts with their backoffs. Values \
are shortened, except with --json, which has them as strings with JSON text.")]
    Show(NamedRun),
    /// Wait for the end of a run, and print its result.
    #[command(after_help = "\
Examples:
  quorate runs result order 17
  quorate runs result order 17 --wait-ms 10s

Exit code 1 if the run has failed or was cancelled, 3 if it does not exist, and 5 if it has not \
ended within --wait-ms.")]
    Result(AwaitRun),
    /// Send a named signal to a run.
    #[command(after_help = "\
Examples:
  quorate runs signal order 17 address '\"Oslo\"'
  quorate runs signal agent 4 approval true

A signal may arrive before the run waits for it. Only the first signal of a name counts.")]
    Signal(SignalRun),
    /// Cancel a run and its children.
    #[command(after_help = "\
Examples:
  quorate runs cancel order 17

A run that no worker has begun ends at once. Any other run ends once a worker has undone its steps, \
and a running step is notified within a second. Exit code 4 if the run has completed or failed.")]
    Cancel(NamedRun),
    /// Continue a failed run at the step that has failed it.
    #[command(after_help = "\
Examples:
  quorate runs resume order 17

Mend the cause first, which `quorate runs show` names. The step gets new attempts, and the earlier \
steps do not run again. Exit code 4 if the run has undone steps, has completed, or was cancelled.")]
    Resume(NamedRun),
    /// Delete an ended run and its children, so that its ID can start a new run.
    #[command(after_help = "\
Examples:
  quorate runs delete order 17
  quorate runs delete order 17 --force     if no worker or no quota is left for its end

Exit code 4 if the run or a child is unfinished: cancel it first. Ended runs are also deleted after \
the retention of the stream _runs.FUNCTION, which is 7 days by default.")]
    Delete(DeleteRun),
}

/// `quorate runs delete`.
#[derive(Clone, Debug, Args)]
pub struct DeleteRun {
    /// The run.
    #[command(flatten)]
    pub run: NamedRun,
    /// Also delete unfinished runs, without undoing their steps
    #[arg(long)]
    pub force: bool,
}

/// One run.
#[derive(Clone, Debug, Args)]
pub struct NamedRun {
    /// Name of the function
    #[arg(value_parser = NonEmptyStringValueParser::new())]
    pub function: String,
    /// The run's ID
    #[arg(value_parser = NonEmptyStringValueParser::new())]
    pub id: String,
    /// Connection to the cluster.
    #[command(flatten)]
    pub connection: Connection,
}

/// `quorate runs start`.
#[derive(Clone, Debug, Args)]
pub struct StartRun {
    /// Name of the function
    #[arg(value_parser = NonEmptyStringValueParser::new())]
    pub function: String,
    /// The run's ID, without `~` [default: a random ID]
    #[arg(value_parser = NonEmptyStringValueParser::new())]
    pub id: Option<String>,
    /// The function's argument; `-` reads standard input
    #[arg(long, value_name = "JSON", default_value = "null", allow_negative_numbers = true)]
    pub input: String,
    /// The key for flow control and lists, such as a customer
    #[arg(long, value_name = "KEY", value_parser = NonEmptyStringValueParser::new())]
    pub key: Option<String>,
    /// Connection to the cluster.
    #[command(flatten)]
    pub connection: Connection,
}

/// `quorate runs list`.
#[derive(Clone, Debug, Args)]
pub struct ListRuns {
    /// Name of the function. Without it, the functions are listed
    #[arg(value_parser = NonEmptyStringValueParser::new())]
    pub function: Option<String>,
    /// List only the runs in this state
    #[arg(long, value_name = "WORD", requires = "function", value_parser = run_state())]
    pub state: Option<RunState>,
    /// List only the runs with this key
    #[arg(long, value_name = "KEY", requires = "function", value_parser = NonEmptyStringValueParser::new())]
    pub key: Option<String>,
    /// Stop after this number of runs [default: 20]
    #[arg(long, value_name = "N", requires = "function", value_parser = value_parser!(u32).range(1..))]
    pub limit: Option<u32>,
    /// Continue an earlier list at the position that it has printed
    #[arg(long, value_name = "POSITION", requires = "function")]
    pub after: Option<String>,
    /// Connection to the cluster.
    #[command(flatten)]
    pub connection: Connection,
}

/// `quorate runs result`.
#[derive(Clone, Debug, Args)]
pub struct AwaitRun {
    /// Stop waiting after this time; 0 does not wait [default: no limit]
    #[arg(long, value_name = "MS", value_parser = units::milliseconds(0..=JOB_DELAY_MS_MAX))]
    pub wait_ms: Option<u64>,
    /// The run.
    #[command(flatten)]
    pub run: NamedRun,
}

/// `quorate runs signal`.
#[derive(Clone, Debug, Args)]
pub struct SignalRun {
    /// Name of the function
    #[arg(value_parser = NonEmptyStringValueParser::new())]
    pub function: String,
    /// The run's ID
    #[arg(value_parser = NonEmptyStringValueParser::new())]
    pub id: String,
    /// Name of the signal
    #[arg(value_parser = NonEmptyStringValueParser::new())]
    pub name: String,
    /// The signal's value; `-` reads standard input
    #[arg(value_name = "JSON", default_value = "null", allow_negative_numbers = true)]
    pub value: String,
    /// Connection to the cluster.
    #[command(flatten)]
    pub connection: Connection,
}

fn run_state() -> impl TypedValueParser<Value = RunState> {
    PossibleValuesParser::new(["queued", "running", "waiting", "completed", "failed", "cancelled"])
        .try_map(|name| serde_json::from_value::<RunState>(name.into()))
}
