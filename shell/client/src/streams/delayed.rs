//! Records that wait for their time: puts under a name, lists, moves and cancellations.

use std::time::{Duration, SystemTime};

use http::Method;

use super::{DelayedChanged, DelayedPage, DelayedShown, IfWaiting, NewRecord, Stream, milliseconds};
use crate::{
    Error, ReadCall, WriteCall, answers,
    api::streams::{MoveDelayedRequest, PutDelayedRequest},
    outgoing::encode,
};

/// The time of a delayed record's append, on the leader's clock. Each attempt of a call sends the same bytes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct DueTime {
    /// Milliseconds since the Unix epoch. For a delay, it is only an estimate by this machine's clock.
    pub deliver_at_ms: u64,
    delay_ms: Option<u64>,
}

impl DueTime {
    /// This time, in milliseconds since the Unix epoch.
    pub fn at_ms(deliver_at_ms: u64) -> DueTime {
        DueTime { deliver_at_ms, delay_ms: None }
    }

    /// `delay` after the request's arrival, whatever this machine's clock shows.
    pub fn after(delay: Duration) -> DueTime {
        let now = SystemTime::now().duration_since(SystemTime::UNIX_EPOCH).unwrap_or_default();
        DueTime {
            deliver_at_ms: milliseconds(now.saturating_add(delay)),
            delay_ms: Some(milliseconds(delay)),
        }
    }

    /// A request's `deliver_at_ms` and `delay_ms`.
    pub(crate) fn fields(self) -> (Option<u64>, Option<u64>) {
        (self.delay_ms.is_none().then_some(self.deliver_at_ms), self.delay_ms)
    }
}

impl Stream {
    /// Stores a delayed record whose ID is `name`. The record needs [`NewRecord::delay`] or
    /// [`NewRecord::deliver_at_ms`]. The result's `found` says whether a record with this name was waiting.
    pub fn put_delayed(
        &self,
        name: &str,
        record: NewRecord,
        if_waiting: IfWaiting,
    ) -> WriteCall<DelayedChanged> {
        let document = PutDelayedRequest::new(record.0, if_waiting);
        self.change_named("delayed", name, |path| {
            self.keyspace.change(Method::PUT, path, &document, answers::json)
        })
    }

    /// Reads the record that waits under a name or a [`DelayedId`](super::DelayedId).
    pub fn delayed_record(&self, id: impl Into<String>) -> ReadCall<DelayedShown> {
        self.keyspace.query(&self.named_path("delayed", &id.into()), None)
    }

    /// Reads a page of the waiting records, the earliest first. `after` is the previous page's `next`.
    pub fn delayed_records(&self, after: Option<&str>) -> ReadCall<DelayedPage> {
        self.keyspace.query(&format!("{}/delayed", self.path), after)
    }

    /// Gives a waiting record another time. A past time appends the record now. The result's `found` is false if no
    /// record waits under the ID.
    pub fn move_delayed(&self, id: impl Into<String>, due: DueTime) -> WriteCall<DelayedChanged> {
        let mut document = MoveDelayedRequest::new(0);
        (document.deliver_at_ms, document.delay_ms) = due.fields();
        self.change_named("delayed", &id.into(), |path| {
            self.keyspace.change(Method::PATCH, path, &document, answers::json)
        })
    }

    /// Removes a waiting record. If the result's `found` is true, the record never appears. Otherwise the record was
    /// appended or cancelled before, or never existed.
    pub fn cancel_delayed(&self, id: impl Into<String>) -> WriteCall<DelayedChanged> {
        self.change_named("delayed", &id.into(), |path| self.keyspace.remove(path))
    }

    pub(super) fn named_path(&self, folder: &str, name: &str) -> String {
        format!("{}/{folder}/{}", self.path, encode(name.as_bytes()))
    }

    /// A change of a delayed record or a schedule. A name that is no segment of a path is not sent, since a proxy
    /// would turn the deletion of `..` into the deletion of the stream.
    pub(super) fn change_named<T>(
        &self,
        folder: &str,
        name: &str,
        call: impl FnOnce(&str) -> WriteCall<T>,
    ) -> WriteCall<T> {
        let call = call(&self.named_path(folder, name));
        match name {
            "" | "." | ".." => call.refuse(Error::invalid(
                format!("{name:?} cannot name a delayed record or a schedule"),
                "use a name of 1 to 256 bytes other than `.` and `..`",
            )),
            _ => call,
        }
    }
}

impl ReadCall<DelayedPage> {
    /// Sets the maximum number of records in the page, 1 to 1,000. The default is 100.
    pub fn limit(self, limit: u32) -> ReadCall<DelayedPage> {
        self.parameter("limit", limit.to_string())
    }
}
