//! Scans from the highest key down. Each memtable, level, table and run is one [`Layer`], and a heap merges them.
//!
//! The rows of a block can only be decoded forwards, so a layer of blocks decodes one whole block at a time.

use std::{cmp::Reverse, collections::BinaryHeap, iter};

use redb::ReadOnlyTable;

use super::{
    block::{Reader, RunId, key_of_block},
    engine::{engine_error, guarded},
    levels::DELETION,
};
use crate::{RowMeta, StoreError, work::StoreWork};

/// A key without its group, and its row; `None` for a deletion.
pub(super) type LayerRow = (Vec<u8>, Option<RowMeta>);
/// The rows of a range in one part of the store, in descending order.
pub(super) type Layer<'a> = Box<dyn Iterator<Item = Result<LayerRow, StoreError>> + 'a>;

/// The rows of a run from `start` to before `end`. Both bounds and the run's keys begin with `prefix_bytes` equal
/// bytes, which the layer omits.
pub(super) fn of_run(
    table: &ReadOnlyTable<&'static [u8], &'static [u8]>,
    run: RunId,
    (start, end): (&[u8], &[u8]),
    prefix_bytes: usize,
) -> Result<Layer<'static>, StoreError> {
    // A block is stored under its last key, so the first block from `end` on may have rows of the range too.
    let (low, high) = (key_of_block(run, start), key_of_block(run, end));
    let last = table.range::<&[u8]>(high.as_slice()..).map_err(engine_error)?.next();
    let last = last.transpose().map_err(engine_error)?.filter(|(key, _)| key.value().starts_with(&run));
    let earlier = table.range::<&[u8]>(low.as_slice()..high.as_slice()).map_err(engine_error)?;
    let mut blocks = last.map(Ok).into_iter().chain(earlier.rev());
    let (start, end, mut rows) = (start.to_vec(), end.to_vec(), Vec::new());
    let mut next = move || {
        while rows.is_empty()
            && let Some((key, block)) = blocks.next().transpose().map_err(engine_error)?
        {
            let mut block = Reader::new(key.value(), block.value())?;
            let mut has_row = block.seek(&start)?;
            while has_row && block.key() < end.as_slice() {
                let (head, _) = block.row();
                rows.push((block.key()[prefix_bytes..].to_vec(), (head != DELETION).then_some(head.meta)));
                has_row = block.advance()?;
            }
        }
        Ok(rows.pop())
    };
    Ok(Box::new(iter::from_fn(move || next().transpose())))
}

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

/// Visits the live rows of a layer until `visit` returns false.
pub(super) fn visit_rows(
    layer: Layer<'_>,
    visit: &mut dyn FnMut(&[u8], RowMeta) -> bool,
) -> Result<(), StoreError> {
    for row in layer {
        StoreWork::RowScanned.count();
        if let (key, Some(meta)) = row?
            && !visit(&key, meta)
        {
            break;
        }
    }
    Ok(())
}
