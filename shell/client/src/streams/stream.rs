//! The handle on a stream: its contract, appends, and reads of single pages.

use std::time::Duration;

use http::{Method, StatusCode};
use serde_json::json;

use super::{
    Appended, AppendedAll, Confirmed, Contract, Listing, NewRecord, ReaderRequest, Records, Start,
    StreamState, StreamSummary, Trimmed, Versioned,
};
use crate::{
    Condition, Keyspace, ReadCall, WriteCall, answers,
    api::streams::{AppendRequest, TrimRequest},
    calls::Parser,
    client::Answer,
    outgoing::{Class, encode},
};

/// A stream of a Raft keyspace. It is cheap to clone.
#[derive(Clone, Debug)]
pub struct Stream {
    pub(super) keyspace: Keyspace,
    pub(super) path: String,
}

impl Keyspace {
    /// A handle on a stream. Nothing is sent.
    pub fn stream(&self, name: &str) -> Stream {
        Stream { keyspace: self.clone(), path: format!("streams/{}", encode(name.as_bytes())) }
    }

    /// Reads a page of the keyspace's streams. `after` is the previous page's `next`.
    pub fn streams(&self, after: Option<&str>) -> ReadCall<Listing<StreamSummary>> {
        self.query("streams", after)
    }
}

fn versioned(answer: &Answer) -> Result<Versioned, String> {
    let created = matches!(answer, Answer::Reply(reply) if reply.status == StatusCode::CREATED);
    Ok(Versioned { created, ..answers::json(answer)? })
}

impl Stream {
    /// Creates the stream. The call succeeds if the stream exists with an equal contract, and is a conflict if the
    /// contract differs.
    pub fn create(&self, contract: &Contract) -> WriteCall<Versioned> {
        self.keyspace.change(Method::PUT, &self.path, contract, versioned)
    }

    /// Creates the stream, or changes the fields that are set in `contract`. All other fields keep their values, such as
    /// the groups that workers have declared. A program may call it at each start.
    pub fn ensure(&self, contract: &Contract) -> WriteCall<Versioned> {
        let mut outgoing = self.keyspace.outgoing(Class::Write, Method::PATCH, &self.path).json(contract);
        outgoing.ask("create", "true");
        WriteCall::new(self.keyspace.client.clone(), outgoing, versioned)
    }

    /// Changes the fields that are set in `changes`. With `if_version`, another version of the contract is a conflict.
    pub fn alter(&self, changes: &Contract, if_version: Option<u64>) -> WriteCall<Versioned> {
        let call = self.keyspace.change(Method::PATCH, &self.path, changes, answers::json);
        if_version.map(Condition::Matches).into_iter().fold(call, WriteCall::only_if)
    }

    /// Deletes the stream with its records. With `if_version`, any other version of the contract is a conflict.
    pub fn delete(&self, if_version: Option<u64>) -> WriteCall<Confirmed> {
        let call = self.keyspace.remove(&self.path);
        if_version.map(Condition::Matches).into_iter().fold(call, WriteCall::only_if)
    }

    /// Reads the contract, and the offsets and sizes of the partitions.
    pub fn describe(&self) -> ReadCall<StreamState> {
        self.keyspace.query(&self.path, None)
    }

    /// Removes a partition's records below an offset. The other records keep their offsets.
    pub fn trim(&self, partition: u32, before: u64) -> WriteCall<Trimmed> {
        let document = TrimRequest { partition, before };
        self.keyspace.post(&format!("{}/trim", self.path), &document, answers::json)
    }

    /// Appends a record once, however many attempts the call needs. Concurrent calls have no order.
    pub fn append(&self, record: NewRecord) -> WriteCall<Appended> {
        self.post_records([record], |answer| {
            let AppendedAll { records, receipt, .. } = answers::json(answer)?;
            Ok(Appended::new(*records.first().ok_or("an append without a position")?, receipt))
        })
    }

    /// Appends all records or none, once and in this order. The limits are
    /// [`APPEND_RECORDS_MAX`](super::APPEND_RECORDS_MAX) and the contract's `batch_bytes_max`. Without records, nothing
    /// is sent, and the receipt has no attempt and no acknowledgement.
    pub fn append_all(&self, records: impl IntoIterator<Item = NewRecord>) -> WriteCall<AppendedAll> {
        let mut records = records.into_iter().peekable();
        let is_empty = records.peek().is_none();
        let call = self.post_records(records, answers::json);
        if !is_empty {
            return call;
        }
        let receipt = json!({
            "keyspace": self.keyspace.name(), "requested": "eventual", "delivered": "eventual",
            "acks": {"required": 0, "got": 0, "of": 0, "durable": 0},
            "served_by": 0, "role": "", "term": 0, "attempts": 0,
        });
        call.skip(&json!({"records": [], "receipt": receipt}))
    }

    /// Reads one page of a partition. The call fails with [`Code::Compacted`](crate::Code::Compacted) if the offset is
    /// below the partition's start.
    pub fn fetch(&self, partition: u32, from: Start) -> ReadCall<Records> {
        let mut call = self.keyspace.query(&format!("{}/records", self.path), None);
        call.outgoing.ask("partition", partition.to_string());
        call.outgoing.ask("from", from.to_string());
        call
    }

    /// Reads all partitions, one after another, at least up to their present ends.
    pub fn read(&self, from: Start) -> ReaderRequest {
        ReaderRequest::new(self.clone(), from, false)
    }

    /// Reads all partitions, and waits for further records. Partitions that are added later are read from their start.
    pub fn follow(&self, from: Start) -> ReaderRequest {
        ReaderRequest::new(self.clone(), from, true)
    }

    fn post_records<T>(
        &self,
        records: impl IntoIterator<Item = NewRecord>,
        parse: Parser<T>,
    ) -> WriteCall<T> {
        let document = AppendRequest { records: records.into_iter().map(|record| record.0).collect() };
        self.keyspace.post(&format!("{}/records/batch", self.path), &document, parse)
    }
}

impl ReadCall<Records> {
    /// Sets the maximum number of records in the page. The default is 100.
    pub fn max(mut self, records: u32) -> ReadCall<Records> {
        self.outgoing.ask("max", records.to_string());
        self
    }

    /// Waits for a first record for up to this time, 60 s at most. The default deadline grows by the same time.
    pub fn wait(mut self, wait: Duration) -> ReadCall<Records> {
        self.outgoing.ask("wait_ms", wait.as_millis().to_string());
        self.outgoing.class = Class::Consume;
        self.outgoing.allow_wait(wait, self.client.settings().deadline);
        self
    }
}

impl<T> ReadCall<Listing<T>> {
    /// Sets the maximum number of items of the page, 1 to 1,000.
    pub fn limit(mut self, limit: u32) -> ReadCall<Listing<T>> {
        self.outgoing.ask("limit", limit.to_string());
        self
    }
}

impl ReadCall<StreamState> {
    /// Omits the partitions whose shards have no leader, instead of failing. The result's `unavailable` names them.
    pub fn partial(mut self) -> ReadCall<StreamState> {
        self.outgoing.headers.push(super::partial_header());
        self
    }

    /// Requests only up to `limit` partitions, from the partition `first` on. `limit` is 1 to 1,000.
    pub fn partitions(mut self, first: u32, limit: u32) -> ReadCall<StreamState> {
        self.outgoing.ask("first", first.to_string());
        self.outgoing.ask("limit", limit.to_string());
        self
    }
}
