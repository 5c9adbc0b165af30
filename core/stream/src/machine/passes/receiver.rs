//! The effect of [`StreamChange`]s in a new shard. Its streams' clock stands still until the shard serves.

use bytes::Bytes;
use storage::{
    StoreError,
    segments::{Block, SegmentChange, is_stream_key},
};
use types::limits::{ROW_KEY_BYTES_MAX, VALUE_BYTES_MAX};

use super::{Counters, StreamChange, digest};
use crate::{
    Machine, Refusal, Route, Writes,
    machine::{
        Step,
        delayed::schema::DelayedRow,
        restore::{NUMBER_MAX, check},
        rows::Value,
        schema::{BlockRow, LAST_BLOCK, key},
        split,
    },
};

impl Machine<'_> {
    /// Applies the changes of one step. Returns the amount by which they raise the shard's digest.
    pub fn receive(
        mut self,
        changes: Vec<StreamChange>,
    ) -> Result<Result<(u128, Writes), Refusal>, StoreError> {
        let mut sum = 0_u128;
        let received = changes.into_iter().try_for_each(|change| {
            let (old, new) = self.receive_change(change)?;
            sum = sum.wrapping_sub(old).wrapping_add(new);
            Ok(())
        });
        Ok(split(received)?.map(|()| (sum, self.finish_stopped())))
    }

    /// Ends an entry, and keeps the time until the next entry off the clock.
    pub(super) fn finish_stopped(mut self) -> Writes {
        (self.head.term, self.head.mono_ms) = (0, 0);
        self.finish()
    }

    /// Returns the digests of the row before and after the change.
    fn receive_change(&mut self, change: StreamChange) -> Step<(u128, u128)> {
        match change {
            StreamChange::Row { key, value } => self.replace_row(&key, value.map(Vec::from)),
            StreamChange::Block { key, value, batches } => self.receive_block(&key, &value, batches),
            StreamChange::Delayed { value, is_spread, is_removal } => {
                self.receive_delayed(&value, is_spread, is_removal)
            }
            StreamChange::Close { last_id, counters } => {
                check(last_id <= NUMBER_MAX, "an ID is too high")?;
                self.head.last_id = self.head.last_id.max(last_id);
                if let Some(Counters { clock_ms, producer_base, version, producers, groups }) = counters {
                    check(clock_ms.max(producer_base).max(version) <= NUMBER_MAX, "a counter is too high")?;
                    (self.head.clock_ms, self.head.producer_base, self.head.version) =
                        (clock_ms, producer_base, version);
                    if self.rows.shard() == 0 {
                        (self.head.producers, self.head.groups) = (producers, groups);
                    }
                }
                Ok((0, 0))
            }
        }
    }

    fn replace_row(&mut self, key: &[u8], value: Option<Vec<u8>>) -> Step<(u128, u128)> {
        let fits = key.len() <= ROW_KEY_BYTES_MAX
            && value.as_ref().is_none_or(|value| value.len() <= VALUE_BYTES_MAX);
        check(is_stream_key(key) && fits, "a row is too long, or belongs to no stream")?;
        let old = self.rows.get_bytes(key)?;
        if value.is_none() && old.as_ref().is_some_and(|old| Block::of_row(key, old).is_some()) {
            self.segments.push(SegmentChange::Release);
        }
        let [old_digest, new_digest] =
            [&old, &value].map(|value| value.as_ref().map_or(0, |value| digest(key, value)));
        self.rows.set_bytes(key, value);
        Ok((old_digest, new_digest))
    }

    /// The stored row gets the length and the checksum of the bytes that have arrived, so the comparison covers them.
    fn receive_block(&mut self, key: &[u8], value: &[u8], batches: Bytes) -> Step<(u128, u128)> {
        let mut row =
            BlockRow::decode(key, value).ok_or(Refusal::inconsistent("a block's row is invalid"))?;
        let Block { file, position, .. } = row.block;
        check(file.max(position) <= NUMBER_MAX, "a block's file or position is too high")?;
        let last = self.rows.get(&key::block(file, LAST_BLOCK))?.map(|last| last.block);
        row.block = last.filter(|last| last.position == position).unwrap_or(Block {
            file,
            position,
            ..Block::default()
        });
        let end = position + u64::from(row.block.bytes);
        row.block.extend(&batches);
        if !batches.is_empty() {
            self.segments.push(SegmentChange::Append { file, position: end, bytes: batches });
        }
        self.head.last_id = self.head.last_id.max(file);
        self.replace_row(key, Some(row.encode()))
    }

    fn receive_delayed(&mut self, value: &[u8], is_spread: bool, is_removal: bool) -> Step<(u128, u128)> {
        let row = DelayedRow::decode(&[], value).filter(|_| value.len() <= VALUE_BYTES_MAX);
        let Some(row @ DelayedRow { label: Some(label), place: (id, _), .. }) = &row else {
            return Err(Refusal::inconsistent("a delayed record is invalid").into());
        };
        crate::validate::delayed_id(&label.id).map_err(Refusal::inconsistent)?;
        let old = self.rows.find_delayed(label.kind(), *id, &label.id)?;
        if let Some((slot, old)) = &old {
            self.remove_delayed(*slot, old)?;
        }
        if !is_removal {
            let number = self.next_id();
            self.insert_routed(Route { id: *id, partitions: 0, is_spread }, number, row)?;
        }
        let old_digest = old.map_or(0, |(_, old)| digest(&[], &old.encode()));
        Ok((old_digest, if is_removal { 0 } else { digest(&[], value) }))
    }
}
