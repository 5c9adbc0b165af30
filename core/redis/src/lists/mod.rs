//! Commands on lists.
//!
//! A list is one tree of elements by position. A change costs O(log n) wherever it is, and only the commands that
//! search for an element read more than they return.

mod ends;
mod positions;

use std::ops::Range;

use bytes::Bytes;
pub(crate) use ends::*;
pub(crate) use positions::*;

use crate::{
    Failure, View,
    collection::{Collection, Step},
    dump::payload::{PayloadReader, PayloadWriter},
    tree::{DAMAGED, Item, Tree},
    value::CollectionKind,
};

/// An open list. Its key has the changes after [`List::save`].
#[derive(Clone, Copy)]
struct List(Collection);

impl List {
    fn open(view: &mut View<'_>, key: &Bytes) -> Result<Option<List>, Failure> {
        Ok(Collection::open(view, key, CollectionKind::List)?.map(List))
    }

    fn open_or_create(view: &mut View<'_>, key: &Bytes) -> Result<List, Failure> {
        List::open(view, key)?.map_or_else(|| Collection::create(view, CollectionKind::List).map(List), Ok)
    }

    fn len(self) -> u64 {
        self.0.count
    }

    fn tree(self) -> Tree {
        self.0.tree(0)
    }

    fn insert<'a>(
        &mut self,
        view: &mut View<'_>,
        position: u64,
        elements: impl IntoIterator<Item = &'a Bytes>,
    ) -> Result<(), Failure> {
        let items: Vec<Item> = elements.into_iter().map(item).collect();
        self.0.count += items.len() as u64;
        self.tree().insert(view, position, &items)
    }

    fn remove(&mut self, view: &mut View<'_>, positions: Range<u64>) -> Result<(), Failure> {
        self.0.count -= positions.end - positions.start;
        self.tree().remove(view, positions)
    }

    /// Positions of up to `count` elements at one end.
    fn outermost(self, end: End, count: u64) -> Range<u64> {
        match end {
            End::Left => 0..count.min(self.len()),
            End::Right => self.len().saturating_sub(count)..self.len(),
        }
    }

    /// Stores the length, or removes the key of an empty list.
    fn save(self, view: &mut View<'_>, key: &Bytes) -> Result<(), Failure> {
        self.0.save(view, key)
    }
}

/// The elements of an existing list at those positions that it has.
pub(crate) fn elements(
    view: &mut View<'_>,
    key: &Bytes,
    positions: Range<u64>,
) -> Result<Vec<Bytes>, Failure> {
    let items = List::open(view, key)?.ok_or(DAMAGED)?.tree().range(view, positions, false)?;
    Ok(items.into_iter().map(|item| item.value).collect())
}

/// Replaces any value and expiry of a key by a list. No elements delete the key.
pub(crate) fn store(view: &mut View<'_>, key: &Bytes, elements: &[Bytes]) -> Result<(), Failure> {
    // The elements can repeat one long value.
    view.count_joined(elements.iter().map(Bytes::len).sum())?;
    view.remove(key);
    let mut list = List::open_or_create(view, key)?;
    list.insert(view, 0, elements)?;
    list.save(view, key)
}

/// Adds the elements of an existing list to a payload.
pub(crate) fn dump(view: &mut View<'_>, key: &Bytes, out: &mut PayloadWriter) -> Result<(), Failure> {
    let items = elements(view, key, 0..u64::MAX)?;
    out.number(items.len() as u64);
    items.iter().for_each(|item| out.text(item));
    Ok(())
}

/// Gives a missing key the elements of a payload.
pub(crate) fn restore(view: &mut View<'_>, key: &Bytes, fields: &mut PayloadReader) -> Result<(), Failure> {
    /// Elements that are inserted together. An empty element needs a hundred times its size until then.
    const BATCH: u64 = 4_096;
    let (mut list, count) = (List::open_or_create(view, key)?, fields.number()?);
    while list.len() < count {
        let elements = (list.len()..count.min(list.len() + BATCH)).map(|_| fields.text());
        let elements = elements.collect::<Result<Vec<_>, _>>()?;
        Step::TakeMember.charge(view, elements.len() as u64)?;
        list.insert(view, list.len(), &elements)?;
    }
    list.save(view, key)
}

/// An end of a list. Position 0 is at the left.
#[derive(Clone, Copy, PartialEq, Eq)]
enum End {
    Left,
    Right,
}

fn item(element: &Bytes) -> Item {
    Item { value: element.clone(), ..Item::default() }
}

/// Parses an integer from 0. Any other text has this error.
fn natural(text: &[u8], error: &'static str) -> Result<u64, Failure> {
    crate::request::number(text).and_then(|number| u64::try_from(number).ok()).ok_or(Failure::known(error))
}
