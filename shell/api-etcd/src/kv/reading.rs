//! Reads a range page by page, so that no page occupies the node's thread for long. All pages have the same
//! revision, so together they are the range at one moment.
//!
//! The first query has the call's options, and fixes the revision unless the request names one. The other pages are
//! read in the history at that revision, with the first query's session. Any replica that has that session's state can
//! serve them, usually this node's.

use etcd::{
    kv::{outcome, range::Range},
    revision,
};
use keyspace::{COUNT_UNLIMITED, Item, KeyRange, Keys, Query, QueryAnswer, Txn, history::NotReadable};
use tonic::Status;
use types::{
    Receipt,
    contract::Read,
    limits::{RANGE_BYTES_MAX, RANGE_ITEMS_MAX},
};

use super::super::{
    api::{EtcdApi, mismatch, refused},
    call::Call,
};

/// A range that is being read.
#[derive(Clone, Debug)]
pub(super) struct RangeReader {
    api: EtcdApi,
    /// Options of the pages after the first.
    call: Call,
    range: Range,
    /// Whether further pages are read without their values.
    keys_only: bool,
    /// The last page.
    page: Vec<Item>,
    /// The keys that are neither read nor counted yet; `None` after the last.
    rest: Option<KeyRange>,
    /// Number of keys that were read so far, and counted.
    read: u64,
    /// Revision at which the range is read.
    revision: u64,
    receipt: Receipt,
}

impl RangeReader {
    /// Reads the first page, which may be empty.
    pub async fn begin(api: &EtcdApi, call: Call, range: Range) -> Result<RangeReader, Status> {
        let call = if range.serializable() { call.serializable() } else { call };
        let query = match (range.keys(), range.revision()) {
            // A response also has the newest revision, which a page of the history lacks. So with a requested
            // revision, the first query only returns the newest.
            (Keys::One(key), _) => Query::Get { key },
            (Keys::Range(_), Some(_)) => Query::Txn(Txn::default()),
            (Keys::Range(keys), None) if range.count_only() => count_query(keys),
            (Keys::Range(keys), None) => Query::Range {
                range: keys,
                limit: page_limit(&range, 0),
                keys_only: range.without_values(),
                descending: range.is_read_backwards(),
            },
        };
        // This node's own replica serves the pages, so no request goes to the leader.
        let is_here = call.options.read == Some(Read::Eventual);
        let is_short = matches!(query, Query::Get { .. } | Query::Txn(_));
        let (node, scope) = api.target(&call)?;
        let scope = scope.reserving(if is_here || is_short { 0 } else { RANGE_BYTES_MAX });
        let (answer, receipt) = node.query(scope, query).await.map_err(|problem| call.status(&problem))?;
        let mut reading = RangeReader::after(api, call, range, receipt);
        match reading.range.revision() {
            Some(_) => reading.first_in_history(answer.revision()).await?,
            None => reading.take_answer(answer)?,
        }
        Ok(reading)
    }

    /// A reader without a page, after the call's first query has returned this receipt.
    pub fn after(api: &EtcdApi, mut call: Call, range: Range, receipt: Receipt) -> RangeReader {
        call.options.read = Some(Read::Causal);
        call.options.session = receipt.session.clone();
        RangeReader {
            api: api.clone(),
            call,
            keys_only: range.without_values(),
            page: Vec::new(),
            rest: matches!(range.keys(), Keys::Range(_)).then(|| range.key_range()),
            read: 0,
            revision: 0,
            receipt,
            range,
        }
    }

    /// Reads the first page at the requested revision, or else at `newest`, the revision of the first query.
    pub async fn first_in_history(&mut self, newest: u64) -> Result<(), Status> {
        let at = self.range.revision().unwrap_or(newest);
        revision::not_ahead(at, newest).map_err(refused)?;
        self.revision = at;
        let query = match self.range.keys() {
            Keys::One(key) => Query::Get { key },
            Keys::Range(range) if self.range.count_only() => count_query(range),
            Keys::Range(range) => self.page_query(range),
        };
        self.read_at_revision(query).await
    }

    /// Takes the keys or the count in the answer to a query.
    fn take_answer(&mut self, answer: QueryAnswer) -> Result<(), Status> {
        match answer {
            QueryAnswer::Get { revision, row } => {
                self.revision = revision;
                let key = self.range.key_range().start;
                self.turn(row.map(|row| Item::of(key, row)).into_iter().collect(), None);
                Ok(())
            }
            QueryAnswer::Range { revision, items, next } => {
                self.revision = revision;
                self.turn(items, next);
                Ok(())
            }
            QueryAnswer::Count { revision, count, next } => {
                self.revision = revision;
                self.read += count;
                self.advance(next, false);
                Ok(())
            }
            QueryAnswer::NotReadable(not_readable) => Err(self.gone(&not_readable)),
            _ => Err(mismatch()),
        }
    }

    fn turn(&mut self, items: Vec<Item>, next: Option<Vec<u8>>) {
        self.read += items.len() as u64;
        self.page = items;
        self.advance(next, self.range.is_read_backwards());
    }

    fn advance(&mut self, next: Option<Vec<u8>>, descending: bool) {
        self.rest = self.rest.take().zip(next).map(|(range, next)| range.rest(next, descending));
    }

    /// Receipt of the whole range. It is the first page's, whose guarantees the other pages keep.
    pub fn receipt(&self) -> &Receipt {
        &self.receipt
    }

    /// Reads only the lengths of the values from now on.
    pub fn skip_values(&mut self) {
        self.keys_only = true;
    }

    /// The last page.
    pub fn page(&self) -> &[Item] {
        &self.page
    }

    /// Takes the last page.
    pub fn take_page(&mut self) -> Vec<Item> {
        std::mem::take(&mut self.page)
    }

    /// Whether the response needs no more pages.
    pub fn is_at_end(&self) -> bool {
        let enough = self.range.keys_max().is_some_and(|most| self.read >= most as u64);
        self.rest.is_none() || enough || self.range.count_only()
    }

    /// Reads the next page. A page can be empty although more follow.
    pub async fn turn_page(&mut self) -> Result<(), Status> {
        let Some(rest) = self.rest.clone() else { return Ok(()) };
        self.read_at_revision(self.page_query(rest)).await
    }

    /// Number of keys in the range: those that were read, and the rest.
    pub async fn count(&mut self) -> Result<u64, Status> {
        while let Some(rest) = self.rest.clone() {
            self.read_at_revision(count_query(rest)).await?;
        }
        Ok(self.read)
    }

    fn page_query(&self, range: KeyRange) -> Query {
        Query::Range {
            range,
            limit: page_limit(&self.range, self.read),
            keys_only: self.keys_only,
            descending: self.range.is_read_backwards(),
        }
    }

    async fn read_at_revision(&mut self, query: Query) -> Result<(), Status> {
        let query = Query::At { revision: self.revision, query: Box::new(query) };
        let (answer, _) = self.api.query(&self.call, query).await?;
        self.take_answer(answer)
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

/// Number of keys to request next, after `read` keys.
fn page_limit(range: &Range, read: u64) -> u32 {
    let left = range.keys_max().map_or(u64::MAX, |most| (most as u64).saturating_sub(read));
    u32::try_from(left).unwrap_or(u32::MAX).clamp(1, RANGE_ITEMS_MAX)
}

fn count_query(range: KeyRange) -> Query {
    Query::Count { range, limit: COUNT_UNLIMITED }
}
