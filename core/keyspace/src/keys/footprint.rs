//! The footprints of keys, leases and locks, from which each feature builds the footprints of its commands.
//!
//! A lease is the range of the rows that bind keys to it. A put writes one of these rows, and the lease's end writes
//! all of them. So puts under one lease do not wait for each other.

use storage::{ReadRows, StoreError};
use types::{GroupId, LeaseId, rows::RaftRow};

use super::fence::Fence;
use super::holds::{Access, Footprint};
use crate::rows::leases::{self, bound_key, lock_key};
use crate::rows::range::{KeyRange, prefix_range};
use crate::rows::redis;

/// Most keys of a lease that a footprint lists. For more, it has the range from the first key to the last. The number
/// decides the effect of stored entries, and so never changes.
pub(crate) const LISTED_KEYS_MAX: usize = 128;

impl Footprint {
    pub(crate) fn of_idempotency_keys(
        keys: impl IntoIterator<Item = impl AsRef<[u8]>>,
        access: Access,
    ) -> Footprint {
        let mut found = Footprint::default();
        for key in keys {
            found.key(&RaftRow::IdempotencyKey.key(&[key.as_ref()]), access);
        }
        found
    }
}

/// A footprint that is being built.
pub(crate) struct FootprintBuilder<'a> {
    pub rows: &'a dyn ReadRows,
    pub group: GroupId,
    pub found: Footprint,
}

impl FootprintBuilder<'_> {
    pub fn range(&mut self, range: &KeyRange, access: Access) -> Result<(), StoreError> {
        types::planted!(if has_bug!(RangeAdmitsInsert) {
            return self.rows.scan_meta(self.group, &range.start, range.end.as_deref(), &mut |key, _| {
                self.found.key(key, access);
                true
            });
        });
        self.found.range(range, access);
        Ok(())
    }

    pub fn put(&mut self, key: &[u8], lease: Option<LeaseId>) {
        self.found.key(key, Access::Write);
        if let Some(id) = lease {
            self.found.key(&bound_key(id, key), Access::Write);
        }
    }

    pub fn streams(&mut self, holds: Vec<stream::Hold>) {
        for stream::Hold { key, end, is_exclusive } in holds {
            let access = if is_exclusive { Access::Write } else { Access::Read };
            match end {
                Some(end) => self.found.span(key, end, access),
                None => self.found.key(&key, access),
            }
        }
    }

    pub fn lease(&mut self, id: LeaseId, access: Access) {
        self.found.span(bound_key(id, &[]), bound_key(LeaseId(id.0.saturating_add(1)), &[]), access);
    }

    pub fn all_leases(&mut self) {
        self.found.span(RaftRow::LeasedKey.key(&[]), RaftRow::LeasedKey.end(), Access::Write);
    }

    pub fn lease_with_keys(&mut self, id: LeaseId, access: Access) -> Result<(), StoreError> {
        self.lease(id, access);
        match redis::bound_keys(self.rows, self.group, id)?.as_slice() {
            keys @ [first, .., last] if keys.len() > LISTED_KEYS_MAX => {
                self.found.span(first.clone(), [last, &[0][..]].concat(), access)
            }
            keys => keys.iter().for_each(|key| self.found.key(key, access)),
        }
        Ok(())
    }

    /// A holder stays the holder while its key exists. Any other result of a fence depends on the whole queue.
    pub fn fence(&mut self, fence: Option<&Fence>) -> Result<(), StoreError> {
        let Some(Fence { name, token }) = fence else { return Ok(()) };
        match leases::first_in_queue(self.rows, self.group, name)? {
            Some((first, lease)) if first == *token => self.found.key(&lock_key(name, lease), Access::Read),
            _ => self.queue(name),
        }
        Ok(())
    }

    pub fn queue(&mut self, name: &[u8]) {
        self.found.range(&prefix_range(&[name, b"/"].concat()), Access::Read);
    }
}
