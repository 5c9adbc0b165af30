//! A poll of a consumer group, and the records that it delivers.

use std::{future::IntoFuture, time::Duration};

use serde::Deserialize;

use super::{Delivery, Group, Record, UnavailablePartition};
use crate::{
    Error, Receipt, WriteCall, answers,
    api::streams::{self, PollAnswer, PollResponse},
    calls::CallFuture,
    client::Answer,
};

/// A poll, which is sent when it is awaited.
#[must_use = "nothing is sent before it is awaited"]
#[derive(Clone, Debug)]
pub struct PollRequest {
    group: Group,
    document: streams::PollRequest,
    wait: Duration,
    deadline: Option<Duration>,
    is_partial: bool,
}

impl PollRequest {
    pub(super) fn new(group: Group, stream: &str, member: &str) -> PollRequest {
        let document = streams::PollRequest {
            stream: stream.to_owned(),
            member: member.to_owned(),
            ..Default::default()
        };
        PollRequest { group, document, wait: Duration::ZERO, deadline: None, is_partial: false }
    }

    /// Sets the maximum number of records. The default is 100.
    pub fn max(mut self, records: u32) -> PollRequest {
        self.document.max = Some(records.into());
        self
    }

    /// Waits for records for up to this time, 60 s at most. The default deadline grows by the same time.
    pub fn wait(self, wait: Duration) -> PollRequest {
        PollRequest { wait, ..self }
    }

    /// Sets the time after which uncommitted records go to another member: 30 s by default, 30 minutes at most.
    pub fn lease(mut self, lease: Duration) -> PollRequest {
        self.document.lease_ms = Some(milliseconds(lease));
        self
    }

    /// Lets a poll without records succeed although partitions are [unavailable](Polled::unavailable).
    pub fn partial(self) -> PollRequest {
        PollRequest { is_partial: true, ..self }
    }

    /// Sets the time limit of the call with its wait and all its attempts.
    pub fn deadline(self, deadline: Duration) -> PollRequest {
        PollRequest { deadline: Some(deadline), ..self }
    }
}

impl IntoFuture for PollRequest {
    type Output = Result<Polled, Error>;
    type IntoFuture = CallFuture<Polled>;

    fn into_future(mut self) -> CallFuture<Polled> {
        self.document.wait_ms = Some(milliseconds(self.wait));
        let mut outgoing = self.group.poll_request(&self.document);
        let client = self.group.keyspace.client;
        outgoing.headers.extend(self.is_partial.then(super::partial_header));
        outgoing.deadline = self.deadline;
        outgoing.allow_wait(self.wait, client.settings().deadline);
        WriteCall::new(client, outgoing, Polled::parse).into_future()
    }
}

/// Result of a poll.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Polled {
    /// The records; `None` if the poll found none in a partition that is free.
    pub batch: Option<Batch>,
    /// Whether a poll without records stopped before it had examined all partitions. Poll again at once then.
    pub more: bool,
    /// Number of removed offsets that the poll passed: before the group's first commit, or with `at_most_once`.
    /// Otherwise a poll at a removed offset fails with [`Code::Compacted`](crate::Code::Compacted).
    pub skipped: u64,
    /// The partitions that the poll could not examine, since their shards did not answer.
    pub unavailable: Vec<UnavailablePartition>,
    /// Guarantees of the response.
    pub receipt: Receipt,
}

impl Polled {
    fn parse(answer: &Answer) -> Result<Polled, String> {
        let PollResponse { answer, stream_id, skipped, unavailable, .. } = answers::json(answer)?;
        let PollAnswer {
            stream,
            delivery,
            more,
            partition,
            attempt,
            token,
            committed,
            next,
            records,
            receipt,
        } = answer;
        let batch = match (partition, attempt, token, committed, next) {
            _ if records.is_empty() => None,
            (Some(partition), Some(attempt), Some(token), Some(committed), Some(next)) => Some(Batch {
                stream,
                stream_id,
                partition,
                records,
                attempt,
                token,
                committed,
                next,
                delivery,
            }),
            _ => return Err("records without their lease".to_owned()),
        };
        Ok(Polled { batch, more, skipped: skipped.unwrap_or(0), unavailable, receipt })
    }
}

/// Records of one partition that were delivered to a member.
#[derive(Clone, Debug, PartialEq, Eq, Deserialize)]
#[non_exhaustive]
pub struct Batch {
    /// The stream's name.
    pub stream: String,
    /// The stream's ID; `None` if the cluster's version does not check it in commits.
    pub stream_id: Option<u64>,
    /// The partition's number.
    pub partition: u32,
    /// At least one record, in order.
    pub records: Vec<Record>,
    /// Number of this delivery of the records, from 1.
    pub attempt: u32,
    /// Fencing token of the lease.
    pub token: u64,
    /// The group's committed offset at the time of the poll.
    pub committed: u64,
    /// The offset to commit after all records are processed.
    pub next: u64,
    /// The stream's rule for commits.
    pub delivery: Delivery,
}

pub(crate) fn milliseconds(time: Duration) -> u64 {
    u64::try_from(time.as_millis()).unwrap_or(u64::MAX)
}
