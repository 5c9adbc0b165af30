//! Trees are compared with a `Vec`, and their pages are checked after each change.

use std::collections::{BTreeMap, BTreeSet};

use proptest::prelude::*;
use xxhash_rust::xxh3::xxh3_64;

use super::{
    memory::{MemoryPages, exercise},
    page::PAGE_BYTES,
    *,
};

const TREE: Tree = Tree { collection: 0, root: 0 };

fn no_pages() -> MemoryPages {
    MemoryPages { pages: BTreeMap::new(), budget: u64::MAX }
}

fn mixed(seed: u64) -> u64 {
    xxh3_64(&seed.to_le_bytes())
}

fn element(seed: u64, bytes: usize) -> Item {
    let value = Bytes::from(seed.to_le_bytes().repeat(bytes.div_ceil(8))).slice(..bytes);
    Item { value, ..Item::default() }
}

/// An item whose name often shares about as many bytes with its neighbours as a separator keeps.
fn member(seed: u64, bytes: usize) -> Item {
    let random = mixed(seed % 4_000);
    let shared = [0, 61, 63, 64, 200][(random % 5) as usize];
    let name = format!("{}{}", "x".repeat(shared), random >> 52).into();
    Item { number: (random >> 8) % 2, name, ..element(seed, bytes) }
}

/// Checks counts and sizes below a page, and collects the numbers of the pages.
fn check_below(pages: &mut MemoryPages, page: &Page, reached: &mut BTreeSet<u64>) {
    assert!(reached.insert(page.number), "two references to page {}", page.number);
    assert!(page.bytes.len() <= PAGE_BYTES || (page.is_leaf() && page.count() == Ok(1)));
    for cell in page.cells().map(Result::unwrap).filter(|_| !page.is_leaf()) {
        let child = TREE.child(pages, page, cell.span.start).unwrap();
        assert_eq!(cell.count(), child.count());
        check_below(pages, &child, reached);
    }
}

fn check(pages: &mut MemoryPages, model: &[Item]) {
    let mut reached = BTreeSet::new();
    if let Some(root) = TREE.root(pages).unwrap() {
        check_below(pages, &root, &mut reached);
    }
    let stored = pages.pages.keys().map(|id| id.number).filter(|number| *number != COUNTER_PAGE);
    assert_eq!(BTreeSet::from_iter(stored), reached, "pages have leaked");
    assert_eq!(TREE.len(pages), Ok(model.len() as u64));
    assert!(TREE.range(pages, 0..u64::MAX, false).unwrap() == model, "the items differ");
}

/// Steps of a test: the operation, a seed, a number of items, and the bytes of each value.
fn steps() -> impl Strategy<Value = Vec<(u8, u64, usize, usize)>> {
    let bytes = prop_oneof![3 => 0_usize..20, 3 => 100_usize..900, 1 => 2_000_usize..2_100];
    prop::collection::vec((0_u8..6, 0..u64::MAX / 2, prop_oneof![1_usize..4, 1_usize..400], bytes), 1..30)
}

/// A range of up to `count` ranks, which is often at an edge.
fn some_ranks(seed: u64, count: usize, length: usize) -> (Range<usize>, Range<u64>) {
    let anywhere = mixed(seed) as usize % (length + 1);
    let start = [0, length, length.saturating_sub(count), anywhere, anywhere][(seed % 5) as usize];
    (start..length.min(start + count), start as u64..(start + count) as u64)
}

fn filled(count: u64, item: impl Fn(u64) -> Item) -> MemoryPages {
    let (mut pages, mut items) = (no_pages(), Vec::from_iter((0..count).map(item)));
    items.sort_by(|one, other| one.key().cmp(&other.key()));
    TREE.insert(&mut pages, 0, &items).unwrap();
    pages
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(24))]

    #[test]
    fn a_tree_by_rank_equals_a_vec(steps in steps()) {
        let (pages, mut model) = (&mut no_pages(), Vec::new());
        for (operation, seed, count, bytes) in steps {
            let (span, ranks) = some_ranks(seed, count, model.len());
            let reversed = TREE.range(pages, ranks.clone(), true)?;
            prop_assert!(reversed.iter().rev().eq(&model[span.clone()]));
            match operation {
                0..3 => {
                    let items = Vec::from_iter((seed..).take(count).map(|seed| element(seed, bytes)));
                    TREE.insert(pages, ranks.start, &items)?;
                    model.splice(span.start..span.start, items);
                }
                3 => for at in span {
                    prop_assert_eq!(&TREE.get(pages, at as u64)?, &model[at]);
                    model[at] = element(seed + at as u64, bytes);
                    TREE.replace(pages, at as u64, &model[at])?;
                },
                _ => {
                    TREE.remove(pages, ranks)?;
                    model.drain(span);
                }
            }
            check(pages, &model);
        }
        TREE.remove(pages, 0..u64::MAX)?;
        check(pages, &[]);
    }

    #[test]
    fn a_tree_by_key_equals_a_sorted_vec(steps in steps()) {
        let (pages, mut model) = (&mut no_pages(), Vec::<Item>::new());
        for (operation, seed, count, bytes) in steps {
            let (span, ranks) = some_ranks(seed, count, model.len());
            match operation {
                0..4 => for item in (seed..).take(count).map(|seed| member(seed, bytes)) {
                    let found = model.binary_search_by(|other| other.key().cmp(&item.key()));
                    let (Ok(rank) | Err(rank)) = found;
                    prop_assert_eq!(TREE.rank(pages, item.number, &item.name)?, rank as u64);
                    let old = found.ok().map(|at| model.remove(at));
                    if operation == 0 {
                        prop_assert_eq!(TREE.delete(pages, item.number, &item.name)?, old);
                    } else {
                        prop_assert_eq!(TREE.put(pages, &item)?, old);
                        model.insert(rank, item);
                    }
                },
                4 => {
                    let removed = Vec::from_iter(model.extract_if(span, |item| xxh3_64(&item.name) % 8 < 7));
                    TREE.delete_all(pages, &Vec::from_iter(removed.iter().map(Item::key)))?;
                }
                _ => {
                    TREE.remove(pages, ranks)?;
                    model.drain(span);
                }
            }
            check(pages, &model);
        }
        while !model.is_empty() {
            let item = model.swap_remove(mixed(model.len() as u64) as usize % model.len());
            prop_assert_eq!(TREE.delete(pages, item.number, &item.name)?, Some(item));
        }
        check(pages, &[]);
    }

    #[test]
    fn changed_bytes_cause_no_panic(changes in prop::collection::vec(any::<(usize, usize, u8)>(), 1..9), choice: u8) {
        let mut pages = MemoryPages { budget: 10_000, ..filled(40, |seed| member(seed, 20)) };
        let count = pages.pages.len();
        for (page, at, byte) in changes {
            let page = pages.pages.values_mut().nth(page % count).unwrap();
            let mut bytes = page.to_vec();
            bytes[at % page.len().min(40)] = byte;
            *page = bytes.into();
        }
        for error in exercise(TREE, &pages, choice) {
            prop_assert_eq!(error, DAMAGED);
        }
    }
}

#[test]
fn damaged_pages_give_errors() {
    let intact = filled(30, |seed| element(seed, 100));
    let (root, leaf) = (TREE.page_id(0), TREE.page_id(COUNTER_PAGE + 1));
    for (damage, id, bytes) in [
        ("no cells", leaf, &b"\0"[..]),
        ("a cut cell", leaf, b"\0\x08a"),
        ("too few items", leaf, b"\0\x04a"),
        ("a cycle", root, b"\x01\x14\x01\0\0\0\0"),
        ("a missing child", root, b"\x01\x14\x01\0\0\0\x7f"),
        ("a count of zero", root, b"\x01\x14\0\0\0\0\x08"),
    ] {
        let mut pages = intact.clone();
        pages.pages.insert(id, Bytes::from_static(bytes));
        assert_eq!(TREE.range(&mut pages, 0..u64::MAX, false), Err(DAMAGED), "{damage}");
    }
}

#[test]
fn a_queue_fills_its_pages_from_either_end() {
    for is_at_start in [false, true] {
        let pages = &mut no_pages();
        for length in 0..6_000 {
            TREE.insert(pages, if is_at_start { 0 } else { length }, &[element(length, 100)]).unwrap();
        }
        assert!(pages.pages.len() <= 6_000 / 20 + 4, "{} pages", pages.pages.len());
    }
}

#[test]
fn scattered_removals_merge_pages() {
    let pages = &mut filled(6_000, |seed| element(seed, 100));
    for length in (100..6_000).rev() {
        let rank = mixed(length) % length;
        TREE.remove(pages, rank..rank + 1).unwrap();
    }
    assert!(pages.pages.len() <= 25, "{} pages", pages.pages.len());
}

#[test]
fn limits_are_enforced() {
    let (pages, name) = (&mut no_pages(), Bytes::from(vec![0; 20_000]));
    let item = |bytes| Item { number: 1, name: name.clone(), ..element(1, bytes) };
    assert!(TREE.put(pages, &item(REDIS_VALUE_BYTES_MAX + 1)).is_err());
    TREE.put(pages, &item(REDIS_VALUE_BYTES_MAX)).unwrap();
    assert!(TREE.put(pages, &Item { name: vec![0; REDIS_MEMBER_BYTES_MAX + 1].into(), ..item(0) }).is_err());
    pages.pages.insert(TREE.page_id(0), Bytes::from_static(b"\x03\x14\xff\xff\xff\xff\x08"));
    assert_eq!(TREE.insert(pages, 0, &[Item::default()]), Err(TOO_MANY));
}

#[test]
fn the_format_is_as_documented() {
    let pages = &mut no_pages();
    TREE.put(pages, &Item { number: 5, name: "f".into(), value: "vv".into() }).unwrap();
    let leaf = b"\0\x0b\x05\0\0\0\0\0\0\0\x01fvv";
    assert_eq!(pages.pages[&TREE.page_id(0)], leaf[..]);
    TREE.put(pages, &Item { number: 6, ..element(0, PAGE_BYTES) }).unwrap();
    assert_eq!(
        pages.pages[&TREE.page_id(0)],
        b"\x01\x14\x01\0\0\0\x08\x15\x06\0\0\0\0\0\0\0\x01\0\0\0\x09"[..]
    );
    assert_eq!(pages.pages[&TREE.page_id(7)], b"\x0a\0\0\0\0\0\0\0"[..]);
    assert_eq!(pages.pages[&TREE.page_id(8)], leaf[..]);
}
