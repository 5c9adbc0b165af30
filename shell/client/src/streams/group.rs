//! The handle on a consumer group: polls, commits, and its offsets.

use std::time::Duration;

use http::Method;

use super::{Batch, Confirmed, GroupState, GroupSummary, Listing, PollRequest, poll::milliseconds};
use crate::{
    Keyspace, ReadCall, WriteCall, answers,
    api::streams::{self, CommitRequest, NewOffset, ResetRequest},
    outgoing::{Class, Outgoing, encode},
    txn::{self, Compare, Operation, Transacted},
};

/// A consumer group, which exists from its first delivery or commit. It is cheap to clone.
#[derive(Clone, Debug)]
pub struct Group {
    pub(crate) keyspace: Keyspace,
    name: String,
}

impl Keyspace {
    /// A handle on a consumer group. Nothing is sent.
    pub fn group(&self, name: &str) -> Group {
        Group { keyspace: self.clone(), name: name.to_owned() }
    }

    /// Reads a page of the keyspace's consumer groups. `after` is the previous page's `next`.
    pub fn groups(&self, after: Option<&str>) -> ReadCall<Listing<GroupSummary>> {
        self.query("groups", after)
    }
}

impl Group {
    /// The group's name.
    pub fn name(&self) -> &str {
        &self.name
    }

    /// Requests the next records of one partition, and leases the partition until they are committed. Each concurrent
    /// consumer needs its own `member` name: a member that polls before it has committed gets its records again.
    pub fn poll(&self, stream: &str, member: &str) -> PollRequest {
        PollRequest::new(self.clone(), stream, member)
    }

    /// Commits a whole batch, and ends its lease. The call fails with [`Code::Fenced`](crate::Code::Fenced) if the
    /// lease was lost: the records are then delivered again.
    pub fn commit(&self, batch: &Batch) -> WriteCall<Confirmed> {
        self.commit_before(batch, batch.next)
    }

    /// Commits the records of a batch that are below `offset`, and renews the lease for the other records.
    pub fn commit_before(&self, batch: &Batch, offset: u64) -> WriteCall<Confirmed> {
        self.settle(batch, Some(offset), None)
    }

    /// Renews the lease of a batch. The client does not renew it automatically, so a stalled consumer loses it.
    pub fn renew(&self, batch: &Batch) -> WriteCall<Confirmed> {
        self.settle(batch, None, None)
    }

    /// Ends the lease of a batch. Its uncommitted records are delivered again after `pause`.
    pub fn retry(&self, batch: &Batch, pause: Duration) -> WriteCall<Confirmed> {
        self.settle(batch, None, Some(milliseconds(pause)))
    }

    /// Applies `effects` and commits a whole batch in one transaction, so that the records take effect exactly once.
    /// If the group's offset has moved since the poll, nothing changes, and `succeeded` is false. A transaction
    /// has at most 1,024 operations, which leaves ten for each record of a [default](PollRequest::max) batch.
    pub fn transact(
        &self,
        batch: &Batch,
        effects: impl IntoIterator<Item = Operation>,
    ) -> WriteCall<Transacted> {
        let (unmoved, commit) = self.guarded_commit(batch);
        self.keyspace.transact([unmoved], effects.into_iter().chain([commit]), [])
    }

    pub(crate) fn guarded_commit(&self, batch: &Batch) -> (Compare, Operation) {
        let unmoved = txn::committed_offset(&self.name, &batch.stream, batch.partition, batch.committed);
        (unmoved, txn::commit_batch(&self.name, batch))
    }

    /// Reads the group's committed offsets, lag and leases.
    pub fn describe(&self) -> ReadCall<GroupState> {
        self.keyspace.query(&self.path(""), None)
    }

    /// Sets the next offset of each given partition, and ends its lease. Nothing changes if an offset would move back,
    /// or the group has Kafka members.
    pub fn advance(
        &self,
        stream: &str,
        offsets: impl IntoIterator<Item = (u32, u64)>,
    ) -> WriteCall<Confirmed> {
        self.set_offsets(stream, offsets, false)
    }

    /// Like [`Group::advance`], but offsets may also move back, so that records are processed again.
    pub fn rewind(
        &self,
        stream: &str,
        offsets: impl IntoIterator<Item = (u32, u64)>,
    ) -> WriteCall<Confirmed> {
        self.set_offsets(stream, offsets, true)
    }

    /// Deletes the group with its offsets, unless it has Kafka members.
    pub fn delete(&self) -> WriteCall<Confirmed> {
        self.keyspace.remove(&self.path(""))
    }

    fn set_offsets(
        &self,
        stream: &str,
        offsets: impl IntoIterator<Item = (u32, u64)>,
        backwards: bool,
    ) -> WriteCall<Confirmed> {
        let offset = |(partition, next)| NewOffset { stream: stream.to_owned(), partition, next };
        let document = ResetRequest { offsets: offsets.into_iter().map(offset).collect(), backwards };
        self.keyspace.change(Method::PUT, &self.path("/offsets"), &document, answers::json)
    }

    fn settle(&self, batch: &Batch, next: Option<u64>, retry_in_ms: Option<u64>) -> WriteCall<Confirmed> {
        let (stream, partition, token) = (batch.stream.clone(), batch.partition, batch.token);
        let document = CommitRequest { stream, partition, token, next, retry_in_ms };
        // With the idempotency key, a repeated commit gets its original result even if another member has leased the
        // partition since.
        self.keyspace.post(&self.path("/commit"), &document, answers::json)
    }

    /// The request of a poll. The member's name makes it repeatable without an idempotency key.
    pub(super) fn poll_request(&self, document: &streams::PollRequest) -> Outgoing {
        let outgoing = self.keyspace.outgoing(Class::Consume, Method::POST, &self.path("/poll"));
        Outgoing { idempotency_key: None, repeatable: true, ..outgoing }.json(document)
    }

    pub(crate) fn path(&self, rest: &str) -> String {
        format!("groups/{}{rest}", encode(self.name.as_bytes()))
    }
}

impl ReadCall<GroupState> {
    /// Omits the partitions whose shards have no leader, instead of failing. The result's `unavailable` names them.
    pub fn partial(mut self) -> ReadCall<GroupState> {
        self.outgoing.headers.push(super::partial_header());
        self
    }

    /// Requests only the 1 to 1,000 partitions with the greatest lag, and the totals of each stream.
    pub fn limit(mut self, limit: u32) -> ReadCall<GroupState> {
        self.outgoing.ask("limit", limit.to_string());
        self
    }
}
