//! Flags of the commands about the flow control of a queue: `jobs limit`, `pause`, `resume` and `keys`.

use std::ffi::OsString;

use clap::{
    Args,
    builder::{NonEmptyStringValueParser, PossibleValuesParser, RangedI64ValueParser},
    value_parser,
};
use quorate::{
    api::streams::{FLOW_LIMIT_MAX, WAIT_REASONS},
    jobs::{FlowLimit, JobRate},
};

use super::{NamedStream, bytes_of};

/// The optional key of a command about jobs.
#[derive(Clone, Debug, Args)]
pub struct JobKeyArg {
    /// Only the jobs whose records have this key
    #[arg(long, value_name = "KEY")]
    key: Option<OsString>,
    /// KEY is percent-encoded: `a%00b` is `a`, a NUL byte, `b`
    #[arg(long, requires = "key")]
    percent: bool,
}

impl JobKeyArg {
    /// The key's bytes.
    pub fn bytes(&self) -> Option<Vec<u8>> {
        let bytes = bytes_of(self.key.as_ref()?);
        Some(if self.percent { percent_encoding::percent_decode(&bytes).collect() } else { bytes })
    }
}

/// The jobs of a group in a stream, or those of one key.
#[derive(Clone, Debug, Args)]
pub struct NamedQueue {
    /// Name of the shared group
    #[arg(value_parser = NonEmptyStringValueParser::new())]
    pub group: String,
    /// The key.
    #[command(flatten)]
    pub key: JobKeyArg,
    /// The stream.
    #[command(flatten)]
    pub named: NamedStream,
}

/// `quorate jobs limit`.
#[derive(Clone, Debug, Args)]
#[command(after_help = "\
Examples:
  quorate jobs limit senders hooks                     show the limits and the overrides
  quorate jobs limit senders hooks --key-concurrency 4 --key-rate 10/s --key-breaker 5
  quorate jobs limit senders hooks --key acme --key-rate 50/s    an override for one key
  quorate jobs limit senders hooks --key acme --unset key_rate   it inherits the rate again
  quorate jobs limit senders hooks --rate 600/m        for all keys together

A job's key is the key of its record, such as a customer. A limit holds for all workers together, \
and drops no job. Limits that you do not name keep their values, and a lower limit stops no running \
job. The limits of keys need a stream with one partition, and do not apply to jobs without a key. \
docs/reference/flow-control.md has the rules.")]
pub struct LimitJobs {
    /// Most running jobs of each key
    #[arg(long, value_name = "N", value_parser = limit())]
    pub key_concurrency: Option<u32>,
    /// Most starts of each key, retries included, such as 10/s, 30/m or 100/15m
    #[arg(long, value_name = "RATE")]
    pub key_rate: Option<JobRate>,
    /// Run each key's jobs one at a time, by offset; a retrying or dead job blocks its key
    #[arg(long)]
    pub key_order: bool,
    /// Let a key's jobs run in parallel
    #[arg(long, conflicts_with = "key_order")]
    pub no_key_order: bool,
    /// Stop a key after this number of failures in a row, until a probing job succeeds
    #[arg(long, value_name = "N", value_parser = limit())]
    pub key_breaker: Option<u32>,
    /// Most running jobs of the whole queue
    #[arg(long, value_name = "N", value_parser = limit(), conflicts_with = "key")]
    pub concurrency: Option<u32>,
    /// Most starts of the whole queue
    #[arg(long, value_name = "RATE", conflicts_with = "key")]
    pub rate: Option<JobRate>,
    /// Serve the key with the fewest running jobs first, as a new queue does
    #[arg(long, conflicts_with = "key")]
    pub fair: bool,
    /// Start jobs in the order in which they became ready, whatever their keys
    #[arg(long, conflicts_with_all = ["key", "fair"])]
    pub no_fair: bool,
    /// Remove limits: concurrency, rate, key_concurrency, key_rate, key_order or key_breaker
    #[arg(long, value_name = "NAME", value_delimiter = ',', value_parser = limit_name)]
    pub unset: Vec<FlowLimit>,
    /// The queue.
    #[command(flatten)]
    pub queue: NamedQueue,
}

/// `quorate jobs keys`.
#[derive(Clone, Debug, Args)]
#[command(after_help = "\
Examples:
  quorate jobs keys senders hooks
  quorate jobs keys senders hooks --reason breaker     the keys whose jobs keep failing
  quorate jobs keys senders hooks --key acme --json    with its limits and its oldest offset

REASON says why a key starts no job, and DUE IN when that ends by itself:
  worker        the key is ready; add workers if it stays so
  concurrency   it has its most running jobs
  rate          it has used its starts
  order         an earlier job runs, waits for its retry, or is dead
  backoff       all its jobs wait for their own backoffs or snoozes
  breaker       its jobs keep failing, so only one probes after each backoff
  snooze        a worker has snoozed the whole key
  pause         `quorate jobs pause` has stopped it
  open_jobs     the partition has its most running, retrying and dead jobs
  no_job        it has no waiting or retrying job

A queue reads the keys of new jobs when a worker asks, so the list may lack the newest jobs.")]
pub struct ListKeys {
    /// Only the keys that wait for this reason
    #[arg(long, value_name = "WORD", value_parser = PossibleValuesParser::new(WAIT_REASONS), hide_possible_values = true)]
    pub reason: Option<String>,
    /// Stop after this number of keys
    #[arg(long, value_name = "N", default_value_t = 20, value_parser = value_parser!(u32).range(1..))]
    pub limit: u32,
    /// Continue an earlier list at the position that it has printed
    #[arg(long, value_name = "POSITION")]
    pub after: Option<String>,
    /// The queue.
    #[command(flatten)]
    pub queue: NamedQueue,
}

fn limit() -> RangedI64ValueParser<u32> {
    value_parser!(u32).range(1..=i64::from(FLOW_LIMIT_MAX))
}

/// Accepts a limit's name as in JSON, or as in its flag.
fn limit_name(text: &str) -> Result<FlowLimit, String> {
    serde_json::from_value(text.replace('-', "_").into())
        .map_err(|_| "name concurrency, rate, key_concurrency, key_rate, key_order or key_breaker".to_owned())
}
