//! Those [deliberate bugs](Planted) of streams whose code is too long to be inline.

use bytes::Bytes;
use types::Planted;

use crate::{
    FetchedBatches,
    batch::{self, Header},
};

/// The batch that a reader receives. The planted bug shifts its offsets by one.
pub fn shifted(batch: Bytes, header: &Header, start: u64) -> Bytes {
    if start == 0 || !Planted::OffsetsFromIndexes.is_planted() {
        return batch;
    }
    let mut batch = batch.to_vec();
    batch::set_position(&mut batch, header.base_offset + 1, header.leader_epoch);
    batch.into()
}

/// Claims that the partition ends after the batches.
pub fn cut_off(mut fetched: FetchedBatches, from: u64) -> FetchedBatches {
    let last = fetched.batches.last().and_then(|batch| Header::parse(batch).ok());
    fetched.bounds.end = last.map_or(from, |header| header.end());
    fetched.bounds.stable = fetched.bounds.end;
    fetched
}
