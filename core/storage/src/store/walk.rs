//! Scans through the store's three layers, in both directions.

use types::GroupId;

use super::{
    Store, backward,
    boundary::Share,
    gaps::{Gaps, PassedDeletions},
    memtable::{Change, StoredRow},
};
use crate::{RowMeta, StoreError, work::StoreWork};

/// Called with a key, its row, and the share that an event has of its version. Returns whether to continue.
type RowVisitor<'a> = dyn FnMut(&[u8], &StoredRow, Option<Share>) -> Result<bool, StoreError> + 'a;

impl Store {
    /// The gaps of a group's newest memtable.
    fn gaps(&self, group: GroupId) -> Option<&Gaps> {
        debug_assert!(self.has_rows_of(group), "group {group} was not lent");
        let frozen = || self.frozen(group)?.groups.get(&group);
        self.active.groups.get(&group).or_else(frozen).map(|own| &own.gaps)
    }

    /// Visits every live row of a range in key order, until `visit` returns false.
    pub(super) fn walk(
        &self,
        group: GroupId,
        start: &[u8],
        end: Option<&[u8]>,
        visit: &mut RowVisitor<'_>,
    ) -> Result<(), StoreError> {
        let boundary = self.boundary(group);
        let skipped = boundary.skip(start);
        let start = skipped.as_deref().unwrap_or(start);
        let (mut passed, mut gap) = PassedDeletions::begin(self.gaps(group), group, start);
        loop {
            let after = gap.take().map(|gap| gap.end);
            let start = after.as_deref().unwrap_or(start);
            if end.is_some_and(|end| end <= start) {
                return Ok(());
            }
            StoreWork::Lookup.count();
            let frozen = self.frozen(group).and_then(|frozen| frozen.range(group, start, end));
            let mut frozen = frozen.into_iter().flatten().peekable();
            let mut active = self.active.range(group, start, end).into_iter().flatten().peekable();
            let mut range = self.view().range_after(boundary, group, start, end)?;
            let mut stored = range.next()?;
            while gap.is_none() {
                let newest = active.peek().map(|(key, _)| *key);
                let newer = frozen.peek().map(|(key, _)| *key);
                let oldest = stored.as_ref().map(|row| row.key());
                let Some(key) = [newest, newer, oldest].into_iter().flatten().min() else { return Ok(()) };
                StoreWork::RowScanned.count();
                let (in_active, in_frozen) = (newest == Some(key), newer == Some(key));
                let at = if oldest == Some(key) { stored.take() } else { None };
                let change = frozen.next_if(|_| in_frozen);
                let proceed = match (active.next_if(|_| in_active).or(change), &at) {
                    (Some((key, Change::Delete)), _) => {
                        gap = passed.add(key);
                        true
                    }
                    (Some((key, Change::Put(row))), _) => {
                        passed.end();
                        boundary.hides(key, row.meta.mod_revision) || visit(key, row, None)?
                    }
                    (None, Some(at)) => {
                        passed.end();
                        visit(at.key(), &at.row, at.version)?
                    }
                    (None, None) => unreachable!("the smallest key is in one of the layers"),
                };
                if !proceed {
                    return Ok(());
                }
                if at.is_some() {
                    stored = range.next()?;
                }
            }
        }
    }

    /// Like [`Store::walk`], from the highest key down.
    pub(super) fn walk_back(
        &self,
        group: GroupId,
        start: &[u8],
        end: &[u8],
        visit: &mut dyn FnMut(&[u8], RowMeta) -> bool,
    ) -> Result<(), StoreError> {
        let boundary = self.boundary(group);
        let (mut passed, mut gap) = PassedDeletions::begin(self.gaps(group), group, end);
        loop {
            let before = gap.take().map(|gap| gap.start);
            let end = before.as_deref().unwrap_or(end);
            if end <= start {
                return Ok(());
            }
            StoreWork::Lookup.count();
            let mut layers = Vec::from_iter(self.active.range_back(group, start, end));
            layers.extend(self.frozen(group).and_then(|frozen| frozen.range_back(group, start, end)));
            layers.push(self.view().range_back(boundary, group, start, end));
            let mut rows = backward::merge(layers);
            while gap.is_none() {
                let Some((key, meta)) = rows.next().transpose()? else { return Ok(()) };
                StoreWork::RowScanned.count();
                let Some(meta) = meta else {
                    gap = passed.add(&key);
                    continue;
                };
                passed.end();
                if !boundary.hides(&key, meta.mod_revision) && !visit(&key, meta) {
                    return Ok(());
                }
            }
        }
    }
}
