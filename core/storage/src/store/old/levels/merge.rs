//! Changes of one level's blocks, together with their summaries.

use std::{ops::Range, sync::Arc};

use redb::WriteTransaction;
use xxhash_rust::xxh3::xxh3_64;

use super::{BlockSummary, LEVELS, Levels, SUMMARIES, missing_block, run_of, section};
use crate::{
    StoreError,
    store::{
        engine::engine_error,
        format::Head,
        old::{
            block::{Block, Builder, RUN_BYTES, Reader, key_of_block},
            tables::Rows,
        },
    },
};

/// A row or a deletion on its way into or out of a level.
pub(super) struct LevelRow {
    pub key: Vec<u8>,
    pub head: Head,
    pub inline: Vec<u8>,
}

/// The levels, open for writing.
pub(super) struct LevelTables<'txn> {
    pub blocks: Rows<'txn>,
    summaries: Rows<'txn>,
    /// Describes the tables as this transaction has changed them.
    pub levels: Levels,
}

/// The blocks of a level up to the position of a merge.
struct MergeOutput {
    builder: Builder,
    /// Hashes of the builder's keys.
    hashes: Vec<u64>,
    blocks: Vec<BlockSummary>,
}

impl<'txn> LevelTables<'txn> {
    pub fn open(write: &'txn WriteTransaction, levels: Levels) -> Result<LevelTables<'txn>, StoreError> {
        let blocks = write.open_table(LEVELS).map_err(engine_error)?;
        Ok(LevelTables { blocks, summaries: write.open_table(SUMMARIES).map_err(engine_error)?, levels })
    }

    /// Adds rows with ascending keys to a level. They replace its rows with the same keys.
    pub fn insert(&mut self, level: usize, rows: &[LevelRow]) -> Result<(), StoreError> {
        self.merge(level, &mut rows.iter().map(|row| (&row.key[..], Some(row))))
    }

    /// Removes the rows and deletions with these ascending keys from all levels.
    pub fn remove(&mut self, keys: &[Vec<u8>]) -> Result<(), StoreError> {
        for (number, level) in self.levels.0.clone().iter().enumerate() {
            let own = keys.iter().filter(|key| level.candidate(key).is_some());
            self.merge(number, &mut own.map(|key| (&key[..], None)))?;
        }
        Ok(())
    }

    /// Removes a level's blocks at these positions, but no further block after `rows_max` rows. Returns their rows.
    pub fn take(
        &mut self,
        level: usize,
        positions: Range<usize>,
        rows_max: u64,
    ) -> Result<Vec<LevelRow>, StoreError> {
        let (blocks, mut rows, mut end) = (self.levels.0[level].blocks.clone(), Vec::new(), positions.start);
        while end < positions.end && (rows.len() as u64) < rows_max {
            let mut block = self.take_block(level, &blocks[end])?;
            while block.advance()? {
                let (head, inline) = block.row();
                rows.push(LevelRow { key: block.key().to_vec(), head, inline: inline.to_vec() });
            }
            end += 1;
        }
        if !rows.is_empty() {
            self.levels.0[level].blocks = Arc::new([&blocks[..positions.start], &blocks[end..]].concat());
        }
        Ok(rows)
    }

    /// Rewrites the blocks that these ascending changes fall into. A change without a row removes its key.
    fn merge(
        &mut self,
        level: usize,
        changes: &mut dyn Iterator<Item = (&[u8], Option<&LevelRow>)>,
    ) -> Result<(), StoreError> {
        let mut changes = changes.peekable();
        if changes.peek().is_none() {
            return Ok(());
        }
        let old = self.levels.level_mut(level).blocks.clone();
        let blocks = Vec::with_capacity(old.len());
        let out = &mut MergeOutput { builder: Builder::new(run_of(level)), hashes: Vec::new(), blocks };
        let mut rest = &old[..];
        loop {
            let key = changes.peek().map(|(key, _)| *key);
            let is_passed = |block: &BlockSummary| key.is_none_or(|key| block.last() < key);
            match rest.first() {
                // A block without changes is rewritten only if it fits into the unfinished block.
                Some(next) if is_passed(next) && !out.has_room_for(next) => {
                    self.end_block(out)?;
                    let passed;
                    (passed, rest) = rest.split_at(rest.partition_point(is_passed));
                    out.blocks.extend_from_slice(passed);
                }
                Some(next) if is_passed(next) || key.map(section) == Some(section(next.last())) => {
                    rest = &rest[1..];
                    let mut block = self.take_block(level, next)?;
                    while block.advance()? {
                        let mut is_replaced = false;
                        while let Some((key, row)) = changes.next_if(|(key, _)| *key <= block.key()) {
                            is_replaced = key == block.key();
                            row.map_or(Ok(()), |row| self.push(out, key, (row.head, &row.inline)))?;
                        }
                        if !is_replaced {
                            self.push(out, block.key(), block.row())?;
                        }
                    }
                }
                _ => {
                    let Some((key, row)) = changes.next() else { break };
                    row.map_or(Ok(()), |row| self.push(out, key, (row.head, &row.inline)))?;
                }
            }
        }
        self.end_block(out)?;
        self.levels.0[level].blocks = Arc::new(std::mem::take(&mut out.blocks));
        Ok(())
    }

    fn take_block(&mut self, level: usize, summary: &BlockSummary) -> Result<Reader, StoreError> {
        let key = key_of_block(run_of(level), summary.last());
        self.summaries.remove(key.as_slice()).map_err(engine_error)?;
        let block = self.blocks.remove(key.as_slice()).map_err(engine_error)?.ok_or_else(missing_block)?;
        Reader::new(&key, block.value())
    }

    fn push(
        &mut self,
        out: &mut MergeOutput,
        key: &[u8],
        (head, inline): (Head, &[u8]),
    ) -> Result<(), StoreError> {
        if !out.continues_with(key) {
            self.end_block(out)?;
        }
        if let Some(full) = out.builder.push(key, &head, inline) {
            self.put(out, full)?;
        }
        out.hashes.push(xxh3_64(key));
        Ok(())
    }

    fn end_block(&mut self, out: &mut MergeOutput) -> Result<(), StoreError> {
        out.builder.finish().map_or(Ok(()), |block| self.put(out, block))
    }

    fn put(&mut self, out: &mut MergeOutput, (key, block): Block) -> Result<(), StoreError> {
        let summary = BlockSummary::new(&key[RUN_BYTES..], &out.hashes, block.len());
        self.blocks.insert(key.as_slice(), block.as_slice()).map_err(engine_error)?;
        self.summaries.insert(key.as_slice(), summary.encode(&key).as_slice()).map_err(engine_error)?;
        out.hashes.clear();
        out.blocks.push(summary);
        Ok(())
    }
}

impl MergeOutput {
    /// Whether there is an unfinished block that may have this key.
    fn continues_with(&self, key: &[u8]) -> bool {
        self.builder.last().is_some_and(|last| section(last) == section(key))
    }

    fn has_room_for(&self, block: &BlockSummary) -> bool {
        self.continues_with(block.last()) && block.block_bytes() <= self.builder.free_bytes()
    }
}
