//! Reads a range page by page, so that no page occupies the node's thread for long. All pages have the same
//! revision, so together they are the range at one moment.
//!
//! The first page is read with the call's options, and fixes the revision. The others are read in the history at
//! that revision, with the first page's session. Any replica that has that session's state can serve them, usually
//! this node's.

use etcd::kv::{outcome, range::Range};
use keyspace::{
    Item, KeyRange, Keys, Query, QueryAnswer, Txn, TxnOp, TxnOutcome, TxnResult, history::NotReadable,
};
use node::{Op, ReplyBody};
use tonic::Status;
use types::{
    Receipt,
    contract::Read,
    limits::{COUNT_KEYS_MAX, RANGE_BYTES_MAX, RANGE_ITEMS_MAX},
};

use super::super::{
    call::Call,
    door::{Door, refused},
};

/// A range that is being read.
#[derive(Clone, Debug)]
pub(super) struct RangeReader {
    door: Door,
    /// Options of the pages after the first.
    call: Call,
    range: Range,
    /// The last page.
    page: Vec<Item>,
    /// Start of the next page; `None` after the last.
    next: Option<Vec<u8>>,
    /// Number of keys that were read so far, and counted.
    read: u64,
    /// Revision at which the range is read.
    revision: u64,
    receipt: Receipt,
}

impl RangeReader {
    /// Reads the first page, which may be empty.
    pub async fn begin(door: &Door, call: Call, range: Range) -> Result<RangeReader, Status> {
        let call = if range.serializable() { call.serializable() } else { call };
        let query = match (range.keys(), range.revision()) {
            (Keys::One(key), None) => Query::Get { key },
            (Keys::One(_), Some(at)) => at_revision(&range, at, range.without_values()),
            // A response also has the newest revision, which a page of the history lacks. So the first query
            // returns it, and whether the requested revision can be read.
            (Keys::Range(_), Some(at)) => at_revision(&range, at, true),
            (Keys::Range(keys), None) if range.count_only() => {
                Query::Count { range: keys, limit: COUNT_KEYS_MAX }
            }
            (Keys::Range(keys), None) => {
                Query::Range { range: keys, limit: page_limit(&range, 0), keys_only: range.without_values() }
            }
        };
        // This node's own replica serves the pages, so no request goes to the leader.
        let is_here = call.options.read == Some(Read::Eventual);
        let reply = match query {
            Query::Get { .. } => door.ask(&call, Op::Query(query)).await?,
            _ if is_here => door.ask(&call, Op::Query(query)).await?,
            _ => door.ask_with_room(&call, Op::Query(query), RANGE_BYTES_MAX).await?,
        };
        let mut following = call;
        following.options.read = Some(Read::Causal);
        following.options.session = reply.receipt.session.clone();
        let mut reading = RangeReader {
            door: door.clone(),
            call: following,
            page: Vec::new(),
            next: None,
            read: 0,
            revision: 0,
            receipt: reply.receipt,
            range,
        };
        reading.first(reply.body)?;
        Ok(reading)
    }

    fn first(&mut self, body: ReplyBody) -> Result<(), Status> {
        let ReplyBody::Answer(answer) = body else { return Err(unexpected()) };
        let wants_one = matches!(self.range.keys(), Keys::One(_));
        match answer {
            QueryAnswer::Get { revision, row } => {
                self.revision = revision;
                let key = self.range.key_range().start;
                self.turn(
                    row.map(|row| Item { value_bytes: row.value.len() as u64, key, row })
                        .into_iter()
                        .collect(),
                    None,
                );
                Ok(())
            }
            QueryAnswer::Range { revision, items, next } => {
                self.revision = revision;
                self.turn(items, next);
                Ok(())
            }
            QueryAnswer::Count { revision, count, next } => {
                self.revision = revision;
                (self.read, self.next) = (count, next);
                Ok(())
            }
            QueryAnswer::Txn(TxnOutcome::Refused { refusal, .. }) => Err(refused(outcome::of_txn(&refusal))),
            QueryAnswer::Txn(TxnOutcome::Done { mut results, .. }) => {
                let Some(TxnResult::Range { items, .. }) = results.pop() else { return Err(unexpected()) };
                self.revision = self.range.revision().ok_or_else(unexpected)?;
                match wants_one {
                    true => self.turn(items, None),
                    false => self.next = Some(self.range.key_range().start),
                }
                Ok(())
            }
            _ => Err(unexpected()),
        }
    }

    fn turn(&mut self, items: Vec<Item>, next: Option<Vec<u8>>) {
        self.read += items.len() as u64;
        (self.page, self.next) = (items, next);
    }

    /// Receipt of the whole range. It is the first page's, whose guarantees the other pages keep.
    pub fn receipt(&self) -> &Receipt {
        &self.receipt
    }

    /// Takes the last page.
    pub fn take_page(&mut self) -> Vec<Item> {
        std::mem::take(&mut self.page)
    }

    /// Whether the response needs no more pages.
    pub fn is_at_end(&self) -> bool {
        let enough = self.range.keys_max().is_some_and(|most| self.read >= most as u64);
        self.next.is_none() || enough || self.range.count_only()
    }

    /// Reads the next page. A page can be empty although more follow.
    pub async fn turn_page(&mut self) -> Result<(), Status> {
        let Some(start) = self.next.take() else { return Ok(()) };
        let range = KeyRange { start, end: self.range.key_range().end };
        let limit = page_limit(&self.range, self.read);
        let query = Query::Range { range, limit, keys_only: self.range.without_values() };
        match self.ask(query).await? {
            QueryAnswer::Range { items, next, .. } => {
                self.turn(items, next);
                Ok(())
            }
            _ => Err(unexpected()),
        }
    }

    /// Number of keys in the range: those that were read, and the rest.
    pub async fn count(&mut self) -> Result<u64, Status> {
        while let Some(start) = self.next.take() {
            let range = KeyRange { start, end: self.range.key_range().end };
            match self.ask(Query::Count { range, limit: COUNT_KEYS_MAX }).await? {
                QueryAnswer::Count { count, next, .. } => {
                    self.read += count;
                    self.next = next;
                }
                _ => return Err(unexpected()),
            }
        }
        Ok(self.read)
    }

    async fn ask(&self, query: Query) -> Result<QueryAnswer, Status> {
        let query = Query::At { revision: self.revision, query: Box::new(query) };
        match self.door.ask(&self.call, Op::Query(query)).await?.body {
            ReplyBody::Answer(QueryAnswer::NotReadable(not_readable)) => Err(self.gone(&not_readable)),
            ReplyBody::Answer(answer) => Ok(answer),
            _ => Err(unexpected()),
        }
    }

    fn gone(&self, not_readable: &NotReadable) -> Status {
        if self.range.revision().is_some() {
            return refused(outcome::of_read(not_readable));
        }
        Status::unavailable(format!(
            "quorate: the history was compacted to revision {} while the range was read at {}; read it again",
            not_readable.floor.saturating_add(1),
            not_readable.asked.saturating_add(1),
        ))
    }
}

/// A query for the range at an earlier revision, with at most one key in its result.
fn at_revision(range: &Range, at: u64, keys_only: bool) -> Query {
    let op = TxnOp::Range { range: range.key_range(), limit: 1, keys_only, count: false, at: Some(at) };
    Query::Txn(Txn { then: vec![op], ..Txn::default() })
}

/// Number of keys to request next, after `read` keys.
fn page_limit(range: &Range, read: u64) -> u32 {
    let left = range.keys_max().map_or(u64::MAX, |most| (most as u64).saturating_sub(read));
    u32::try_from(left).unwrap_or(u32::MAX).clamp(1, RANGE_ITEMS_MAX)
}

fn unexpected() -> Status {
    Status::internal("quorate: the node's response does not match the range request; please report this")
}
