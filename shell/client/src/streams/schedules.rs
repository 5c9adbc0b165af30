//! Schedules, which append a record at each due time.

use std::time::Duration;

use http::Method;

use super::{
    DelayedChanged, NewRecord, SchedulePage, ScheduleRun, ScheduleShown, ScheduleStored, Stream, milliseconds,
};
use crate::{ReadCall, WriteCall, answers, api::streams::PutScheduleRequest, outgoing::Class};

/// The due times of a schedule.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Recurrence {
    every_ms: Option<u64>,
    cron: Option<String>,
    zone: Option<String>,
}

impl Recurrence {
    /// The multiples of an interval since 1970, so an hour is due on the hour. The interval is 1 s to 366 days.
    pub fn every(interval: Duration) -> Recurrence {
        Recurrence { every_ms: Some(milliseconds(interval)), cron: None, zone: None }
    }

    /// The times of a cron expression in UTC, such as `30 6 * * mon-fri` or `@daily`.
    pub fn cron(expression: &str) -> Recurrence {
        Recurrence { every_ms: None, cron: Some(expression.to_owned()), zone: None }
    }

    /// The times of a cron expression in an IANA time zone, such as `Europe/Berlin`.
    pub fn cron_in(expression: &str, zone: &str) -> Recurrence {
        Recurrence { zone: Some(zone.to_owned()), ..Recurrence::cron(expression) }
    }

    pub(crate) fn request(self, record: NewRecord) -> PutScheduleRequest {
        let mut document = PutScheduleRequest::default();
        (document.record, document.every_ms) = (record.0, self.every_ms);
        (document.cron, document.zone) = (self.cron, self.zone);
        document
    }
}

impl Stream {
    /// Creates or replaces a schedule, which a program may do at each start: a paused schedule stays paused. The call
    /// fails if the record has a delay or a timestamp.
    pub fn put_schedule(
        &self,
        name: &str,
        recurrence: Recurrence,
        record: NewRecord,
    ) -> WriteCall<ScheduleStored> {
        let document = recurrence.request(record);
        self.change_named("schedules", name, |path| {
            self.keyspace.change(Method::PUT, path, &document, answers::json)
        })
    }

    /// Reads a schedule with its next due times.
    pub fn schedule(&self, name: &str) -> ReadCall<ScheduleShown> {
        self.keyspace.query(&self.named_path("schedules", name), None)
    }

    /// Reads a page of the schedules, by name. `after` is the previous page's `next`.
    pub fn schedules(&self, after: Option<&str>) -> ReadCall<SchedulePage> {
        self.keyspace.query(&format!("{}/schedules", self.path), after)
    }

    /// Pauses a schedule. The result's `found` is false if no schedule has the name.
    pub fn pause_schedule(&self, name: &str) -> WriteCall<DelayedChanged> {
        self.post_to_schedule(name, "pause")
    }

    /// Continues a paused schedule. The due times of the pause get no record.
    pub fn resume_schedule(&self, name: &str) -> WriteCall<DelayedChanged> {
        self.post_to_schedule(name, "resume")
    }

    /// Appends a schedule's record now, also while the schedule is paused. No due time changes.
    pub fn run_schedule(&self, name: &str) -> WriteCall<ScheduleRun> {
        self.post_to_schedule(name, "run")
    }

    /// Removes a schedule. Its appended records stay.
    pub fn delete_schedule(&self, name: &str) -> WriteCall<DelayedChanged> {
        self.change_named("schedules", name, |path| self.keyspace.remove(path))
    }

    fn post_to_schedule<T: serde::de::DeserializeOwned>(&self, name: &str, verb: &str) -> WriteCall<T> {
        self.change_named("schedules", name, |path| {
            let outgoing = self.keyspace.outgoing(Class::Write, Method::POST, &format!("{path}/{verb}"));
            WriteCall::new(self.keyspace.client.clone(), outgoing, answers::json)
        })
    }
}

impl ReadCall<SchedulePage> {
    /// Sets the maximum number of schedules in the page, 1 to 1,000.
    pub fn limit(self, limit: u32) -> ReadCall<SchedulePage> {
        self.parameter("limit", limit.to_string())
    }
}
