//! A counted B+tree whose pages are rows of the keyspace.
//!
//! Inner pages count the items below each child, so access by rank and by key both read one page of each level. A
//! list uses only ranks. Other users keep their items in the order of the keys, and insert by rank only at the end.
//! Damaged pages give errors, never panics or endless loops.

mod cursor;
mod edit;
mod memory;
mod page;
mod search;
#[cfg(test)]
mod tests;

use std::ops::Range;

use bytes::Bytes;
use keyspace::program::PageId;
use types::limits::{REDIS_MEMBER_BYTES_MAX, REDIS_VALUE_BYTES_MAX};

pub(crate) use cursor::Cursor;
pub use memory::exercise_pages;
use page::{CELLS_START, Key, Page, put_cell};

use crate::Failure;

/// A page is missing or invalid.
pub(crate) const DAMAGED: Failure = Failure::known(
    "ERR not carried out: a page of this key is damaged; delete the key, or restore the keyspace from a backup",
);
const TOO_MANY: Failure = Failure::known(
    "ERR not carried out: a collection has at most 4294967295 members; spread them over several keys",
);

/// The page that holds the first unused page number of a collection. Lower numbers are never allocated.
pub(crate) const COUNTER_PAGE: u64 = 7;

/// Storage of pages, which also limits the work of a program.
pub(crate) trait Pages {
    fn read(&mut self, id: PageId) -> Result<Option<Bytes>, Failure>;
    fn write(&mut self, id: PageId, bytes: Bytes) -> Result<(), Failure>;
    fn delete(&mut self, id: PageId) -> Result<(), Failure>;
    /// Accounts for items that are read or written one after another.
    fn charge_members(&mut self, count: u64) -> Result<(), Failure>;
}

/// An element of a tree. Its key is the number, then the name. A number 0 and an empty name take no space.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Item {
    pub number: u64,
    pub name: Bytes,
    pub value: Bytes,
}

impl Item {
    pub fn key(&self) -> Key<'_> {
        (self.number, &self.name)
    }
}

/// Address of a tree. The root keeps its page number, and an empty tree has no page.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Tree {
    collection: u64,
    root: u64,
}

impl Tree {
    pub fn new(collection: u64, id: u64) -> Tree {
        Tree { collection, root: id }
    }

    /// The number that identifies the tree in its collection.
    pub fn id(self) -> u64 {
        self.root
    }

    /// Number of items.
    pub fn len(self, pages: &mut dyn Pages) -> Result<u64, Failure> {
        self.root(pages)?.map_or(Ok(0), |root| root.count())
    }

    /// Number of items with a lower key.
    pub fn rank(self, pages: &mut dyn Pages, number: u64, name: &[u8]) -> Result<u64, Failure> {
        let Some(root) = self.root(pages)? else { return Ok(0) };
        Ok(self.seek_key(pages, root, (number, name))?.1)
    }

    /// The item with a key.
    pub fn find(self, pages: &mut dyn Pages, number: u64, name: &[u8]) -> Result<Option<Item>, Failure> {
        let Some(root) = self.root(pages)? else { return Ok(None) };
        self.seek_key(pages, root, (number, name))?.0.item()
    }

    /// Stores an item at the place of its key, and returns the item that it replaces.
    pub fn put(self, pages: &mut dyn Pages, item: &Item) -> Result<Option<Item>, Failure> {
        let cells = cells_of(std::slice::from_ref(item))?;
        let Some(root) = self.root(pages)? else {
            return self.build(pages, &cells).map(|()| None);
        };
        let (path, _) = self.seek_key(pages, root.clone(), item.key())?;
        let old = path.item()?;
        check_capacity(&root, old.is_none().into())?;
        self.splice(pages, path, cells, old.is_none().into())?;
        Ok(old)
    }

    /// Removes the item with a key, and returns it.
    pub fn delete(self, pages: &mut dyn Pages, number: u64, name: &[u8]) -> Result<Option<Item>, Failure> {
        let Some(root) = self.root(pages)? else { return Ok(None) };
        let (path, _) = self.seek_key(pages, root, (number, name))?;
        let old = path.item()?;
        if old.is_some() {
            self.splice(pages, path, Vec::new(), -1)?;
        }
        Ok(old)
    }

    /// Removes items with one descent for each leaf. The keys must be ascending, and must all exist.
    pub fn delete_all(self, pages: &mut dyn Pages, mut keys: &[Key<'_>]) -> Result<(), Failure> {
        while let [first, ..] = keys {
            let root = self.root(pages)?.ok_or(DAMAGED)?;
            let (mut path, _) = self.seek_key(pages, root, *first)?;
            let (leaf, span) = (&path.target.page, &mut path.target.span);
            if span.start == span.end {
                return Err(DAMAGED);
            }
            let (mut at, mut kept, mut removed) = (span.end, Vec::new(), 1);
            while at < leaf.bytes.len() && removed < keys.len() {
                let cell = leaf.cell(at)?;
                if cell.key == keys[removed] {
                    kept.extend_from_slice(&leaf.bytes[span.end..at]);
                    (span.end, removed) = (cell.span.end, removed + 1);
                }
                at = cell.span.end;
            }
            self.splice(pages, path, kept, -(removed as i64))?;
            keys = &keys[removed..];
        }
        Ok(())
    }

    /// The item at a rank below the length.
    pub fn get(self, pages: &mut dyn Pages, rank: u64) -> Result<Item, Failure> {
        self.seek_rank(pages, rank)?.item()?.ok_or(DAMAGED)
    }

    /// Inserts items so that the first has this rank, which is at most the length.
    pub fn insert(self, pages: &mut dyn Pages, rank: u64, items: &[Item]) -> Result<(), Failure> {
        if items.is_empty() {
            return Ok(());
        }
        pages.charge_members(items.len() as u64)?;
        let cells = cells_of(items)?;
        let Some(root) = self.root(pages)? else {
            return if rank == 0 { self.build(pages, &cells) } else { Err(DAMAGED) };
        };
        check_capacity(&root, items.len() as u64)?;
        let mut path = self.seek_rank(pages, rank.saturating_sub(1))?;
        let gap = if rank == 0 { CELLS_START } else { path.target.span.end };
        path.target.span = gap..gap;
        self.splice(pages, path, cells, items.len() as i64)
    }

    /// Replaces the item at a rank below the length. The key must stay the same.
    pub fn replace(self, pages: &mut dyn Pages, rank: u64, item: &Item) -> Result<(), Failure> {
        let path = self.seek_rank(pages, rank)?;
        let cells = cells_of(std::slice::from_ref(item))?;
        self.splice(pages, path, cells, 0)
    }

    /// Removes the items at those ranks that exist. Leaves within the range are not read.
    pub fn remove(self, pages: &mut dyn Pages, ranks: Range<u64>) -> Result<(), Failure> {
        let mut remaining = ranks.end.min(self.len(pages)?).saturating_sub(ranks.start);
        while remaining > 0 {
            let (path, count) = self.seek_run(pages, ranks.start, remaining)?;
            self.delete_below(pages, &path.target)?;
            self.splice(pages, path, Vec::new(), -(count as i64))?;
            remaining -= count;
        }
        Ok(())
    }

    /// A cursor over the items at those ranks that exist.
    pub fn cursor(self, ranks: Range<u64>, is_reverse: bool) -> Cursor {
        Cursor::new(self, ranks, is_reverse)
    }

    /// The items at those ranks that exist.
    pub fn range(
        self,
        pages: &mut dyn Pages,
        ranks: Range<u64>,
        is_reverse: bool,
    ) -> Result<Vec<Item>, Failure> {
        let mut cursor = self.cursor(ranks, is_reverse);
        std::iter::from_fn(|| cursor.next(pages).transpose()).collect()
    }

    /// Copies the pages into another collection, under the same page numbers.
    pub fn copy_to(self, pages: &mut dyn Pages, collection: u64) -> Result<(), Failure> {
        let mut waiting = Vec::from_iter(self.root(pages)?);
        while let Some(page) = waiting.pop() {
            if !page.is_leaf() {
                for cell in page.cells() {
                    waiting.push(self.child(pages, &page, cell?.span.start)?);
                }
            }
            Tree { collection, ..self }.store(pages, page)?;
        }
        Ok(())
    }

    /// Reserves page numbers in the tree's collection. Numbers are never reused.
    pub fn allocate(self, pages: &mut dyn Pages, count: u64) -> Result<Range<u64>, Failure> {
        let counter = self.page_id(COUNTER_PAGE);
        let first = match pages.read(counter)? {
            None => COUNTER_PAGE + 1,
            Some(bytes) => u64::from_le_bytes(bytes[..].try_into().map_err(|_| DAMAGED)?),
        };
        let end = first.checked_add(count).filter(|_| first > COUNTER_PAGE).ok_or(DAMAGED)?;
        pages.write(counter, Bytes::copy_from_slice(&end.to_le_bytes()))?;
        Ok(first..end)
    }

    fn page_id(self, number: u64) -> PageId {
        PageId { collection: self.collection, number }
    }

    fn root(self, pages: &mut dyn Pages) -> Result<Option<Page>, Failure> {
        pages.read(self.page_id(self.root))?.map(|bytes| Page::new(self.root, bytes)).transpose()
    }

    /// The page below the cell at an offset. Its level is checked, so that references cannot form a cycle.
    fn child(self, pages: &mut dyn Pages, parent: &Page, at: usize) -> Result<Page, Failure> {
        let number = parent.cell(at)?.child()?.number;
        let page = Page::new(number, pages.read(self.page_id(number))?.ok_or(DAMAGED)?)?;
        if page.level() + 1 == parent.level() { Ok(page) } else { Err(DAMAGED) }
    }

    fn store(self, pages: &mut dyn Pages, page: Page) -> Result<(), Failure> {
        pages.write(self.page_id(page.number), page.bytes)
    }
}

/// Checks that the counts of inner pages can hold further items. The root of a low tree need not be summed up.
fn check_capacity(root: &Page, added: u64) -> Result<(), Failure> {
    if root.level() > 1 && root.count()? + added > u32::MAX.into() { Err(TOO_MANY) } else { Ok(()) }
}

fn cells_of(items: &[Item]) -> Result<Vec<u8>, Failure> {
    let mut cells = Vec::new();
    for item in items {
        let sizes = [(item.name.len(), REDIS_MEMBER_BYTES_MAX), (item.value.len(), REDIS_VALUE_BYTES_MAX)];
        if let Some((bytes, limit)) = sizes.into_iter().find(|(bytes, limit)| bytes > limit) {
            return Err(Failure::new(format!(
                "ERR not carried out: a member has {bytes} bytes, and the limit is {limit}; store it in parts"
            )));
        }
        put_cell(&mut cells, item.key(), &item.value);
    }
    Ok(cells)
}
