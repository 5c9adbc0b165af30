//! A position in consecutive [blocks](super::block) of a table.

use redb::Range;

use super::{block::Reader, engine::engine_error, format::Head};
use crate::StoreError;

type Blocks<'a> = Range<'a, &'static [u8], &'static [u8]>;

/// Takes the next block of a range.
pub(super) fn next_block(blocks: &mut Blocks<'_>) -> Result<Option<Reader>, StoreError> {
    let Some((key, block)) = blocks.next().transpose().map_err(engine_error)? else { return Ok(None) };
    Reader::new(key.value(), block.value()).map(Some)
}

/// A position at a row of a run.
pub(super) struct Cursor {
    /// The blocks after the current block.
    blocks: Blocks<'static>,
    block: Reader,
}

impl Cursor {
    /// Returns a cursor at the first row from `start` on.
    pub fn seek(mut blocks: Blocks<'static>, start: &[u8]) -> Result<Option<Cursor>, StoreError> {
        while let Some(mut block) = next_block(&mut blocks)? {
            if block.seek(start)? {
                return Ok(Some(Cursor { blocks, block }));
            }
        }
        Ok(None)
    }

    /// Moves to the next row. Returns false after the run's last row.
    pub fn advance(&mut self) -> Result<bool, StoreError> {
        while !self.block.advance()? {
            let Some(block) = next_block(&mut self.blocks)? else { return Ok(false) };
            self.block = block;
        }
        Ok(true)
    }

    pub fn key(&self) -> &[u8] {
        self.block.key()
    }

    /// The head of the row, and its inline value.
    pub fn row(&self) -> (Head, &[u8]) {
        self.block.row()
    }
}
