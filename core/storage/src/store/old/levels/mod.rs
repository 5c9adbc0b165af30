//! The levels of format 3: scattered changes of the table `rows`, which wait until they can be written together.
//!
//! Random keys in a large table each change a page of their own. A checkpoint merges such changes into the newest level
//! instead, which is a small sorted run of [blocks](super::block). A level that exceeds its capacity passes a range of
//! its keys to the next older level, and the oldest level passes them to the table. Neighbouring changes go to the table
//! directly, and so do all changes of a small table.
//!
//! Invariant: the newest level that has a key holds the key's current row or its deletion. Older rows of the key are
//! never read, and own no value. See `docs/internals/state-format.md`.

mod merge;
mod summary;
mod write;

use std::sync::Arc;

use redb::{ReadOnlyTable, ReadTransaction, ReadableTable, ReadableTableMetadata, TableDefinition};
use types::limits::RESERVED_KEY_PREFIX;
use xxhash_rust::xxh3::xxh3_64;

use self::summary::BlockSummary;
pub(super) use self::write::{LevelWriter, RowChange};
use super::{
    block::{Reader, RunId, key_of_block},
    cursor::{self, Cursor},
};
use crate::{
    RowMeta, StoreError,
    store::{
        backward::Layer,
        engine::{corrupt, engine_error},
        format::{Head, Place},
    },
};

/// Table from a level and the last key of a block to the block. Its rows have the keys of the table `rows`.
pub(super) const LEVELS: TableDefinition<'_, &[u8], &[u8]> = TableDefinition::new("levels");
/// Table from the key of a block to its [`BlockSummary`].
pub(super) const SUMMARIES: TableDefinition<'_, &[u8], &[u8]> = TableDefinition::new("summaries");

/// The row that records a deletion. No other row has a place for an empty value.
pub(super) const DELETION: Head = Head {
    meta: RowMeta {
        create_revision: 0,
        mod_revision: 0,
        version: 0,
        lease: None,
        value_bytes: 0,
        value_hash: 0,
    },
    place: Some(Place { revision: 0, number: 0 }),
};

/// The summaries of all blocks, by level. The oldest level is first. Clones share their memory.
#[derive(Clone, Debug, Default)]
pub(in crate::store) struct Levels(Vec<Level>);

#[derive(Clone, Debug, Default)]
struct Level {
    /// In key order.
    blocks: Arc<Vec<BlockSummary>>,
    /// The key after which the next range is passed on. Ranges take turns, so each has collected many changes.
    passed_up_to: Vec<u8>,
}

impl Level {
    fn rows(&self) -> u64 {
        self.blocks.iter().map(BlockSummary::rows).sum()
    }

    /// Position of the first block that does not end before `key`.
    fn position(&self, key: &[u8]) -> usize {
        self.blocks.partition_point(|block| block.last() < key)
    }

    /// The block that probably has `key`; `None` if the level does not have it.
    fn candidate(&self, key: &[u8]) -> Option<&BlockSummary> {
        self.blocks.get(self.position(key)).filter(|block| block.may_have(xxh3_64(key)))
    }
}

impl Levels {
    /// Reads the summaries.
    pub fn load(read: &ReadTransaction) -> Result<Levels, StoreError> {
        let (mut levels, mut count) = (Levels::default(), 0);
        for entry in read.open_table(SUMMARIES).map_err(engine_error)?.iter().map_err(engine_error)? {
            let (key, stored) = entry.map_err(engine_error)?;
            let (level, summary) = BlockSummary::decode(key.value(), stored.value())
                .ok_or_else(|| corrupt("the summary of a block is damaged".into()))?;
            Arc::make_mut(&mut levels.level_mut(level).blocks).push(summary);
            count += 1;
        }
        let blocks = read.open_table(LEVELS).map_err(engine_error)?.len().map_err(engine_error)?;
        if blocks != count {
            return Err(corrupt(format!("its levels have {count} summaries for {blocks} blocks")));
        }
        Ok(levels)
    }

    /// Number of rows and deletions in each level, the oldest first.
    pub fn rows(&self) -> Vec<u64> {
        self.0.iter().map(Level::rows).collect()
    }

    /// Returns the newest row of a key with its inline value, or its [`DELETION`].
    pub fn get(
        &self,
        table: &impl ReadableTable<&'static [u8], &'static [u8]>,
        key: &[u8],
    ) -> Result<Option<(Head, Vec<u8>)>, StoreError> {
        for (number, level) in self.0.iter().enumerate().rev() {
            let Some(summary) = level.candidate(key) else { continue };
            let block_key = key_of_block(run_of(number), summary.last());
            let block = table.get(block_key.as_slice()).map_err(engine_error)?.ok_or_else(missing_block)?;
            if let Some(row) = Reader::new(&block_key, block.value())?.find(key)? {
                return Ok(Some(row));
            }
        }
        Ok(None)
    }

    /// Returns a cursor at the first row from `start` on, for each level that may have rows before `end`. The newest
    /// level is first.
    pub(super) fn cursors(
        &self,
        table: &ReadOnlyTable<&'static [u8], &'static [u8]>,
        start: &[u8],
        end: Option<&[u8]>,
    ) -> Result<Vec<Cursor>, StoreError> {
        let mut cursors = Vec::new();
        for (number, level) in self.0.iter().enumerate().rev() {
            let Some(first) = level.blocks.get(level.position(start)) else { continue };
            if end.is_none_or(|end| section(first.last()) < end) {
                let (from, next_run) = (key_of_block(run_of(number), first.last()), run_of(number + 1));
                let blocks = table.range_owned(from.as_slice()..&next_run[..]).map_err(engine_error)?;
                cursors.push(Cursor::seek(blocks, start)?.ok_or_else(missing_block)?);
            }
        }
        Ok(cursors)
    }

    /// The levels' rows and deletions in a range of one group, in descending order. The newest level is first.
    pub fn layers(
        &self,
        table: &ReadOnlyTable<&'static [u8], &'static [u8]>,
        start: &[u8],
        end: &[u8],
    ) -> Result<Vec<Layer<'static>>, StoreError> {
        (0..self.0.len())
            .rev()
            .map(|number| cursor::backward(table, run_of(number), (start, end), 8))
            .collect()
    }

    fn level_mut(&mut self, number: usize) -> &mut Level {
        self.0.resize_with(self.0.len().max(number + 1), Level::default);
        &mut self.0[number]
    }
}

fn run_of(level: usize) -> RunId {
    (level as u128).to_be_bytes()
}

/// The prefix that all keys of a block share: their group, and their kind if they are reserved. A scan of one kind
/// therefore reads no block of another kind.
fn section(row_key: &[u8]) -> &[u8] {
    let with_kind = row_key.get(..8 + RESERVED_KEY_PREFIX.len() + 1);
    with_kind.filter(|prefix| prefix[8..].starts_with(&RESERVED_KEY_PREFIX)).unwrap_or(&row_key[..8])
}

fn missing_block() -> StoreError {
    corrupt("a block of its levels is missing".into())
}
