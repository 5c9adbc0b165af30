//! An operator's calls about flow control: the limits and pauses of a queue, and the keys of its jobs.

use http::Method;

use super::{FlowLimit, FlowPage, JobKeyPage, JobRate, KeyCancelled};
use crate::{
    Error, ReadCall, WriteCall, answers,
    api::streams::{CancelKeyRequest, FlowRequest},
    streams::{Confirmed, Group},
    txn::encoded,
};

/// A change of a queue's limits, for [`Group::limit`]. The limits that it does not name keep their values.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[must_use]
pub struct Limits(FlowRequest);

impl Limits {
    /// A change of the queue's own limits, and of those that each key has.
    pub fn new() -> Limits {
        Limits::default()
    }

    /// A change of one key's override, which has only the limits that begin with `key_`.
    pub fn of_key(key: impl AsRef<[u8]>) -> Limits {
        let mut limits = Limits::new();
        limits.0.key_base64 = encoded(key);
        limits
    }

    /// Sets whether the keys share the workers. Otherwise, jobs start in the order in which they became ready.
    pub fn fair(mut self, is_fair: bool) -> Limits {
        self.0.fair = Some(is_fair);
        self
    }

    /// Limits the running jobs of the whole queue.
    pub fn concurrency(mut self, jobs: u32) -> Limits {
        self.0.concurrency = Some(jobs);
        self
    }

    /// Limits the starts of the whole queue.
    pub fn rate(mut self, rate: JobRate) -> Limits {
        self.0.rate = Some(rate);
        self
    }

    /// Limits the running jobs of a key.
    pub fn key_concurrency(mut self, jobs: u32) -> Limits {
        self.0.key_concurrency = Some(jobs);
        self
    }

    /// Limits the starts of a key.
    pub fn key_rate(mut self, rate: JobRate) -> Limits {
        self.0.key_rate = Some(rate);
        self
    }

    /// Sets whether a key's jobs run one at a time, by offset. A retrying or dead job then blocks its key.
    pub fn key_order(mut self, is_ordered: bool) -> Limits {
        self.0.key_order = Some(is_ordered);
        self
    }

    /// Opens a key's circuit breaker after this number of failed attempts in a row.
    pub fn key_breaker(mut self, failures: u32) -> Limits {
        self.0.key_breaker = Some(failures);
        self
    }

    /// Removes a limit. An override then inherits it from the queue.
    pub fn unset(mut self, limit: FlowLimit) -> Limits {
        self.0.unset.push(limit);
        self
    }
}

impl Group {
    /// Changes the group's limits in a stream. They hold for all workers together.
    pub fn limit(&self, stream: &str, limits: Limits) -> WriteCall<Confirmed> {
        let mut document = limits.0;
        document.stream = stream.to_owned();
        self.keyspace.change(Method::PUT, &self.path("/flow"), &document, answers::json)
    }

    /// Lets no further job of a stream start, or no further job of one key. Running jobs continue.
    pub fn pause(&self, stream: &str, key: Option<&[u8]>) -> WriteCall<Confirmed> {
        self.set_paused(stream, key, true)
    }

    /// Ends a pause. For a key, it also ends the snooze and closes the circuit breaker.
    pub fn resume(&self, stream: &str, key: Option<&[u8]>) -> WriteCall<Confirmed> {
        self.set_paused(stream, key, false)
    }

    fn set_paused(&self, stream: &str, key: Option<&[u8]>, is_paused: bool) -> WriteCall<Confirmed> {
        let mut limits = key.map_or_else(Limits::new, Limits::of_key);
        limits.0.paused = Some(is_paused);
        self.limit(stream, limits)
    }

    /// Reads the group's limits in a stream, and a page of the overrides. `after` is the previous page's `next`.
    pub fn flow(&self, stream: &str, after: Option<&str>) -> ReadCall<FlowPage> {
        let call: ReadCall<FlowPage> = self.keyspace.query(&self.path("/flow"), after);
        call.parameter("stream", stream)
    }

    /// Reads a page of the keys of a stream's jobs. `after` is the previous page's `next`.
    pub fn keys(&self, stream: &str, after: Option<&str>) -> ReadCall<JobKeyPage> {
        let call: ReadCall<JobKeyPage> = self.keyspace.query(&self.path("/keys"), after);
        call.parameter("stream", stream)
    }

    /// Finishes all jobs of a key that do not run, and returns their number. A running job may still retry, so pause
    /// the key first to be rid of all its jobs.
    ///
    /// # Errors
    /// If a request fails. The call may have cancelled some jobs, and can be repeated.
    pub async fn cancel_key(&self, stream: &str, key: impl AsRef<[u8]>) -> Result<u64, Error> {
        let (mut cancelled, mut after) = (0, None);
        loop {
            let step = match self.cancel_key_step(stream, key.as_ref(), after).await {
                Err(error) if cancelled > 0 => return Err(error.maybe_applied()),
                step => step?,
            };
            cancelled += step.cancelled;
            after = step.next;
            if after.is_none() {
                return Ok(cancelled);
            }
        }
    }

    /// One request of [`Group::cancel_key`], which works for about a second. While the result has a `next`, repeat it
    /// with that value as `after`.
    pub fn cancel_key_step(
        &self,
        stream: &str,
        key: &[u8],
        after: Option<String>,
    ) -> WriteCall<KeyCancelled> {
        let mut document = CancelKeyRequest::default();
        (document.stream, document.key_base64) = (stream.to_owned(), encoded(key));
        document.after = after;
        let mut call: WriteCall<KeyCancelled> =
            self.keyspace.post(&self.path("/keys/cancel"), &document, answers::json);
        // The request has several log entries, so the node refuses an idempotency key.
        (call.outgoing.idempotency_key, call.outgoing.is_key_automatic) = (None, false);
        call.repeatable()
    }
}

impl ReadCall<FlowPage> {
    /// Lists only the override of this key.
    pub fn key(self, key: impl AsRef<[u8]>) -> ReadCall<FlowPage> {
        self.parameter("key", key)
    }
}

impl ReadCall<JobKeyPage> {
    /// Sets the maximum number of keys in the page, 1 to 100. The default is 20.
    pub fn limit(self, limit: u32) -> ReadCall<JobKeyPage> {
        self.parameter("limit", limit.to_string())
    }

    /// Lists only the keys that wait for one of the [reasons](crate::api::streams::WAIT_REASONS). A page may then be
    /// empty although more follow.
    pub fn reason(self, reason: &str) -> ReadCall<JobKeyPage> {
        self.parameter("reason", reason)
    }

    /// Lists only this key.
    pub fn key(self, key: impl AsRef<[u8]>) -> ReadCall<JobKeyPage> {
        self.parameter("key", key)
    }
}
