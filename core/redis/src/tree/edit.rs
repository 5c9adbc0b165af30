//! The one change of a tree: cells of a page are replaced, and the pages above it follow.
//!
//! The log holds the bytes that are new in a page, so splits and merges move as few bytes as they can. A queue fills
//! pages at one end and empties them at the other, and moves no items between its leaves.

use std::ops::Range;

use bytes::Bytes;

use super::{
    DAMAGED, Pages, Tree,
    page::{CELLS_START, Cell, Child, Key, PAGE_BYTES, Page, put_cell, put_child, separator},
    search::{Path, Selection},
};
use crate::Failure;

/// Size below which a page that shrinks is merged with a sibling.
const SPARSE_BYTES: usize = PAGE_BYTES / 4;
/// Largest page that a merge makes. The margin keeps the next insertion from splitting the page again.
const MERGED_BYTES_MAX: usize = PAGE_BYTES * 7 / 8;

/// A changed page that is not stored yet, and may be too long.
struct Draft {
    page: Page,
    /// Position of the new cells.
    inserted: Range<usize>,
    /// Whether the change is at the start or at the end of the whole tree.
    is_at_edge: bool,
}

/// Cells of a draft that become one page.
struct Piece<'a> {
    span: Range<usize>,
    separator: Key<'a>,
    count: u64,
}

impl Tree {
    /// Replaces the selected cells. The number of items in the tree changes by `added`.
    pub(super) fn splice(
        self,
        pages: &mut dyn Pages,
        path: Path,
        mut cells: Vec<u8>,
        added: i64,
    ) -> Result<(), Failure> {
        let Path { mut ancestors, mut target } = path;
        let steps = || ancestors.iter().chain([&target]);
        let is_at_edge = steps().all(|step| step.span.start == CELLS_START)
            || steps().all(|step| step.span.end == step.page.bytes.len());
        loop {
            let Selection { page, span } = target;
            if page.bytes[span.clone()] == cells {
                return Ok(());
            }
            let has_shrunk = cells.len() < span.len();
            let inserted = span.start..span.start + cells.len();
            let bytes = Bytes::from([&page.bytes[..span.start], &cells, &page.bytes[span.end..]].concat());
            let draft = (bytes.len() > CELLS_START).then(|| Draft {
                page: Page { bytes, ..page },
                inserted,
                is_at_edge,
            });
            if draft.is_none() {
                pages.delete(self.page_id(page.number))?;
            }
            let Some(mut parent) = ancestors.pop() else {
                return draft.map_or(Ok(()), |draft| self.store_root(pages, draft));
            };
            cells.clear();
            if let Some(draft) = draft {
                let cell = parent.page.cell(parent.span.start)?;
                let count = cell.count()?.checked_add_signed(added).ok_or(DAMAGED)?;
                let is_sparse = has_shrunk && !is_at_edge && draft.page.bytes.len() < SPARSE_BYTES;
                if draft.page.bytes.len() > PAGE_BYTES {
                    self.split(pages, &draft, Some(cell.key), &mut cells)?;
                } else if is_sparse && let Some(both) = self.merge(pages, &parent, &draft.page, &mut cells)? {
                    parent.span = both;
                } else {
                    put_child(&mut cells, cell.key, Child { count, number: page.number })?;
                    self.store(pages, draft.page)?;
                }
            }
            target = parent;
        }
    }

    /// Fills an empty tree with cells of items.
    pub(super) fn build(self, pages: &mut dyn Pages, cells: &[u8]) -> Result<(), Failure> {
        self.store_root(pages, self.new_root(0, cells)?)
    }

    fn new_root(self, level: u8, cells: &[u8]) -> Result<Draft, Failure> {
        let page = Page::new(self.root, [&[level], cells].concat().into())?;
        Ok(Draft { inserted: CELLS_START..page.bytes.len(), page, is_at_edge: false })
    }

    /// Stores the root, and adds or removes levels. A long item is never in the root, so it never has to move.
    fn store_root(self, pages: &mut dyn Pages, mut draft: Draft) -> Result<(), Failure> {
        while draft.page.bytes.len() > PAGE_BYTES {
            let mut cells = Vec::new();
            self.split(pages, &draft, None, &mut cells)?;
            draft = self.new_root(draft.page.level() + 1, &cells)?;
        }
        let mut root = draft.page;
        while !root.is_leaf() && root.cell(CELLS_START)?.span.end == root.bytes.len() {
            let only = self.child(pages, &root, CELLS_START)?;
            if only.bytes.len() > PAGE_BYTES / 2 {
                break;
            }
            pages.delete(self.page_id(only.number))?;
            root.bytes = only.bytes;
        }
        self.store(pages, root)
    }

    /// Stores a long draft as several pages, and appends their parent's cells to `out`. The root has no `separator`.
    fn split(
        self,
        pages: &mut dyn Pages,
        draft: &Draft,
        separator: Option<Key<'_>>,
        out: &mut Vec<u8>,
    ) -> Result<(), Failure> {
        let Draft { page, inserted, .. } = draft;
        let pieces = draft.pieces(separator.unwrap_or_default())?;
        let old_bytes = |Range { start, end }: Range<usize>| {
            end - start - end.min(inserted.end).saturating_sub(start.max(inserted.start))
        };
        // The piece with the most old bytes keeps the page's number, which the root needs for itself.
        let kept = separator.and((0..pieces.len()).max_by_key(|at| old_bytes(pieces[*at].span.clone())));
        let mut unused = self.allocate(pages, pieces.len() as u64 - u64::from(kept.is_some()))?;
        for (at, Piece { span, separator, count }) in pieces.into_iter().enumerate() {
            let number = if Some(at) == kept { page.number } else { unused.next().ok_or(DAMAGED)? };
            self.store(pages, Page { number, bytes: [&[page.level()], &page.bytes[span]].concat().into() })?;
            put_child(out, separator, Child { count, number })?;
        }
        Ok(())
    }

    /// Moves the cells of a sparse page into a sibling, if one has space. Returns the position of both pages' cells
    /// in the parent, and appends the cell that replaces them to `out`.
    fn merge(
        self,
        pages: &mut dyn Pages,
        parent: &Selection,
        sparse: &Page,
        out: &mut Vec<u8>,
    ) -> Result<Option<Range<usize>>, Failure> {
        let own = parent.page.cell(parent.span.start)?;
        for other in parent.page.cells() {
            let other = other?;
            let is_left = other.span.end == own.span.start;
            if !is_left && other.span.start != own.span.end {
                continue;
            }
            let sibling = self.child(pages, &parent.page, other.span.start)?;
            if sibling.bytes.len() + sparse.bytes.len() > MERGED_BYTES_MAX {
                continue;
            }
            let (left, right) = if is_left { (&sibling, sparse) } else { (sparse, &sibling) };
            let (left_cell, right_cell) = if is_left { (&other, &own) } else { (&own, &other) };
            let merged = Page { number: sibling.number, bytes: joined(left, right_cell, right)? };
            put_child(out, left_cell.key, Child { count: merged.count()?, number: merged.number })?;
            pages.delete(self.page_id(sparse.number))?;
            self.store(pages, merged)?;
            return Ok(Some(left_cell.span.start..right_cell.span.end));
        }
        Ok(None)
    }

    /// Deletes all pages below the selected cells. Leaves are not read.
    pub(super) fn delete_below(
        self,
        pages: &mut dyn Pages,
        Selection { page, span }: &Selection,
    ) -> Result<(), Failure> {
        let mut at = span.start;
        while !page.is_leaf() && at < span.end {
            let cell = page.cell(at)?;
            if page.level() > 1 {
                let page = self.child(pages, page, at)?;
                self.delete_below(pages, &Selection { span: CELLS_START..page.bytes.len(), page })?;
            }
            pages.delete(self.page_id(cell.child()?.number))?;
            at = cell.span.end;
        }
        Ok(())
    }
}

impl Draft {
    /// Divides the cells evenly. At an edge of the tree, the old cells stay together instead, since the next items
    /// probably arrive at the same edge.
    fn pieces<'a>(&'a self, first_separator: Key<'a>) -> Result<Vec<Piece<'a>>, Failure> {
        let bytes = self.page.bytes.len();
        let share = if self.is_at_edge { PAGE_BYTES } else { bytes / bytes.div_ceil(PAGE_BYTES) };
        let mut pieces = Vec::new();
        let mut piece = Piece { span: CELLS_START..CELLS_START, separator: first_separator, count: 0 };
        let mut previous = first_separator;
        for cell in self.page.cells() {
            let cell = cell?;
            let is_full =
                piece.span.len() >= share || CELLS_START + piece.span.len() + cell.span.len() > PAGE_BYTES;
            let starts_old_cells = self.is_at_edge && cell.span.start == self.inserted.end;
            if piece.count > 0 && (is_full || starts_old_cells) {
                let separator = if self.page.is_leaf() { separator(previous, cell.key) } else { cell.key };
                pieces.push(std::mem::replace(
                    &mut piece,
                    Piece { span: cell.span.clone(), separator, count: 0 },
                ));
            }
            piece.count += self.page.weight(&cell)?;
            (piece.span.end, previous) = (cell.span.end, cell.key);
        }
        pieces.push(piece);
        Ok(pieces)
    }
}

/// The page with the cells of two siblings. The right page's first separator comes from its cell in the parent.
fn joined(left: &Page, right_cell: &Cell<'_>, right: &Page) -> Result<Bytes, Failure> {
    let first = right.cell(CELLS_START)?;
    let mut bytes = left.bytes.to_vec();
    put_cell(&mut bytes, if right.is_leaf() { first.key } else { right_cell.key }, first.value);
    bytes.extend_from_slice(&right.bytes[first.span.end..]);
    Ok(bytes.into())
}
