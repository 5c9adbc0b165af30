//! Flow control of a shared group in one stream: its limits, its pauses, and the keys of its jobs.

use std::{collections::BTreeMap, fmt, str::FromStr};

use bytes::Bytes;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::{
    binary::{base64_schema, optional_base64},
    lenient,
    receipt::Receipt,
    strict::{given, given_object, given_whole, whole},
};

/// Highest limit of running jobs, of a rate's jobs and of a breaker's failures.
pub const FLOW_LIMIT_MAX: u32 = 1_000_000;
/// Longest period of a rate, in seconds.
pub const RATE_PERIOD_S_MAX: u32 = 24 * 60 * 60;
/// Length up to which flow control keeps a job's key unchanged, in bytes.
pub const JOB_KEY_BYTES_MAX: usize = 256;
/// Most keys of a page. Each needs a query for the age of its oldest job.
pub const JOB_KEYS_MAX: u32 = 100;
/// The reasons why a key starts no job, in the order in which they are tested. `worker` means that the key is ready.
pub const WAIT_REASONS: [&str; 10] = [
    "no_job",
    "pause",
    "snooze",
    "breaker",
    "order",
    "concurrency",
    "backoff",
    "open_jobs",
    "rate",
    "worker",
];

/// A number of job starts in a number of seconds. Retries count as starts.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
#[cfg_attr(not(feature = "exhaustive"), non_exhaustive)]
pub struct JobRate {
    /// Number of starts.
    #[serde(deserialize_with = "whole")]
    #[schemars(range(min = 1, max = FLOW_LIMIT_MAX))]
    pub jobs: u32,
    /// The period, in seconds.
    #[serde(deserialize_with = "whole")]
    #[schemars(range(min = 1, max = RATE_PERIOD_S_MAX))]
    pub per_s: u32,
}

impl JobRate {
    /// At most `jobs` starts in `per_s` seconds.
    pub fn new(jobs: u32, per_s: u32) -> JobRate {
        JobRate { jobs, per_s }
    }
}

/// The units of a rate's period with their seconds.
const PERIOD_UNITS: [(char, u32); 4] = [('d', 86_400), ('h', 3_600), ('m', 60), ('s', 1)];

/// The rate as in `10/s`, `30/m` or `7/90s`.
impl fmt::Display for JobRate {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match PERIOD_UNITS.into_iter().find(|(_, seconds)| self.per_s == *seconds) {
            Some((unit, _)) => write!(f, "{}/{unit}", self.jobs),
            None => write!(f, "{}/{}s", self.jobs, self.per_s),
        }
    }
}

/// Parses a number of jobs, a slash, and a period in `s`, `m`, `h` or `d`, as in `10/s` or `100/15m`.
impl FromStr for JobRate {
    type Err = String;

    fn from_str(text: &str) -> Result<JobRate, String> {
        let rate = text.split_once('/').and_then(|(jobs, period)| {
            let (count, seconds) = PERIOD_UNITS
                .into_iter()
                .find_map(|(unit, seconds)| Some((period.strip_suffix(unit)?, seconds)))?;
            let count: u32 = if count.is_empty() { 1 } else { count.parse().ok()? };
            Some(JobRate { jobs: jobs.parse().ok()?, per_s: count.checked_mul(seconds)? })
        });
        rate.filter(|rate| {
            (1..=FLOW_LIMIT_MAX).contains(&rate.jobs) && (1..=RATE_PERIOD_S_MAX).contains(&rate.per_s)
        })
        .ok_or_else(|| {
            format!(
                "write 1 to {FLOW_LIMIT_MAX} jobs in a period of up to a day, such as 10/s, 30/m or 100/15m"
            )
        })
    }
}

/// A change of flow control. It applies as a whole, and the settings that it does not name keep their values.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
#[cfg_attr(not(feature = "exhaustive"), non_exhaustive)]
pub struct FlowRequest {
    /// Name of the stream with the jobs.
    #[schemars(extend("example" = "orders"))]
    pub stream: String,
    /// The key whose override changes, as text. An override has only `paused` and the settings that begin with `key_`.
    #[serde(default, deserialize_with = "given", skip_serializing_if = "Option::is_none")]
    pub key: Option<String>,
    /// The key's bytes, in base64.
    #[serde(default, deserialize_with = "given", skip_serializing_if = "Option::is_none")]
    #[schemars(schema_with = "base64_schema")]
    pub key_base64: Option<String>,
    /// Whether the keys share the workers. Otherwise, jobs start in the order in which they became ready.
    #[serde(default, deserialize_with = "given", skip_serializing_if = "Option::is_none")]
    pub fair: Option<bool>,
    /// Whether no job of the queue, or of the key, starts. For a key, `false` also ends its snooze and closes its breaker.
    #[serde(default, deserialize_with = "given", skip_serializing_if = "Option::is_none")]
    pub paused: Option<bool>,
    /// Most running jobs of the whole queue.
    #[serde(default, deserialize_with = "given_whole", skip_serializing_if = "Option::is_none")]
    #[schemars(range(min = 1, max = FLOW_LIMIT_MAX))]
    pub concurrency: Option<u32>,
    /// Most starts of the whole queue.
    #[serde(default, deserialize_with = "given_object", skip_serializing_if = "Option::is_none")]
    pub rate: Option<JobRate>,
    /// Most running jobs of a key.
    #[serde(default, deserialize_with = "given_whole", skip_serializing_if = "Option::is_none")]
    #[schemars(range(min = 1, max = FLOW_LIMIT_MAX))]
    pub key_concurrency: Option<u32>,
    /// Most starts of a key.
    #[serde(default, deserialize_with = "given_object", skip_serializing_if = "Option::is_none")]
    pub key_rate: Option<JobRate>,
    /// Whether a key's jobs run one at a time, by offset. A retrying or dead job then blocks its key.
    #[serde(default, deserialize_with = "given", skip_serializing_if = "Option::is_none")]
    pub key_order: Option<bool>,
    /// Number of `fail` results in a row that open a key's circuit breaker.
    #[serde(default, deserialize_with = "given_whole", skip_serializing_if = "Option::is_none")]
    #[schemars(range(min = 1, max = FLOW_LIMIT_MAX))]
    pub key_breaker: Option<u32>,
    /// The limits to remove. A key then inherits them from the queue. A request cannot both set and remove a limit.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub unset: Vec<FlowLimit>,
}

/// The name of a limit.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
#[schemars(inline)]
#[allow(missing_docs, reason = "a variant's comment would turn the schema into a list of alternatives")]
#[cfg_attr(not(feature = "exhaustive"), non_exhaustive)]
pub enum FlowLimit {
    Concurrency,
    Rate,
    KeyConcurrency,
    KeyRate,
    KeyOrder,
    KeyBreaker,
}

/// The settings of a queue. A limit is null if it is not set.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[cfg_attr(not(feature = "exhaustive"), non_exhaustive)]
pub struct FlowSettings {
    /// Whether the keys share the workers.
    pub fair: bool,
    /// Whether no job of the queue starts.
    pub paused: bool,
    /// Most running jobs of the whole queue.
    pub concurrency: Option<u32>,
    /// Most starts of the whole queue.
    #[serde(deserialize_with = "lenient::object_or_null")]
    pub rate: Option<JobRate>,
    /// Most running jobs of each key.
    pub key_concurrency: Option<u32>,
    /// Most starts of each key.
    #[serde(deserialize_with = "lenient::object_or_null")]
    pub key_rate: Option<JobRate>,
    /// Whether each key's jobs run one at a time, by offset.
    pub key_order: bool,
    /// Number of `fail` results in a row that open a key's circuit breaker.
    pub key_breaker: Option<u32>,
}

/// The settings of one key. A limit is null if it is not set.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[cfg_attr(not(feature = "exhaustive"), non_exhaustive)]
pub struct JobKeyLimits {
    /// Whether the key itself is paused.
    pub paused: bool,
    /// Most running jobs of the key.
    pub key_concurrency: Option<u32>,
    /// Most starts of the key.
    #[serde(deserialize_with = "lenient::object_or_null")]
    pub key_rate: Option<JobRate>,
    /// Whether the key's jobs run one at a time, by offset.
    pub key_order: Option<bool>,
    /// Number of `fail` results in a row that open the key's circuit breaker.
    pub key_breaker: Option<u32>,
}

/// The key of some jobs. A key above 256 bytes is shown as its beginning and a hash, which requests accept too.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[cfg_attr(not(feature = "exhaustive"), non_exhaustive)]
pub struct JobKey {
    /// The key as text; null if it is not UTF-8, and for the jobs without a key.
    #[serde(rename = "key")]
    pub text: Option<String>,
    /// The key's bytes, which JSON has in base64; null for the jobs without a key.
    #[serde(rename = "key_base64", default, with = "optional_base64")]
    #[schemars(with = "Option<String>")]
    pub bytes: Option<Bytes>,
}

/// A key with its own limits, or with a pause. It inherits the limits that are null.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[cfg_attr(not(feature = "exhaustive"), non_exhaustive)]
pub struct FlowOverride {
    /// The key.
    #[serde(flatten)]
    pub key: JobKey,
    /// The key's own settings.
    #[serde(flatten)]
    pub limits: JobKeyLimits,
}

/// The settings of a queue, and a page of its overrides.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[cfg_attr(not(feature = "exhaustive"), non_exhaustive)]
pub struct FlowPage {
    /// The settings.
    #[serde(flatten)]
    pub settings: FlowSettings,
    /// The overrides and the paused keys, by key.
    pub overrides: Vec<FlowOverride>,
    /// The `after` of the next page; null on the last page.
    pub next: Option<String>,
    /// The consistency and durability guarantees that apply to this response.
    pub receipt: Receipt,
}

/// The settings of a queue, and the reasons why its jobs wait.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[cfg_attr(not(feature = "exhaustive"), non_exhaustive)]
pub struct QueueFlow {
    /// The settings.
    #[serde(flatten)]
    pub settings: FlowSettings,
    /// Number of keys with their own limits, or with a pause.
    pub overrides: u64,
    /// `pause`, `concurrency` or `rate` while that setting of the whole queue stops all keys; otherwise null.
    pub blocked: Option<String>,
    /// Number of keys for each `reason` of the list of keys. A reason without keys is absent.
    pub keys: BTreeMap<String, u64>,
    /// Number of jobs whose keys the queue has yet to read. It is 0 for a queue that reads no keys.
    pub unlabelled: u64,
    /// Whether a partition reads no further keys until some of its jobs are finished.
    pub labels_full: bool,
}

/// A page of the keys that a queue knows.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[cfg_attr(not(feature = "exhaustive"), non_exhaustive)]
pub struct JobKeyPage {
    /// The keys, by partition and key.
    pub keys: Vec<JobKeyState>,
    /// Number of jobs that the list lacks, because the queue has not read their keys. A queue reads keys when a worker
    /// asks for jobs, and only if their order or a limit depends on them.
    pub unlabelled: u64,
    /// The `after` of the next page; null on the last page.
    pub next: Option<String>,
    /// The consistency and durability guarantees that apply to this response.
    pub receipt: Receipt,
}

/// The jobs of one key in one partition.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[cfg_attr(not(feature = "exhaustive"), non_exhaustive)]
pub struct JobKeyState {
    /// Number of the partition.
    pub partition: u32,
    /// The key.
    #[serde(flatten)]
    pub key: JobKey,
    /// Number of jobs that wait for their first attempt.
    pub waiting: u64,
    /// Number of jobs that are leased to workers.
    pub running: u64,
    /// Number of jobs that wait for their backoff or their snooze.
    pub retrying: u64,
    /// Number of jobs whose dead letters are not appended yet.
    pub dying: u64,
    /// Number of dead jobs.
    pub dead: u64,
    /// The lowest offset among the key's next new job, its next retry and its first dead job; null without such a job.
    /// With `key_order`, that job blocks the others.
    pub oldest_offset: Option<u64>,
    /// Age of that job in milliseconds, accurate to ten seconds; 0 without such a job.
    pub oldest_age_ms: u64,
    /// The reason why the key starts no job. `worker` means that it is ready, and waits for its turn.
    #[schemars(extend("enum" = WAIT_REASONS))]
    pub reason: String,
    /// Time until the reason ends by itself, in milliseconds; null if it has no such time.
    pub due_in_ms: Option<u64>,
    /// Number of `fail` results in a row that the key's breaker has counted.
    pub failures: u32,
    /// The settings that apply to the key.
    pub limits: JobKeyLimits,
}

/// A request to finish all jobs of a key that do not run. It needs either `key` or `key_base64`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
#[cfg_attr(not(feature = "exhaustive"), non_exhaustive)]
pub struct CancelKeyRequest {
    /// Name of the stream with the jobs.
    #[schemars(extend("example" = "orders"))]
    pub stream: String,
    /// The key as text.
    #[serde(default, deserialize_with = "given", skip_serializing_if = "Option::is_none")]
    pub key: Option<String>,
    /// The key's bytes, in base64.
    #[serde(default, deserialize_with = "given", skip_serializing_if = "Option::is_none")]
    #[schemars(schema_with = "base64_schema")]
    pub key_base64: Option<String>,
    /// The `next` of the previous response. With it, the request leaves the untried jobs that were appended after the
    /// first request.
    #[serde(default, deserialize_with = "given", skip_serializing_if = "Option::is_none")]
    pub after: Option<String>,
}

/// Response to the cancellation of a key's jobs.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[cfg_attr(not(feature = "exhaustive"), non_exhaustive)]
pub struct KeyCancelled {
    /// Number of jobs that the request has finished.
    pub cancelled: u64,
    /// Present if the key may have further jobs. Repeat the request with this value as `after`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub next: Option<String>,
    /// The consistency and durability guarantees that apply to this response.
    pub receipt: Receipt,
}
