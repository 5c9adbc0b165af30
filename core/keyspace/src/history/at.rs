//! Reads at an earlier revision.

use std::collections::VecDeque;

use storage::{ReadRows, Row, RowMeta, StoreError};
use types::GroupId;

use super::{VERSION, corrupt, floor, split_version_key, version_key, versions_from};
use crate::command::{KeyRange, Query, QueryAnswer};
use crate::query::{Counter, Page, visible_end};
use crate::records::record_key;

/// Most versions, and most newest rows, that one page examines. The page then ends with the keys found so far.
const VERSIONS_MAX: usize = 10_000;

/// Error for a revision that cannot be read.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct NotReadable {
    /// The requested revision.
    pub asked: u64,
    /// The newest revision.
    pub revision: u64,
    /// The oldest readable revision.
    pub floor: u64,
}

/// The error if the revision is compacted, or does not exist yet; `None` if it can be read.
pub(crate) fn not_readable(
    rows: &dyn ReadRows,
    group: GroupId,
    asked: u64,
) -> Result<Option<NotReadable>, StoreError> {
    let revision = rows.state(group).revision;
    let floor = floor(rows, group)?.readable;
    let readable = (floor..=revision).contains(&asked);
    Ok((!readable).then_some(NotReadable { asked, revision, floor }))
}

/// Whether the history proves that no replaced or deleted version of a key was written after a revision.
pub(crate) fn has_no_version_after(
    rows: &dyn ReadRows,
    group: GroupId,
    key: &[u8],
    revision: u64,
) -> Result<bool, StoreError> {
    let mut has_none = floor(rows, group)?.revision <= revision;
    let (start, end) = (version_key(key, revision.saturating_add(1)), version_key(key, u64::MAX));
    rows.scan_meta(group, &start, Some(&end), &mut |_, _| {
        has_none = false;
        false
    })?;
    Ok(has_none)
}

/// Answers a query at `revision`.
///
/// # Errors
/// If the store cannot be read, or its records contradict each other.
pub fn at(
    rows: &dyn ReadRows,
    group: GroupId,
    revision: u64,
    query: &Query,
) -> Result<QueryAnswer, StoreError> {
    if let Some(refused) = not_readable(rows, group, revision)? {
        return Ok(QueryAnswer::NotReadable(refused));
    }
    match query {
        Query::Get { key } => Ok(QueryAnswer::Get { revision, row: key_at(rows, group, revision, key)? }),
        Query::Range { range, limit, keys_only } => {
            let mut page = Page::new(*limit);
            let items_max = page.items_max();
            let walked = walk(rows, group, revision, range, items_max, &mut |key, meta, record| {
                let row =
                    if *keys_only { meta.with_value(Vec::new()) } else { load(rows, group, meta, record)? };
                Ok(page.visit(key, row, meta.value_bytes))
            })?;
            let (items, _) = page.into_parts();
            Ok(QueryAnswer::Range { revision, items, next: walked.next })
        }
        Query::Count { range, limit } => {
            let mut counter = Counter::new(*limit);
            let most = *limit as usize;
            let walked = walk(rows, group, revision, range, most, &mut |key, _, _| Ok(counter.visit(key)))?;
            Ok(QueryAnswer::Count { revision, count: counter.count, next: walked.next })
        }
        Query::At { .. } | Query::Txn(_) | Query::Lease(_) | Query::Stream(_) | Query::Value { .. } => {
            unreachable!("validated: only a key or a range is read at a revision")
        }
    }
}

/// A key at a revision from the floor on.
fn key_at(rows: &dyn ReadRows, group: GroupId, revision: u64, key: &[u8]) -> Result<Option<Row>, StoreError> {
    if rows.meta(group, key)?.is_some_and(|newest| newest.mod_revision <= revision) {
        return rows.get(group, key);
    }
    let mut found = None;
    let end = version_key(key, revision.saturating_add(1));
    rows.scan_meta(group, &version_key(key, 0), Some(&end), &mut |version, meta| {
        if meta.mod_revision > revision {
            found = Some((version.to_vec(), meta));
        }
        found.is_none()
    })?;
    let Some((version, meta)) = found else { return Ok(None) };
    let (_, mod_revision) =
        split_version_key(&version).ok_or_else(|| corrupt(group, "a version has no key"))?;
    load(rows, group, RowMeta { mod_revision, ..meta }, (&version, meta.mod_revision)).map(Some)
}

/// The key and the modification revision of the record that has a value.
pub(crate) type Record<'a> = (&'a [u8], u64);

/// The row with this metadata, whose value is in the record `record`: the row's own, or that of a version.
pub(crate) fn load(
    rows: &dyn ReadRows,
    group: GroupId,
    meta: RowMeta,
    (key, written): Record<'_>,
) -> Result<Row, StoreError> {
    let row = rows
        .get_written(group, key, written)?
        .ok_or_else(|| corrupt(group, "a version that was found is gone"))?;
    Ok(meta.with_value(row.value))
}

/// Progress of a walk.
#[derive(Debug, Default)]
pub(crate) struct WalkProgress {
    /// The first key that the visitor did not take; `None` after the last.
    pub next: Option<Vec<u8>>,
    /// Number of examined rows and versions.
    pub looked_at: u64,
}

/// A key's version that was superseded later.
struct SupersededVersion {
    key: Vec<u8>,
    meta: RowMeta,
    version: Vec<u8>,
    /// The revision that superseded it.
    by: u64,
}

/// Receives a key, its row at the revision, and the record with its value. Returns whether it took the
/// key.
type RowVisitor<'a> = dyn FnMut(&[u8], RowMeta, Record<'_>) -> Result<bool, StoreError> + 'a;

/// Visits the keys of a range as they were at a revision from the floor on, in key order. They come from the newest
/// rows that are old enough, and from versions that were superseded later; each key has at most one of these. The
/// walk ends early when the visitor does not take a key, and after about `keys_max` keys.
///
/// # Errors
/// If the store cannot be read, or its records contradict each other.
pub(crate) fn walk(
    rows: &dyn ReadRows,
    group: GroupId,
    revision: u64,
    range: &KeyRange,
    keys_max: usize,
    visit: &mut RowVisitor<'_>,
) -> Result<WalkProgress, StoreError> {
    let mut walked = WalkProgress::default();
    let end = visible_end(range);
    if range.start.as_slice() >= end {
        return Ok(walked);
    }
    let mut superseded = VecDeque::new();
    let mut known_to = None;
    let versions_end = match range.end {
        Some(_) => versions_from(end),
        None => record_key(VERSION + 1, &[]),
    };
    let mut failed = None;
    rows.scan_meta(group, &versions_from(&range.start), Some(&versions_end), &mut |version, meta| {
        let Some((key, mod_revision)) = split_version_key(version) else {
            failed = Some(corrupt(group, "a version has no key"));
            return false;
        };
        if walked.looked_at >= VERSIONS_MAX as u64 || superseded.len() > keys_max {
            known_to = Some(key);
            return false;
        }
        walked.looked_at += 1;
        if mod_revision <= revision && revision < meta.mod_revision {
            let (by, meta, version) = (meta.mod_revision, RowMeta { mod_revision, ..meta }, version.to_vec());
            superseded.push_back(SupersededVersion { key, meta, version, by });
        }
        true
    })?;
    if let Some(error) = failed {
        return Err(error);
    }
    // The page ends at the first key whose versions were not loaded.
    let end = known_to.as_deref().unwrap_or(end);
    let mut stopped = None;
    let mut show = |key: &[u8], meta: RowMeta, record: Record<'_>| match visit(key, meta, record) {
        Ok(true) => true,
        Ok(false) => {
            stopped = Some(Ok(key.to_vec()));
            false
        }
        Err(error) => {
            stopped = Some(Err(error));
            false
        }
    };
    let (mut newest, mut proceed, mut full_at) = (0, true, None);
    rows.scan_meta(group, &range.start, Some(end), &mut |key, meta| {
        while proceed
            && let Some(SupersededVersion { key, meta, version, by }) =
                superseded.pop_front_if(|earlier: &mut SupersededVersion| earlier.key.as_slice() < key)
        {
            proceed = show(&key, meta, (&version, by));
        }
        if proceed && newest == VERSIONS_MAX {
            full_at = Some(key.to_vec());
            proceed = false;
        }
        newest += 1;
        if proceed && meta.mod_revision <= revision {
            proceed = show(key, meta, (key, meta.mod_revision));
        }
        proceed
    })?;
    while proceed
        && let Some(SupersededVersion { key, meta, version, by }) =
            superseded.pop_front_if(|later| later.key.as_slice() < end)
    {
        proceed = show(&key, meta, (&version, by));
    }
    walked.looked_at += newest as u64;
    walked.next = match stopped {
        Some(stopped) => Some(stopped?),
        None => full_at.or(known_to),
    };
    Ok(walked)
}
