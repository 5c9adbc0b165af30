//! Answers queries from the newest rows. The caller has already made sure that these rows are fresh enough for the
//! reader.

use storage::{ReadRows, RowMeta, StoreError};
use types::GroupId;
use types::limits::{COUNT_KEYS_MAX, RANGE_BYTES_MAX, RANGE_ITEMS_MAX, RESERVED_KEY_PREFIX};

use crate::command::{Item, KeyRange, Query, QueryAnswer};
use crate::history;
use crate::lease;
use crate::operate;
use crate::pages::just_above;
use crate::rewind;
use crate::shown::{self, ShownRows};
use crate::txn;

/// Answers `query` from the rows of `group`.
///
/// A page ends at its limit (clamped to 1 to [`RANGE_ITEMS_MAX`]), or before it would exceed [`RANGE_BYTES_MAX`]
/// bytes of keys and returned values. It has at least one item if the range has any. A range whose end is not after
/// its start is empty.
pub fn answer(rows: &dyn ReadRows, group: GroupId, query: &Query) -> Result<QueryAnswer, StoreError> {
    let revision = rows.state(group).revision;
    match query {
        Query::Get { key } => {
            types::planted!(if types::Planted::ExtraLookup.is_planted() {
                rows.meta(group, key)?;
            });
            Ok(QueryAnswer::Get { revision, row: ShownRows(rows).get(group, key)? })
        }
        Query::Range { range, limit, keys_only, descending: false } => {
            let (mut page, mut proceed) = (Page::new(*limit), Ok(true));
            let end = visible_end(range);
            if range.start.as_slice() < end {
                match keys_only {
                    true => ShownRows(rows).scan_meta(group, &range.start, Some(end), &mut |key, meta| {
                        proceed = page.visit_without_value(rows, group, key, meta, (key, meta.mod_revision));
                        proceed == Ok(true)
                    })?,
                    false => ShownRows(rows).scan(group, &range.start, Some(end), &mut |key, row| {
                        let record = (key, row.mod_revision);
                        proceed = page.visit_with_value(rows, group, key, row, record);
                        proceed == Ok(true)
                    })?,
                }
            }
            let (items, next) = proceed.map(|_| page.into_parts())?;
            Ok(QueryAnswer::Range { revision, items, next })
        }
        Query::Range { range, limit, keys_only, descending: true } => {
            let (mut page, mut proceed) = (Page::new(*limit), Ok::<_, StoreError>(true));
            let mut visit = |key: &[u8], meta: RowMeta| {
                let record = (key, meta.mod_revision);
                let meta = shown::meta(rows, group, meta, record)?;
                match keys_only {
                    true => page.visit_without_value(rows, group, key, meta, record),
                    false => page.visit_with_value(
                        rows,
                        group,
                        key,
                        history::load(rows, group, meta, record)?,
                        record,
                    ),
                }
            };
            rows.scan_back(group, &range.start, visible_end(range), &mut |key, meta| {
                proceed = visit(key, meta);
                proceed == Ok(true)
            })?;
            let (items, next) = proceed.map(|_| page.into_parts())?;
            Ok(QueryAnswer::Range { revision, items, next: next.map(just_above) })
        }
        Query::Count { range, limit } => {
            let mut counter = Counter::new(*limit);
            let end = visible_end(range);
            if range.start.as_slice() < end {
                rows.scan_meta(group, &range.start, Some(end), &mut |key, _| counter.visit(key))?;
            }
            let Counter { count, next, .. } = counter;
            Ok(QueryAnswer::Count { revision, count, next })
        }
        Query::Value { key, part } => operate::read(rows, group, revision, key, part),
        Query::Txn(txn) => Ok(QueryAnswer::Txn(txn::read(rows, group, txn, true)?)),
        Query::Stream(query) => {
            Ok(QueryAnswer::Stream { revision, result: stream::answer(rows, group, query)? })
        }
        Query::At { revision, query } => history::at(rows, group, *revision, query),
        Query::Rewind(query) => {
            let stamp = crate::clock::stamp(rows, group)?;
            rewind::answer(rows, group, query, stamp.map_or(0, |stamp| stamp.now_ms))
        }
        Query::Lease(query) => Ok(QueryAnswer::Lease(lease::answer(rows, group, query)?)),
    }
}

/// End of the range for clients. The group's internal records come after all clients' keys.
pub(crate) fn visible_end(range: &KeyRange) -> &[u8] {
    let end = range.end.as_deref().unwrap_or(&RESERVED_KEY_PREFIX);
    end.min(&RESERVED_KEY_PREFIX)
}

/// A page of a count.
pub(crate) struct Counter {
    pub count: u64,
    pub next: Option<Vec<u8>>,
    count_max: u64,
}

impl Counter {
    pub(crate) fn new(limit: u32) -> Counter {
        Counter { count: 0, next: None, count_max: u64::from(limit.clamp(1, COUNT_KEYS_MAX)) }
    }

    /// Counts a key, or records it as the start of the next page. Returns whether to continue.
    pub(crate) fn visit(&mut self, key: &[u8]) -> bool {
        if self.count == self.count_max {
            self.next = Some(key.to_vec());
            return false;
        }
        self.count += 1;
        true
    }
}

/// A page that is being filled.
pub(crate) struct Page {
    items: Vec<Item>,
    items_max: usize,
    bytes: usize,
    next: Option<Vec<u8>>,
}

impl Page {
    pub(crate) fn new(limit: u32) -> Page {
        let items_max = limit.clamp(1, RANGE_ITEMS_MAX) as usize;
        Page { items: Vec::new(), items_max, bytes: 0, next: None }
    }

    /// Adds a row, or records its key as the start of the next page. Returns whether to continue.
    fn visit(&mut self, key: &[u8], row: storage::Row, value_bytes: u64) -> bool {
        let bytes = self.bytes + key.len() + row.value.len();
        let full = self.items.len() == self.items_max || bytes > RANGE_BYTES_MAX;
        if full && !self.items.is_empty() {
            self.next = Some(key.to_vec());
            return false;
        }
        self.bytes = bytes;
        self.items.push(Item { key: key.to_vec(), row, value_bytes, redis_only: None, expires: false });
        true
    }

    /// Like [`Page::visit`], for a page with values.
    pub(crate) fn visit_with_value(
        &mut self,
        rows: &dyn ReadRows,
        group: GroupId,
        key: &[u8],
        row: storage::Row,
        record: history::Record<'_>,
    ) -> Result<bool, StoreError> {
        let (expires, value_bytes) =
            (shown::has_expiring_fields(rows, group, &row.value, record)?, row.value.len());
        let is_added = self.visit(key, row, value_bytes as u64);
        if let Some(item) = self.items.last_mut().filter(|_| is_added) {
            item.expires = expires;
        }
        Ok(is_added)
    }

    /// Like [`Page::visit`], for a page without values.
    pub(crate) fn visit_without_value(
        &mut self,
        rows: &dyn ReadRows,
        group: GroupId,
        key: &[u8],
        meta: RowMeta,
        record: history::Record<'_>,
    ) -> Result<bool, StoreError> {
        let is_added = self.visit(key, meta.with_value(Vec::new()), meta.value_bytes);
        if let Some(item) = self.items.last_mut().filter(|_| is_added) {
            item.redis_only = shown::redis_only(rows, group, meta, record)?;
        }
        Ok(is_added)
    }

    /// Most items of the page.
    pub(crate) fn items_max(&self) -> usize {
        self.items_max
    }

    /// The items, and the first key of the next page.
    pub(crate) fn into_parts(self) -> (Vec<Item>, Option<Vec<u8>>) {
        (self.items, self.next)
    }
}
