//! A position in consecutive [blocks](super::block) of a table.

use std::iter;

use redb::{OwnedRange, ReadOnlyTable};

use super::{
    block::{Reader, RunId, key_of_block},
    levels::DELETION,
};
use crate::{
    StoreError,
    store::{backward::Layer, engine::engine_error, format::Head},
};

type Blocks = OwnedRange<&'static [u8], &'static [u8]>;

/// Takes the next block of a range.
fn next_block(blocks: &mut Blocks) -> Result<Option<Reader>, StoreError> {
    let Some((key, block)) = blocks.next().transpose().map_err(engine_error)? else { return Ok(None) };
    Reader::new(key.value(), block.value()).map(Some)
}

/// A position at a row of a run.
pub(super) struct Cursor {
    /// The blocks after the current block.
    blocks: Blocks,
    block: Reader,
}

impl Cursor {
    /// Returns a cursor at the first row from `start` on.
    pub fn seek(mut blocks: Blocks, start: &[u8]) -> Result<Option<Cursor>, StoreError> {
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

/// The rows of a run from `start` to before `end`. Both bounds and the run's keys begin with `prefix_bytes` equal
/// bytes, which the layer omits.
pub(super) fn backward(
    table: &ReadOnlyTable<&'static [u8], &'static [u8]>,
    run: RunId,
    (start, end): (&[u8], &[u8]),
    prefix_bytes: usize,
) -> Result<Layer<'static>, StoreError> {
    // A block is stored under its last key, so the first block from `end` on may have rows of the range too.
    let (low, high) = (key_of_block(run, start), key_of_block(run, end));
    let last = table.range_owned(high.as_slice()..).map_err(engine_error)?.next();
    let last = last.transpose().map_err(engine_error)?.filter(|(key, _)| key.value().starts_with(&run));
    let earlier = table.range_owned(low.as_slice()..high.as_slice()).map_err(engine_error)?;
    let mut blocks = last.map(Ok).into_iter().chain(earlier.rev());
    let (start, end, mut rows) = (start.to_vec(), end.to_vec(), Vec::new());
    let mut next = move || {
        while rows.is_empty()
            && let Some((key, block)) = blocks.next().transpose().map_err(engine_error)?
        {
            let mut block = Reader::new(key.value(), block.value())?;
            let mut has_row = block.seek(&start)?;
            while has_row && block.key() < end.as_slice() {
                let (head, _) = block.row();
                rows.push((block.key()[prefix_bytes..].to_vec(), (head != DELETION).then_some(head.meta)));
                has_row = block.advance()?;
            }
        }
        Ok(rows.pop())
    };
    Ok(Box::new(iter::from_fn(move || next().transpose())))
}
