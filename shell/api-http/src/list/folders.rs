//! Lists keys like a directory. The rest of a folder is skipped by a further read that starts after it, so the cost of
//! a page does not depend on the number of keys. The further reads are at the position of the first, if it has one.

use std::time::Duration;

use keyspace::{KeyRange, just_above};
use node::cuts::ListMoment;
use tokio::time::Instant;
use types::{ErrorCode, Receipt, limits::RANGE_BYTES_MAX};

use super::{Listing, RangeReader, after};
use crate::HttpProblem;

/// Most reads for one page.
const READS_MAX: usize = 100;
/// Keys of one read. A large folder wastes all but the first.
const KEYS_PER_READ: u32 = 32;

/// Reads up to `limit` keys and folders. All keys of `range` begin with the same `prefix_bytes` bytes, and the
/// delimiter is not empty.
pub(super) async fn read(
    mut reader: RangeReader,
    range: KeyRange,
    prefix_bytes: usize,
    delimiter: &[u8],
    limit: u32,
    time_limit: Duration,
) -> Result<Listing, HttpProblem> {
    let (began, descending) = (Instant::now(), reader.descending);
    let mut batch = reader.read(range.clone(), KEYS_PER_READ, time_limit).await?;
    let (position, receipt) = (batch.position.clone(), batch.receipt.clone());
    reader.moment = position.clone().map_or(ListMoment::Page, ListMoment::At);
    let mut page = Listing { items: Vec::new(), folders: Vec::new(), next: None, position, receipt };
    let (mut reads, mut bytes) = (1, 0);
    loop {
        let is_full = |page: &Listing, bytes: usize| {
            page.items.len() + page.folders.len() >= limit as usize || bytes >= RANGE_BYTES_MAX
        };
        for item in batch.items {
            let folder = folder_of(&item.key, prefix_bytes, delimiter).map(<[u8]>::to_vec);
            if folder.is_some() && folder.as_ref() == page.folders.last() {
                continue;
            }
            if is_full(&page, bytes) {
                let next = if descending { just_above(item.key) } else { item.key };
                return Ok(Listing { next: Some(next), ..page });
            }
            bytes += item.key.len() + item.row.value.len();
            match folder {
                Some(folder) => page.folders.push(folder),
                None => page.items.push(item),
            }
        }
        let next = batch.next.and_then(|next| match page.folders.last() {
            Some(folder) if descending => Some(next.min(folder.clone())),
            Some(folder) if next.starts_with(folder) => after(folder),
            _ => Some(next),
        });
        let is_within = |next: &Vec<u8>| match descending {
            true => *next > range.start,
            false => range.end.as_ref().is_none_or(|end| next < end),
        };
        let Some(next) = next.filter(is_within) else {
            return Ok(page);
        };
        if is_full(&page, bytes) || reads == READS_MAX || began.elapsed() > time_limit / 2 {
            return Ok(Listing { next: Some(next), ..page });
        }
        // The last read's token then covers all reads.
        reader.options.session = page.receipt.session.clone();
        let rest = range.rest(next.clone(), descending);
        batch = match reader.read(rest, KEYS_PER_READ, time_limit.saturating_sub(began.elapsed())).await {
            Err(problem) if problem.code() == ErrorCode::Compacted => {
                return Ok(Listing { next: Some(next), ..page });
            }
            batch => batch?,
        };
        page.receipt = combined(page.receipt, &batch.receipt);
        reads += 1;
    }
}

/// The key up to and including the first delimiter after the prefix; `None` if there is no such delimiter.
fn folder_of<'a>(key: &'a [u8], prefix_bytes: usize, delimiter: &[u8]) -> Option<&'a [u8]> {
    let at = key.get(prefix_bytes..)?.windows(delimiter.len()).position(|window| window == delimiter)?;
    key.get(..prefix_bytes + at + delimiter.len())
}

/// A receipt that holds for two reads together.
fn combined(earlier: Receipt, later: &Receipt) -> Receipt {
    let revision = earlier.revision.filter(|_| earlier.revision == later.revision);
    let staleness_ms = earlier.staleness_ms.zip(later.staleness_ms).map(|(first, second)| first.max(second));
    let degraded = earlier.degraded.clone().or_else(|| later.degraded.clone());
    let read_lease = later.read_lease.or(earlier.read_lease);
    let pending = earlier.pending.max(later.pending);
    let hint = earlier.hint.clone().or_else(|| later.hint.clone());
    let weaker = if earlier.delivered > later.delivered { earlier } else { later.clone() };
    let session = later.session.clone();
    Receipt { revision, staleness_ms, degraded, read_lease, pending, hint, session, hlc: later.hlc, ..weaker }
}
