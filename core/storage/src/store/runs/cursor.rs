//! Positions in runs: the blocks of a range, the rows of one run, and the newest rows of several runs.

use std::{ops::Range, sync::Arc};

use bytes::Bytes;

use super::{
    file::{Chunks, RunFile, section_bits},
    group::{Kind, Run, overlapping},
    index::{Extent, Index},
    row::{self, BlockRows},
};
use crate::{
    StoreError,
    store::{boundary::Boundary, key::Key},
};

/// Longest read of a scan. Each read is twice as long as the one before, so short scans waste little.
const READ_BYTES_MAX: u64 = 128 * 1024;
/// The work that a passed row counts for beside its body, so that deletions also use up a merge's budget.
const PASSED_KEY_BYTES: u64 = 8;

/// The rows that a scan wants.
pub(super) struct Scope {
    pub chunks: Arc<Chunks>,
    pub start: Key,
    pub end: Option<Key>,
    pub boundary: Boundary,
    /// Whether the blocks come from the last to the first. The rows of a block always ascend.
    pub is_backward: bool,
}

impl Scope {
    fn take(&self, numbers: &mut Range<usize>) -> Option<usize> {
        if self.is_backward { numbers.next_back() } else { numbers.next() }
    }
}

/// A position in one run. It starts before the first block.
pub(super) struct Cursor {
    scope: Arc<Scope>,
    run: Run,
    /// Rows of earlier revisions are removed.
    revision_min: u64,
    /// The remaining pieces, the remaining chapters of the current piece, and the remaining blocks of its chapter.
    pieces: Range<usize>,
    chapters: Range<usize>,
    blocks: Option<(Arc<Index>, Range<usize>)>,
    piece: usize,
    /// Whether the current block may have rows beyond the range.
    is_last: bool,
    /// The last read of the piece's file, and its offset.
    ahead: Bytes,
    ahead_at: usize,
    read_bytes: u64,
    pub rows: BlockRows,
}

impl Cursor {
    /// `None` if the run surely has no row of the scope.
    pub fn new(scope: &Arc<Scope>, kind: Kind, run: &Run) -> Option<Cursor> {
        let (start, end) = (&*scope.start, scope.end.as_deref());
        let (pieces, sections) = (overlapping(run, start, end), section_bits(start, end));
        run[pieces.clone()].iter().any(|piece| piece.file.info.sections & sections != 0).then(|| Cursor {
            scope: scope.clone(),
            run: run.clone(),
            revision_min: if kind == Kind::Rows { 0 } else { scope.boundary.event.revision },
            piece: pieces.start,
            pieces,
            chapters: 0..0,
            blocks: None,
            is_last: true,
            ahead: Bytes::new(),
            ahead_at: 0,
            read_bytes: 0,
            rows: BlockRows::default(),
        })
    }

    pub fn file(&self) -> &Arc<RunFile> {
        &self.run[self.piece].file
    }

    /// The part of the scope's range that the current piece has.
    fn bounds(&self) -> (&[u8], &[u8]) {
        let (piece, Scope { start, end, .. }) = (&self.run[self.piece], &*self.scope);
        (start.max(&piece.start), end.as_ref().map_or(&piece.end, |end| end.min(&piece.end)))
    }

    /// Moves before the first row of the next block. Returns false after the last block.
    pub fn next_block(&mut self) -> Result<bool, StoreError> {
        let mut is_first = self.scope.is_backward;
        loop {
            if let Some((chapter, blocks)) = &mut self.blocks
                && let Some(block) = self.scope.take(blocks)
            {
                if chapter.newest(block) >= self.revision_min {
                    self.is_last = Range::is_empty(blocks) || self.scope.is_backward;
                    let extent = chapter.extent(block);
                    let block = self.read(extent)?;
                    let piece = &self.run[self.piece];
                    let start: &[u8] = if is_first { (&self.scope.start).max(&piece.start) } else { &[] };
                    self.rows.restart(block, start).ok_or_else(|| piece.file.malformed())?;
                    return Ok(true);
                }
            } else if let Some(chapter) = self.scope.take(&mut self.chapters) {
                if self.file().top(&self.scope.chunks)?.newest(chapter) >= self.revision_min {
                    let chapter = self.file().chapter(&self.scope.chunks, chapter)?;
                    let blocks = chapter.within(self.bounds());
                    (self.blocks, is_first) = (Some((chapter, blocks)), true);
                }
            } else if let Some(piece) = self.scope.take(&mut self.pieces) {
                (self.piece, self.ahead_at, self.ahead) = (piece, 0, Bytes::new());
                self.chapters = self.file().top(&self.scope.chunks)?.within(self.bounds());
            } else {
                return Ok(false);
            }
        }
    }

    fn read(&mut self, extent: Extent) -> Result<Bytes, StoreError> {
        let (file, wanted) = (&self.run[self.piece].file, extent.range());
        if file.info.is_embedded || self.scope.is_backward || self.read_bytes == 0 {
            self.read_bytes = extent.bytes.into();
            return file.block(&self.scope.chunks, extent);
        }
        if wanted.start < self.ahead_at || wanted.end > self.ahead_at + self.ahead.len() {
            let left_bytes = file.own_bytes().saturating_sub(extent.offset.into());
            // Each read doubles the last, so a short scan reads little, and a long scan needs few reads.
            let bytes = (2 * self.read_bytes).min(READ_BYTES_MAX).min(left_bytes).max(extent.bytes.into());
            (self.ahead_at, self.ahead) = (wanted.start, file.read_raw(extent.offset.into(), bytes)?.into());
            self.read_bytes = bytes;
        }
        let mut block = self.ahead.slice(wanted.start - self.ahead_at..wanted.end - self.ahead_at);
        block.truncate(file.check(extent.offset, &block)?);
        Ok(block)
    }

    /// Moves to the block's next row or deletion within the scope. Returns false after the last.
    #[inline]
    pub fn next_in_block(&mut self) -> Result<bool, StoreError> {
        while self.rows.advance().ok_or_else(|| self.file().malformed())? {
            let (key, piece) = (&self.rows.key[..], &self.run[self.piece]);
            if self.is_last && (*key >= *piece.end || self.scope.end.as_deref().is_some_and(|end| key >= end))
            {
                return Ok(false);
            }
            if self.revision_min == 0 || !self.scope.boundary.hides(key, row::revision_of(self.rows.body())) {
                return Ok(true);
            }
        }
        Ok(false)
    }

    fn advance(&mut self) -> Result<bool, StoreError> {
        while !self.next_in_block()? {
            if !self.next_block()? {
                return Ok(false);
            }
        }
        Ok(true)
    }
}

/// The newest row or deletion of each key in several runs.
pub(super) struct MergedRuns {
    /// Newer runs come first.
    cursors: Vec<Cursor>,
    /// The cursors that have a row, by their keys and then by their numbers.
    order: Vec<usize>,
    /// Approximate size of the rows that all cursors have passed.
    pub passed_bytes: u64,
}

impl MergedRuns {
    pub fn new(mut cursors: Vec<Cursor>) -> Result<MergedRuns, StoreError> {
        let mut order = Vec::with_capacity(cursors.len());
        for (number, cursor) in cursors.iter_mut().enumerate() {
            order.extend(cursor.advance()?.then_some(number));
        }
        order.sort_by_key(|number| &cursors[*number].rows.key);
        Ok(MergedRuns { cursors, order, passed_bytes: 0 })
    }

    /// The cursor at the lowest key; `None` at the end.
    #[inline]
    pub fn first(&self) -> Option<&Cursor> {
        self.order.first().map(|number| &self.cursors[*number])
    }

    /// Moves past the lowest key.
    pub fn advance(&mut self) -> Result<(), StoreError> {
        while let [first, hidden, ..] = self.order[..]
            && self.cursors[first].rows.key == self.cursors[hidden].rows.key
        {
            self.advance_at(1)?;
        }
        self.advance_at(0)
    }

    fn advance_at(&mut self, mut rank: usize) -> Result<(), StoreError> {
        let number = self.order[rank];
        self.passed_bytes += self.cursors[number].rows.body().len() as u64 + PASSED_KEY_BYTES;
        if !self.cursors[number].advance()? {
            self.order.remove(rank);
            return Ok(());
        }
        let key = |number: usize| (&self.cursors[number].rows.key, number);
        while self.order.get(rank + 1).is_some_and(|next| key(*next) < key(number)) {
            self.order.swap(rank, rank + 1);
            rank += 1;
        }
        Ok(())
    }
}
