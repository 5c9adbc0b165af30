//! A checkpoint's decisions about the levels: which changes enter them, and which rows move on towards the table.

use redb::{ReadableTable, ReadableTableMetadata, WriteTransaction};
use types::GroupId;

use super::{
    BlockSummary, DELETION, Levels,
    merge::{LevelRow, LevelTables},
    section,
};
use crate::{
    StoreError,
    store::{
        engine::{engine_error, write_sorted},
        format::{Head, Place},
        old::{
            row::{decode_row, encode_row},
            tables::Rows,
        },
    },
};

/// The oldest level holds up to one row for this many rows of the table.
const TABLE_RATIO: u64 = 4;
/// Each further level holds up to one row for this many rows of the level before it.
const LEVEL_RATIO: u64 = 8;
/// Changes are scattered if the table has more than this many rows between two of them. Then they cost less in the
/// levels than in the table.
const SCATTERED_ROWS: usize = 6;
/// Most consecutive changes that are judged together.
const STRETCH_CHANGES_MAX: u64 = 32;
/// Longest key with its inline value in a level, in bytes. A longer row fills much of the page that it changes.
const ROW_BYTES_MAX: usize = 512;

/// A change of the table `rows`.
pub(in crate::store::old) struct RowChange<'a> {
    /// The key without its group.
    pub key: &'a [u8],
    pub row_key: Vec<u8>,
    /// The head and the inline value; `None` for a deletion.
    pub row: Option<(Head, &'a [u8])>,
    /// Whether the table's row, if it has one, is the row that this change replaces.
    pub replaces_table_row: bool,
}

/// The changes of the levels in one transaction.
pub(in crate::store::old) struct LevelWriter<'txn> {
    tables: LevelTables<'txn>,
    /// Changes for the newest level, in key order.
    added: Vec<LevelRow>,
    /// Keys in the levels whose new rows went to the table, in key order.
    outdated: Vec<Vec<u8>>,
}

/// Most rows of each level, the oldest first. A level that is smaller than a checkpoint would save nothing.
fn capacities(rows: &Rows<'_>, checkpoint_rows: u64) -> Result<Vec<u64>, StoreError> {
    let oldest = rows.len().map_err(engine_error)? / TABLE_RATIO;
    let all = std::iter::successors(Some(oldest), |capacity| Some(capacity / LEVEL_RATIO));
    Ok(all.take_while(|capacity| *capacity >= checkpoint_rows).collect())
}

/// Whether the table has many rows between these ascending changes.
fn is_scattered(rows: &Rows<'_>, stretch: &[RowChange<'_>]) -> Result<bool, StoreError> {
    let [first, .., last] = stretch else { return Ok(false) };
    let mut between = rows.range(&first.row_key[..]..&last.row_key[..]).map_err(engine_error)?;
    Ok(between.nth(SCATTERED_ROWS * (stretch.len() - 1)).transpose().map_err(engine_error)?.is_some())
}

impl<'txn> LevelWriter<'txn> {
    pub fn open(write: &'txn WriteTransaction, levels: Levels) -> Result<LevelWriter<'txn>, StoreError> {
        Ok(LevelWriter { tables: LevelTables::open(write, levels)?, added: Vec::new(), outdated: Vec::new() })
    }

    /// Takes the scattered changes out of `changes`, whose keys ascend from call to call. The caller writes the others
    /// to the table. `replaced` gets each replaced row that this write will not find.
    pub fn take_scattered<'a>(
        &mut self,
        rows: &Rows<'_>,
        checkpoint_rows: u64,
        changes: &mut Vec<RowChange<'a>>,
        replaced: &mut impl FnMut(&'a [u8], Head, &[u8]),
    ) -> Result<(), StoreError> {
        let is_large = !capacities(rows, checkpoint_rows)?.is_empty();
        let length = (checkpoint_rows / 8).clamp(2, STRETCH_CHANGES_MAX) as usize;
        let sections = changes.chunk_by_mut(|one, other| section(&one.row_key) == section(&other.row_key));
        for stretch in sections.flat_map(|section| section.chunks_mut(length)) {
            let is_scattered = is_large && stretch.len() == length && is_scattered(rows, stretch)?;
            for change in stretch {
                let (head, inline) = change.row.unwrap_or((DELETION, &[]));
                let mut old = self.tables.levels.get(&self.tables.blocks, &change.row_key)?;
                if is_scattered && change.key.len() + inline.len() <= ROW_BYTES_MAX {
                    let key = std::mem::take(&mut change.row_key);
                    if old.is_none()
                        && let Some(stored) = rows.get(key.as_slice()).map_err(engine_error)?
                    {
                        let (head, inline) = decode_row(&key, stored.value())?;
                        old = Some((head, inline.to_vec()));
                    }
                    if old.is_some() || change.row.is_some() {
                        self.added.push(LevelRow { key, head, inline: inline.to_vec() });
                    }
                } else if old.is_some() {
                    types::mark!("level_row_replaced_in_table");
                    change.replaces_table_row = false;
                    self.outdated.push(change.row_key.clone());
                }
                if let Some((head, inline)) = old.filter(|(head, _)| *head != DELETION) {
                    replaced(change.key, head, &inline);
                }
            }
        }
        changes.retain(|change| !change.row_key.is_empty());
        Ok(())
    }

    /// Writes the scattered changes, and lets each level pass on the rows above its capacity. Rows from `deleted_from`
    /// on move instead, unless a level has twice its capacity.
    /// All levels together move about `moves_max` rows at most.
    pub fn write(
        &mut self,
        rows: &mut Rows<'_>,
        checkpoint_rows: u64,
        deleted_from: Option<&[u8]>,
        moves_max: u64,
    ) -> Result<(), StoreError> {
        let capacities = capacities(rows, checkpoint_rows)?;
        let count = capacities.len().max(self.tables.levels.0.len()).max(1);
        // A level that is behind catches up, but no checkpoint takes much longer for it.
        let moves_max = (2 * self.added.len() as u64).max(checkpoint_rows).min(moves_max / count as u64);
        types::planted!(self.outdated.retain(|_| !types::Planted::LevelHidesNewerRow.is_planted()));
        self.tables.remove(&std::mem::take(&mut self.outdated))?;
        let mut moving = std::mem::take(&mut self.added);
        types::planted!(
            moving.retain(|row| row.head != DELETION || !types::Planted::LevelDropsDeletion.is_planted())
        );
        for number in (0..count).rev() {
            self.tables.insert(number, &moving)?;
            let level = self.tables.levels.level_mut(number);
            let capacity = capacities.get(number).copied().unwrap_or(0);
            let excess = level.rows().saturating_sub(capacity);
            let end = level.blocks.len();
            if let Some(from) = deleted_from.filter(|_| excess <= capacity) {
                let start = level.position(from);
                moving = self.tables.take(number, start..end, moves_max)?;
                continue;
            }
            let start = Some(level.position(&level.passed_up_to)).filter(|start| *start < end).unwrap_or(0);
            moving = self.tables.take(number, start..end, excess.min(moves_max))?;
            if let Some(last) = moving.last() {
                types::mark!("level_passes_rows_on");
                self.tables.levels.0[number].passed_up_to.clone_from(&last.key);
            }
        }
        let changes = moving.iter().map(|LevelRow { key, head, inline }| {
            (key, (*head != DELETION).then(|| encode_row(key, head, inline)), ())
        });
        write_sorted(rows, changes, |(), _, _| Ok(()))
    }

    /// Removes about `rows_max` rows of a group, and returns the places of their values. `None` if there is no row.
    pub fn remove_some(&mut self, group: GroupId, rows_max: u64) -> Result<Option<Vec<Place>>, StoreError> {
        let prefix = group.0.to_be_bytes();
        for (number, level) in self.tables.levels.0.iter().enumerate() {
            let end = level.blocks.partition_point(|block: &BlockSummary| block.last()[..8] <= prefix[..]);
            let positions = level.position(&prefix)..end;
            if !positions.is_empty() {
                let rows = self.tables.take(number, positions, rows_max)?;
                return Ok(Some(rows.iter().filter_map(|row| row.head.place).collect()));
            }
        }
        Ok(None)
    }

    /// Returns the levels that the transaction's commit leaves.
    pub fn finish(self) -> Levels {
        let mut levels = self.tables.levels;
        while levels.0.pop_if(|level| level.blocks.is_empty()).is_some() {}
        levels
    }
}
