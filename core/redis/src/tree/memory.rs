//! Pages in memory, for the fuzz target and for tests.

use std::collections::BTreeMap;

use bytes::Bytes;
use keyspace::program::PageId;

use super::{Item, Pages, Tree};
use crate::Failure;

#[derive(Clone)]
pub(super) struct MemoryPages {
    pub pages: BTreeMap<PageId, Bytes>,
    /// Remaining accesses to pages and items. Pages that share children can describe a huge tree in a few bytes.
    pub budget: u64,
}

impl Pages for MemoryPages {
    fn read(&mut self, id: PageId) -> Result<Option<Bytes>, Failure> {
        self.charge_members(1)?;
        Ok(self.pages.get(&id).cloned())
    }

    fn write(&mut self, id: PageId, bytes: Bytes) -> Result<(), Failure> {
        self.pages.insert(id, bytes);
        self.charge_members(1)
    }

    fn delete(&mut self, id: PageId) -> Result<(), Failure> {
        self.pages.remove(&id);
        self.charge_members(1)
    }

    fn charge_members(&mut self, count: u64) -> Result<(), Failure> {
        self.budget = self.budget.checked_sub(count).ok_or(Failure::known("ERR too much work"))?;
        Ok(())
    }
}

/// Runs every operation of a tree on arbitrary pages, which must not panic. This is the entry of the fuzz target.
///
/// The first byte chooses ranks and keys. Each page follows its length of one byte, and the first page is the root.
pub fn exercise_pages(data: &[u8]) {
    let Some((choice, mut rest)) = data.split_first() else { return };
    let (tree, mut pages) = (Tree::new(0, 0), BTreeMap::new());
    while let [length, after @ ..] = rest {
        let page;
        (page, rest) = after.split_at(after.len().min(usize::from(*length)));
        pages.insert(tree.page_id(pages.len() as u64), Bytes::copy_from_slice(page));
    }
    exercise(tree, &MemoryPages { pages, budget: 2_000 }, *choice);
}

/// Runs each operation on its own copy of the pages, and reads the result. Returns the errors.
pub(super) fn exercise(tree: Tree, pages: &MemoryPages, choice: u8) -> Vec<Failure> {
    type Operation<'a> = &'a dyn Fn(&mut dyn Pages) -> Result<(), Failure>;
    let (rank, count) = (u64::from(choice & 0xf), u64::from(choice >> 4));
    let present = tree.get(&mut pages.clone(), rank).unwrap_or_default();
    let item = Item { value: vec![choice; usize::from(choice) * 10].into(), ..present.clone() };
    let operations: [Operation<'_>; 9] = [
        &|pages| tree.find(pages, count, &[choice; 70]).map(drop),
        &|pages| tree.range(pages, rank..rank + count, true).map(drop),
        &|pages| tree.put(pages, &item).map(drop),
        &|pages| tree.delete(pages, item.number, &item.name).map(drop),
        &|pages| {
            let items = tree.range(pages, rank..rank + count, false)?;
            tree.delete_all(pages, &Vec::from_iter(items.iter().step_by(2).map(Item::key)))
        },
        &|pages| tree.insert(pages, rank, &[item.clone(), present.clone()]),
        &|pages| tree.replace(pages, rank, &item),
        &|pages| tree.remove(pages, rank..rank + count * count),
        &|pages| tree.copy_to(pages, 1),
    ];
    let errors = operations.into_iter().filter_map(|operation| {
        let mut pages = pages.clone();
        operation(&mut pages).and_then(|()| tree.range(&mut pages, 0..u64::MAX, false)).err()
    });
    errors.collect()
}
