//! The keys that have pages or a deadline. A collection with a journal is saved as its whole value, without pages.
//! Only a hash with expiring fields needs both.

use std::collections::BTreeSet;

use backup::{
    Kind, Row, Section, ShardEnd,
    redis_records::{ExpiringFields, Page, RedisKey},
};
use keyspace::{
    Restore, lease,
    program::{self, KeyRecord, PageId},
    restore,
};
use node::{KeyspaceInfo, backup::ShardView};
use storage::{ReadRows, StoreError};
use types::Problem;

use super::keys::{check_revisions, check_row, row_of};
use crate::{
    export::{Emit, ExportError, Records},
    restore::{Target, all, misplaced},
};

/// Largest difference between a key's requested expiry and its real end at which a backup has the former, as `EXPIRETIME`.
const AGREES_WITHIN_MS: u64 = 1_000;

/// Emits the pages that belong to keys, and then the keys with records.
pub(crate) fn export(view: &ShardView, sum: &mut ShardEnd, emit: Emit<'_>) -> Result<(), ExportError> {
    let dropped = BTreeSet::from_iter(program::dropped(&view.rows, view.group)?);
    let mut expiring = BTreeSet::new();
    if program::totals(&view.rows, view.group)?.expiring_hashes > 0 {
        program::visit_records(&view.rows, view.group, &[], &mut |_, record| {
            expiring.extend(record.fields.and(record.collection));
            true
        })?;
    }
    let mut pages = Records::new(Kind::Pages, &mut *emit);
    let first = PageId { collection: 0, number: 0 };
    let mut has_journal = Ok(false);
    program::visit_pages(&view.rows, view.group, first, &mut |PageId { collection, number }, bytes| {
        has_journal = program::has_journal(&view.rows, view.group, collection);
        if has_journal != Ok(false) && !expiring.contains(&collection) || dropped.contains(&collection) {
            return has_journal.is_ok();
        }
        sum.bytes += bytes.len() as u64;
        pages.push(&Page { collection, number, bytes })
    })?;
    has_journal?;
    pages.finish()?;
    let (mut keys, clock_ms) = (Records::new(Kind::RedisKeys, emit), view.clock_ms()?);
    let wall_ms = view.wall_ms()?;
    visit_keys(view, &mut |mut row, KeyRecord { collection, deadline, fields: check }| {
        let mut fields = check.map(|check| check.not_before(clock_ms)).map(|check| ExpiringFields {
            remaining_ms: check.clock_ms - clock_ms,
            hash_ms: check.hash_ms,
            whole_value: Vec::new(),
        });
        if let Some(fields) = &mut fields
            && let Some(head) = view.rows.get(view.group, &row.key)?.filter(|head| head.value != row.value)
        {
            fields.whole_value = std::mem::replace(&mut row.value, head.value);
        }
        sum.count(&row);
        let remaining_ms = deadline.map(|deadline| deadline.clock_ms.saturating_sub(clock_ms));
        let requested_ms = deadline.zip(remaining_ms).map(|(at, left_ms)| at.wall_ms.saturating_sub(left_ms));
        let agrees = |ms: &u64| wall_ms.is_none_or(|wall_ms| wall_ms.abs_diff(*ms) <= AGREES_WITHIN_MS);
        let expires = deadline.is_some() || fields.is_some();
        let saved_ms = requested_ms.filter(agrees).or(wall_ms).filter(|_| expires);
        Ok(keys.push(&RedisKey { row, collection, remaining_ms, fields, saved_ms }))
    })?;
    keys.finish()
}

/// A key at this time of day; `None` if it has expired. The end of the restore drops the pages of such a key.
fn restored(key: RedisKey, now_ms: u64) -> Option<restore::RestoredKey> {
    let saved_ms = key.saved_ms.unwrap_or(now_ms);
    let passed_ms = now_ms.saturating_sub(saved_ms);
    let expiry = key.remaining_ms.map(|remaining_ms| restore::RestoredExpiry {
        remaining_ms: remaining_ms.saturating_sub(passed_ms),
        wall_ms: saved_ms.saturating_add(remaining_ms),
    });
    let fields = key.fields.map(|fields| fields.after(passed_ms));
    let lives = expiry.as_ref().is_none_or(|expiry| expiry.remaining_ms > 0);
    lives.then(|| restore::RestoredKey { row: key.row.into(), collection: key.collection, expiry, fields })
}

pub(crate) async fn restore(
    target: &Target<'_>,
    info: &KeyspaceInfo,
    section: &Section,
) -> Result<u64, Problem> {
    match section.kind() {
        Kind::Pages => {
            let page = |Page { collection, number, bytes }| restore::RestoredPage {
                page: PageId { collection, number },
                bytes,
            };
            let pages: Vec<_> = all(section)?.into_iter().map(page).collect();
            target.restore_counted(pages.len(), Restore::Pages(pages)).await
        }
        Kind::RedisKeys => {
            let keys: Vec<RedisKey> = all(section)?;
            keys.iter().try_for_each(|key| check_row(target, info, &key.row))?;
            let newest = keys.iter().map(|key| &key.row).max_by_key(|row| row.mod_revision);
            check_revisions(target, newest).await?;
            let (count, now_ms) = (keys.len(), target.node.reached_wall_ms());
            let keys = keys.into_iter().filter_map(|key| restored(key, now_ms)).collect();
            target.restore_counted(count, Restore::Keys(keys)).await
        }
        _ => Err(misplaced()),
    }
}

fn visit_keys(
    view: &ShardView,
    visit: &mut dyn FnMut(Row, KeyRecord) -> Result<bool, ExportError>,
) -> Result<(), ExportError> {
    let mut result = Ok(true);
    program::visit_records(&view.rows, view.group, &[], &mut |key, _| {
        let record = program::record_beyond_value(&view.rows, view.group, key).map_err(ExportError::from);
        result =
            record.and_then(|record| Ok(record == KeyRecord::default() || visit(load(view, key)?, record)?));
        matches!(result, Ok(true))
    })?;
    result.map(drop)
}

fn load(view: &ShardView, key: &[u8]) -> Result<Row, StoreError> {
    let row = view.rows.get(view.group, key)?;
    let row = row.ok_or_else(|| view.corrupt(format!("the record of {} has no key", key.escape_ascii())))?;
    let row = keyspace::with_whole_value(&view.rows, view.group, key, row)?;
    let queued = lease::has_place(&view.rows, view.group, key, row.create_revision)?;
    Ok(Row { queued, ..row_of(key.to_vec(), row) })
}
