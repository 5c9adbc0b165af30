//! Scans from the highest key down. Each memtable and each run is one [`Layer`], and a heap merges them.
//!
//! The rows of a block can only be decoded forwards, so a layer of blocks decodes one whole block at a time.

use std::{cmp::Reverse, collections::BinaryHeap, iter};

use super::engine::guarded;
use crate::{RowMeta, StoreError};

/// A key without its group, and its row; `None` for a deletion.
pub(super) type LayerRow = (Vec<u8>, Option<RowMeta>);
/// The rows of a range in one part of the store, in descending order.
pub(super) type Layer<'a> = Box<dyn Iterator<Item = Result<LayerRow, StoreError>> + 'a>;

/// Merges layers into one. Of equal keys, the earliest layer's row or deletion counts.
pub(super) fn merge(mut layers: Vec<Layer<'_>>) -> Layer<'_> {
    let (mut heap, mut metas) = (BinaryHeap::new(), vec![None; layers.len()]);
    // The layers whose next row is not in the heap.
    let mut behind = Vec::from_iter(0..layers.len());
    let mut next = move || {
        for number in behind.drain(..) {
            if let Some((key, meta)) = guarded(|| layers[number].next().transpose())? {
                metas[number] = meta;
                heap.push((key, Reverse(number)));
            }
        }
        let Some((key, Reverse(number))) = heap.pop() else { return Ok(None) };
        behind.push(number);
        while heap.peek().is_some_and(|(other, _)| *other == key) {
            behind.extend(heap.pop().map(|(_, Reverse(hidden))| hidden));
        }
        Ok(Some((key, metas[number])))
    };
    Box::new(iter::from_fn(move || next().transpose()))
}
