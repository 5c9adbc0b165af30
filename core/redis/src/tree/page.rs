//! The bytes of a page: its level, then cells without gaps.
//!
//! A page has no table of offsets and no total, so a change of one item is one short splice in the log. Cells are
//! parsed when they are visited, and invalid bytes give [`DAMAGED`]. `core/redis/README.md` has the format.

use std::ops::Range;

use bytes::Bytes;

use super::{DAMAGED, Item};
use crate::Failure;

/// Size above which a page is split. Only a leaf with a single item is longer.
pub(super) const PAGE_BYTES: usize = 2_048;
/// Most bytes of a name that a separator keeps.
pub(super) const SEPARATOR_BYTES_MAX: usize = 64;
/// Highest level of a valid page, which bounds recursion. A tree of 2^32 items stays far below it.
const LEVEL_MAX: u8 = 32;
/// Offset of the first cell.
pub(super) const CELLS_START: usize = 1;

/// Bits of a cell's tag. The remaining bits are the length of the value.
const HAS_NUMBER: u64 = 1;
const HAS_NAME: u64 = 2;
const FLAG_BITS: u32 = 2;

/// The number and name by which items are ordered.
pub(super) type Key<'a> = (u64, &'a [u8]);

/// A page with at least one cell.
#[derive(Clone)]
pub(super) struct Page {
    pub number: u64,
    pub bytes: Bytes,
}

/// An item in a leaf, or a separator with a [`Child`] in an inner page.
pub(super) struct Cell<'a> {
    /// Position in the page.
    pub span: Range<usize>,
    pub key: Key<'a>,
    pub value: &'a [u8],
}

/// Reference from an inner page to a page of the next lower level.
#[derive(Clone, Copy)]
pub(super) struct Child {
    /// Number of items in and below the page.
    pub count: u64,
    pub number: u64,
}

impl Page {
    pub fn new(number: u64, bytes: Bytes) -> Result<Page, Failure> {
        match bytes[..] {
            [level, _, ..] if level <= LEVEL_MAX => Ok(Page { number, bytes }),
            _ => Err(DAMAGED),
        }
    }

    /// Distance from the leaves.
    pub fn level(&self) -> u8 {
        self.bytes[0]
    }

    pub fn is_leaf(&self) -> bool {
        self.level() == 0
    }

    /// The cell that starts at an offset.
    #[inline(always)]
    pub fn cell(&self, at: usize) -> Result<Cell<'_>, Failure> {
        match Cell::parse(&self.bytes, at) {
            Some(cell) => Ok(cell),
            None => Err(DAMAGED),
        }
    }

    /// The cells in their order. An error is the last element.
    pub fn cells(&self) -> impl Iterator<Item = Result<Cell<'_>, Failure>> {
        let mut at = CELLS_START;
        std::iter::from_fn(move || {
            let cell = (at < self.bytes.len()).then(|| self.cell(at))?;
            at = cell.as_ref().map_or(usize::MAX, |cell| cell.span.end);
            Some(cell)
        })
    }

    /// Number of items that a cell of this page stands for.
    #[inline(always)]
    pub fn weight(&self, cell: &Cell<'_>) -> Result<u64, Failure> {
        if self.is_leaf() { Ok(1) } else { cell.count() }
    }

    /// Number of items in and below the page.
    pub fn count(&self) -> Result<u64, Failure> {
        self.cells().map(|cell| self.weight(&cell?)).sum()
    }

    /// Passes cells from an offset on, while they hold at most `items` items together. Returns the offset behind
    /// these cells, and the number of their items.
    pub fn skip(&self, mut at: usize, items: u64) -> Result<(usize, u64), Failure> {
        let mut passed = 0;
        while at < self.bytes.len() {
            let cell = self.cell(at)?;
            let weight = self.weight(&cell)?;
            if passed + weight > items {
                break;
            }
            (at, passed) = (cell.span.end, passed + weight);
        }
        Ok((at, passed))
    }

    /// The item in a cell of this leaf. It shares the page's memory.
    pub fn item(&self, cell: &Cell<'_>) -> Item {
        let (number, name) = cell.key;
        Item { number, name: self.bytes.slice_ref(name), value: self.bytes.slice_ref(cell.value) }
    }
}

impl Cell<'_> {
    #[inline(always)]
    fn parse(page: &[u8], at: usize) -> Option<Cell<'_>> {
        let (tag, rest) = take_varint(page.get(at..)?)?;
        let (number, rest) = match tag & HAS_NUMBER {
            0 => (0, rest),
            _ => rest.split_first_chunk().map(|(number, rest)| (u64::from_le_bytes(*number), rest))?,
        };
        let (name_bytes, rest) = if tag & HAS_NAME == 0 { (0, rest) } else { take_varint(rest)? };
        let (name, rest) = rest.split_at_checked(usize::try_from(name_bytes).ok()?)?;
        let (value, rest) = rest.split_at_checked(usize::try_from(tag >> FLAG_BITS).ok()?)?;
        Some(Cell { span: at..page.len() - rest.len(), key: (number, name), value })
    }

    /// Number of items below a cell of an inner page.
    #[inline(always)]
    pub fn count(&self) -> Result<u64, Failure> {
        match self.value.first_chunk().map(|count| u32::from_le_bytes(*count)) {
            None | Some(0) => Err(DAMAGED),
            Some(count) => Ok(count.into()),
        }
    }

    /// The reference in a cell of an inner page.
    pub fn child(&self) -> Result<Child, Failure> {
        match self.value.get(size_of::<u32>()..).and_then(take_varint) {
            Some((number, [])) => Ok(Child { count: self.count()?, number }),
            _ => Err(DAMAGED),
        }
    }
}

/// Appends a cell.
pub(super) fn put_cell(out: &mut Vec<u8>, key: Key<'_>, value: &[u8]) {
    put_key(out, key, value.len());
    out.extend_from_slice(value);
}

/// Appends a cell of an inner page. The count has a fixed width, so that it changes in place.
pub(super) fn put_child(out: &mut Vec<u8>, separator: Key<'_>, child: Child) -> Result<(), Failure> {
    let count = u32::try_from(child.count).map_err(|_| DAMAGED)?;
    let number_bytes = (child.number | 1).ilog2() as usize / 7 + 1;
    put_key(out, separator, size_of::<u32>() + number_bytes);
    out.extend_from_slice(&count.to_le_bytes());
    put_varint(out, child.number);
    Ok(())
}

/// The shortest key above `left` and up to `right`, cut to [`SEPARATOR_BYTES_MAX`].
pub(super) fn separator<'a>(left: Key<'_>, right: Key<'a>) -> Key<'a> {
    if left.0 != right.0 {
        return (right.0, &[]);
    }
    let name = &right.1[..right.1.len().min(SEPARATOR_BYTES_MAX)];
    let shared = name.iter().zip(left.1).take_while(|(one, other)| one == other).count();
    (right.0, &name[..name.len().min(shared + 1)])
}

/// Appends the part of a cell before its value.
fn put_key(out: &mut Vec<u8>, (number, name): Key<'_>, value_bytes: usize) {
    const FRAMING_BYTES_MAX: usize = 16;
    out.reserve(FRAMING_BYTES_MAX + name.len() + value_bytes);
    let flags = if number == 0 { 0 } else { HAS_NUMBER } | if name.is_empty() { 0 } else { HAS_NAME };
    put_varint(out, (value_bytes as u64) << FLAG_BITS | flags);
    if number != 0 {
        out.extend_from_slice(&number.to_le_bytes());
    }
    if !name.is_empty() {
        put_varint(out, name.len() as u64);
        out.extend_from_slice(name);
    }
}

fn put_varint(out: &mut Vec<u8>, mut number: u64) {
    while number >= 0x80 {
        out.push(number as u8 | 0x80);
        number >>= 7;
    }
    out.push(number as u8);
}

#[inline(always)]
fn take_varint(bytes: &[u8]) -> Option<(u64, &[u8])> {
    if let [byte @ ..0x80, rest @ ..] = bytes {
        return Some((u64::from(*byte), rest));
    }
    let last = bytes.iter().take(10).position(|byte| *byte < 0x80)?;
    let (digits, rest) = bytes.split_at(last + 1);
    Some((digits.iter().rfold(0, |number, byte| number << 7 | u64::from(byte & 0x7f)), rest))
}
