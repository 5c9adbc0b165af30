//! Schedules, which append a record at each due time.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::{NewRecord, Position, RecordContent};
use crate::{
    receipt::Receipt,
    strict::{object, whole_or_null},
};

/// Shortest and longest interval of a schedule, in milliseconds.
pub const SCHEDULE_EVERY_MS: (u64, u64) = (1_000, 366 * 24 * 60 * 60 * 1_000);

/// The record of a schedule, with either `every_ms` or `cron`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
#[cfg_attr(not(feature = "exhaustive"), non_exhaustive)]
pub struct PutScheduleRequest {
    /// The record, without a delay and without `timestamp_ms`.
    #[serde(deserialize_with = "object")]
    pub record: NewRecord,
    /// The due times are the multiples of this interval since 1970, in milliseconds.
    #[serde(default, deserialize_with = "whole_or_null", skip_serializing_if = "Option::is_none")]
    #[schemars(range(min = SCHEDULE_EVERY_MS.0, max = SCHEDULE_EVERY_MS.1), extend("nullable" = true))]
    pub every_ms: Option<u64>,
    /// A cron expression with five fields, or a word such as `@daily`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(extend("nullable" = true, "example" = "30 6 * * mon-fri"))]
    pub cron: Option<String>,
    /// The IANA time zone of `cron`; default: `UTC`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(extend("nullable" = true, "example" = "Europe/Berlin"))]
    pub zone: Option<String>,
}

/// Response to the put of a schedule.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[cfg_attr(not(feature = "exhaustive"), non_exhaustive)]
pub struct ScheduleStored {
    /// Whether a schedule had this name before. A paused schedule stays paused.
    pub found: bool,
    /// The next three due times, in milliseconds since 1970; empty if the schedule is paused.
    pub next_ms: Vec<u64>,
    /// The consistency and durability guarantees that apply to this response.
    pub receipt: Receipt,
}

/// A schedule.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[cfg_attr(not(feature = "exhaustive"), non_exhaustive)]
pub struct Schedule {
    /// Name of the schedule.
    pub name: String,
    /// The interval in milliseconds; null with `cron`.
    pub every_ms: Option<u64>,
    /// The cron expression; null with `every_ms`.
    pub cron: Option<String>,
    /// The time zone of `cron`; null with `every_ms`.
    pub zone: Option<String>,
    /// Whether the schedule is paused.
    pub paused: bool,
    /// The next three due times, in milliseconds since 1970; empty while the schedule is paused. The first is in the past
    /// if its record is not appended yet.
    pub next_ms: Vec<u64>,
    /// The due time of the last record; null before the first.
    pub last_ms: Option<u64>,
    /// Identifies the content and the timing. Send it in quotes as `If-Match` to change nothing that a client has replaced since.
    #[serde(default)]
    pub tag: String,
    /// The content of the records.
    #[serde(flatten)]
    pub record: RecordContent,
}

/// A page of a stream's schedules, sorted by name.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[cfg_attr(not(feature = "exhaustive"), non_exhaustive)]
pub struct SchedulePage {
    /// The items of the page.
    pub schedules: Vec<Schedule>,
    /// The `after` of the next page; null on the last page.
    pub next: Option<String>,
    /// The consistency and durability guarantees that apply to this response.
    pub receipt: Receipt,
}

/// One schedule.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[cfg_attr(not(feature = "exhaustive"), non_exhaustive)]
pub struct ScheduleShown {
    /// The schedule; null if none has the name.
    pub schedule: Option<Schedule>,
    /// The consistency and durability guarantees that apply to this response.
    pub receipt: Receipt,
}

/// Response to a run of a schedule outside its times.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[cfg_attr(not(feature = "exhaustive"), non_exhaustive)]
pub struct ScheduleRun {
    /// The position of the record; null if no schedule has the name.
    pub appended: Option<Position>,
    /// The consistency and durability guarantees that apply to this response.
    pub receipt: Receipt,
}
