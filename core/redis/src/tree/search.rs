//! Descents from the root of a tree, to a key or to a rank.

use std::ops::Range;

use super::{
    DAMAGED, Item, Pages, Tree,
    page::{CELLS_START, Key, Page, SEPARATOR_BYTES_MAX},
};
use crate::Failure;

/// Adjacent cells of a page, or the gap between two cells.
pub(super) struct Selection {
    pub page: Page,
    pub span: Range<usize>,
}

/// A selection, with the cells that lead to it.
pub(super) struct Path {
    /// One cell of each higher page, from the root down.
    pub ancestors: Vec<Selection>,
    pub target: Selection,
}

impl Path {
    /// The first selected item of a leaf; `None` at a gap.
    pub fn item(&self) -> Result<Option<Item>, Failure> {
        let Selection { page, span } = &self.target;
        (!span.is_empty()).then(|| Ok(page.item(&page.cell(span.start)?))).transpose()
    }
}

impl Tree {
    /// Selects the item with a key, or the gap where it belongs. Also returns the number of items before it.
    pub(super) fn seek_key(
        self,
        pages: &mut dyn Pages,
        root: Page,
        key: Key<'_>,
    ) -> Result<(Path, u64), Failure> {
        let (mut page, mut ancestors, mut rank) = (root, Vec::new(), 0);
        while !page.is_leaf() {
            let (at, before) = self.choose_child(pages, &page, key)?;
            rank += before;
            page = self.descend(pages, page, at, &mut ancestors)?;
        }
        let mut span = CELLS_START..CELLS_START;
        while span.start < page.bytes.len() {
            let cell = page.cell(span.start)?;
            if cell.key >= key {
                if cell.key == key {
                    span = cell.span;
                }
                break;
            }
            (span, rank) = (cell.span.end..cell.span.end, rank + 1);
        }
        Ok((Path { ancestors, target: Selection { page, span } }, rank))
    }

    /// The offset of the cell below which a key belongs, and the number of items below the cells before it.
    fn choose_child(self, pages: &mut dyn Pages, page: &Page, key: Key<'_>) -> Result<(usize, u64), Failure> {
        // The first cell's separator has no meaning.
        let first = page.cell(CELLS_START)?;
        let (mut chosen, mut at, mut before) = ((CELLS_START, 0), first.span.end, first.count()?);
        let cut_key = key.1.get(..SEPARATOR_BYTES_MAX).map(|name| (key.0, name));
        let mut ties = Vec::new();
        while at < page.bytes.len() {
            let cell = page.cell(at)?;
            if cell.key > key {
                break;
            }
            if Some(cell.key) == cut_key {
                ties.push((at, before));
            } else {
                chosen = (at, before);
            }
            (at, before) = (cell.span.end, before + cell.count()?);
        }
        // A separator that may have been cut stands for the first item below its cell.
        let mut ties = &ties[..];
        while let (lower, [middle, higher @ ..]) = ties.split_at(ties.len() / 2) {
            let mut below = self.child(pages, page, middle.0)?;
            while !below.is_leaf() {
                below = self.child(pages, &below, CELLS_START)?;
            }
            if below.cell(CELLS_START)?.key <= key {
                (chosen, ties) = (*middle, higher);
            } else {
                ties = lower;
            }
        }
        Ok(chosen)
    }

    /// Selects the item at a rank, which must exist.
    pub(super) fn seek_rank(self, pages: &mut dyn Pages, mut rank: u64) -> Result<Path, Failure> {
        let (mut page, mut ancestors) = (self.root(pages)?.ok_or(DAMAGED)?, Vec::new());
        loop {
            let (at, before) = page.skip(CELLS_START, rank)?;
            if page.is_leaf() {
                let span = page.cell(at)?.span;
                return Ok(Path { ancestors, target: Selection { page, span } });
            }
            rank -= before;
            page = self.descend(pages, page, at, &mut ancestors)?;
        }
    }

    /// Selects the cells of the highest page that start at a rank and hold 1 to `most` items. Also returns the
    /// number of these items.
    pub(super) fn seek_run(
        self,
        pages: &mut dyn Pages,
        mut rank: u64,
        most: u64,
    ) -> Result<(Path, u64), Failure> {
        let (mut page, mut ancestors) = (self.root(pages)?.ok_or(DAMAGED)?, Vec::new());
        loop {
            let (at, before) = page.skip(CELLS_START, rank)?;
            rank -= before;
            if rank == 0
                && let (end, count @ 1..) = page.skip(at, most)?
            {
                return Ok((Path { ancestors, target: Selection { page, span: at..end } }, count));
            }
            page = self.descend(pages, page, at, &mut ancestors)?;
        }
    }

    fn descend(
        self,
        pages: &mut dyn Pages,
        page: Page,
        at: usize,
        ancestors: &mut Vec<Selection>,
    ) -> Result<Page, Failure> {
        let (child, span) = (self.child(pages, &page, at)?, page.cell(at)?.span);
        ancestors.push(Selection { page, span });
        Ok(child)
    }
}
