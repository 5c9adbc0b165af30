//! The rewrites of value files, which drop dead values and join short files.

use std::ops::Range;

use types::GroupId;

use super::{
    commit::Commit,
    merge::Budget,
    plan::{QUIET_WASTE_PARTS, Sizes, WASTE_PARTS, WasteLimit, window},
    values::{ValueFile, ValueFiles, ValueWriter},
};
use crate::{STATE_FILE, StoreError, store::engine::required_bytes};

/// Fewest short files that are joined. With two, each checkpoint would rewrite its predecessor's values.
const JOINED_FILES_MIN: usize = 4;

impl ValueFile {
    fn has_dead_part(&self, parts: u64) -> bool {
        self.dead_bytes.saturating_mul(parts) >= self.file.info.weight
    }

    /// Whether a rewrite is worthwhile on a full disk, or for a defragmentation.
    pub fn has_notable_waste(&self) -> bool {
        !self.is_damaged && self.has_dead_part(WASTE_PARTS)
    }
}

impl ValueFiles {
    pub fn dead_bytes(&self) -> u64 {
        self.all().iter().map(|own| own.dead_bytes).sum()
    }

    /// The neighbours to rewrite next, if any are due. The file with the largest dead part comes first, since it frees the
    /// most for each written byte.
    pub fn due_rewrite(&self, sizes: Sizes, limit: WasteLimit) -> Option<Range<usize>> {
        let (files, dead_bytes) = (self.all(), self.dead_bytes());
        // A single file may have more waste, as long as the group has not.
        let is_quiet = limit.is_quiet && dead_bytes * QUIET_WASTE_PARTS >= dead_bytes + self.live_bytes();
        let limit = WasteLimit { is_quiet, ..limit };
        let limit_of = |own: &ValueFile| limit.of_file(own.file.info.number).filter(|_| !own.is_damaged);
        let is_due = |own: &ValueFile| {
            limit_of(own).is_some_and(|limit| {
                own.has_dead_part(limit.due_parts()) && own.dead_bytes >= sizes.negligible_bytes()
                    || own.file.info.number < limit.full_below && own.has_notable_waste()
            })
        };
        let dead_part = |at: &usize| (files[*at].dead_bytes << u32::BITS) / files[*at].file.info.weight;
        let Some(worst) = (0..files.len()).filter(|at| is_due(&files[*at])).max_by_key(dead_part) else {
            // A file that must stay fits into no new file.
            let bytes = |own| limit_of(own).map_or(sizes.file_bytes + 1, |_| own.live_bytes());
            return window(&Vec::from_iter(files.iter().map(bytes)), JOINED_FILES_MIN, sizes.file_bytes);
        };
        // Neighbours that are halfway to their own rewrite fill up the new file.
        let mut bytes = files[worst].live_bytes();
        let mut joins = |at: &usize| {
            let (own, joined_bytes) = (&files[*at], bytes + files[*at].live_bytes());
            let is_halfway = limit_of(own).is_some_and(|limit| own.has_dead_part(2 * limit.due_parts()));
            let fits = is_halfway && joined_bytes <= sizes.file_bytes;
            bytes = if fits { joined_bytes } else { bytes };
            fits
        };
        let before = (0..worst).rev().take_while(&mut joins).count();
        Some(worst - before..worst + 1 + (worst + 1..files.len()).take_while(joins).count())
    }
}

impl Commit<'_> {
    /// Runs a group's due rewrites, as far as the budget and the disk allow.
    pub(super) fn rewrite_values(
        &mut self,
        group: GroupId,
        limit: WasteLimit,
        budget: &mut Budget,
    ) -> Result<(), StoreError> {
        let (sizes, engine, chunks) = (self.sink.sizes, self.before.engine(), self.stored_chunks());
        let (mut own, first_unreadable) = (self.catalog.edit(group), engine.directory.next_number());
        while let Some(due) = own.values.due_rewrite(sizes, limit).filter(|_| budget.bytes > 0) {
            let files = &own.values.all()[due.clone()];
            let live_bytes = files.iter().map(ValueFile::live_bytes).sum();
            if engine.files.free_bytes()?
                < required_bytes(0, 0, self.before.file_bytes()).saturating_add(live_bytes)
            {
                budget.is_blocked = true;
                break;
            }
            if files.iter().any(|own| own.file.info.number >= first_unreadable) {
                break;
            }
            types::mark!("value_file_rewritten");
            let mut writer = ValueWriter::new(group);
            let copy = |(at, own): (usize, &ValueFile)| {
                own.copy_to(chunks, &mut writer, &mut self.sink).map_err(|error| (at, error))
            };
            let copied = due.clone().zip(files).try_for_each(copy);
            // Each file costs some reads, however few of its values are live.
            budget.spend(live_bytes + files.len() as u64 * sizes.negligible_bytes());
            match copied {
                Ok(()) => {
                    own.values.remove(due);
                    own.values.insert(writer.finish(&mut self.sink)?);
                }
                // A stop would be repeated at each start, before anybody could save the intact values.
                Err((at, StoreError::Corrupt { file, .. })) if file != STATE_FILE => {
                    own.values.set_damaged(at);
                    engine.directory.report_damaged(file);
                }
                Err((_, error)) => return Err(error),
            }
        }
        self.catalog.set(group, own, sizes);
        Ok(())
    }
}
