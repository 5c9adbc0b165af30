//! Reading of a range of ranks, in either direction. Each page is read once, when its first item is needed.

use std::ops::Range;

use super::{DAMAGED, Item, Pages, Tree, page::Page};
use crate::Failure;

/// Position in a range of items. The tree must not change while a cursor is in use.
pub(crate) struct Cursor {
    tree: Tree,
    ranks: Range<u64>,
    is_reverse: bool,
    has_started: bool,
    /// The pages from the root down to the current page.
    stack: Vec<Page>,
    /// Cells of these pages that are still to visit, with the next cell last.
    visits: Vec<Visit>,
}

struct Visit {
    /// Index of the cell's page in the stack.
    depth: usize,
    offset: usize,
    /// Ranks of the items in or below the cell.
    ranks: Range<u64>,
}

impl Cursor {
    pub(super) fn new(tree: Tree, ranks: Range<u64>, is_reverse: bool) -> Cursor {
        Cursor { tree, ranks, is_reverse, has_started: false, stack: Vec::new(), visits: Vec::new() }
    }

    /// The next item; `None` at the end of the range or of the tree.
    pub fn next(&mut self, pages: &mut dyn Pages) -> Result<Option<Item>, Failure> {
        if !std::mem::replace(&mut self.has_started, true)
            && !self.ranks.is_empty()
            && let Some(root) = self.tree.root(pages)?
        {
            self.enter(root, 0)?;
        }
        while let Some(Visit { depth, offset, ranks }) = self.visits.pop() {
            self.stack.truncate(depth + 1);
            let page = &self.stack[depth];
            if page.is_leaf() {
                pages.charge_members(1)?;
                return Ok(Some(page.item(&page.cell(offset)?)));
            }
            let child = self.tree.child(pages, page, offset)?;
            if self.enter(child, ranks.start)? != ranks.end.min(self.ranks.end) {
                return Err(DAMAGED);
            }
        }
        Ok(None)
    }

    /// Plans the visits of a page whose first item has this rank. Returns the rank at which the page or the range ends.
    fn enter(&mut self, page: Page, mut rank: u64) -> Result<u64, Failure> {
        let (depth, planned) = (self.stack.len(), self.visits.len());
        for cell in page.cells() {
            let cell = cell?;
            let ranks = rank..rank + page.weight(&cell)?;
            rank = ranks.end;
            if rank > self.ranks.start {
                self.visits.push(Visit { depth, offset: cell.span.start, ranks });
            }
            if rank >= self.ranks.end {
                break;
            }
        }
        if !self.is_reverse {
            self.visits[planned..].reverse();
        }
        self.stack.push(page);
        Ok(rank.min(self.ranks.end))
    }
}
