//! The end of the passes in a new shard. Its cost grows with the numbers of partitions and producers, but not with those
//! of records or jobs.

use storage::{
    ReadRows, StoreError,
    segments::{KEY_PREFIX, SegmentChange},
};
use types::{
    GroupId,
    rows::{RaftRow, StreamRow},
};

use crate::{
    Machine, Producer, Refusal, Stream, Writes,
    machine::{
        Step,
        restore::IDS_SKIPPED,
        rows::{Key, Rows},
        schema::{Head, ProducerRow, ShardRow, key},
        split,
    },
};

/// Most rows that one call of [`abandon`] removes. It is part of the entry's effect.
const ABANDONED_ROWS_MAX: usize = 4_096;

/// The kinds of rows whose keys begin with the ID of a stream.
const ROWS_OF_STREAMS: [StreamRow; 6] = [
    StreamRow::Partition,
    StreamRow::Segment,
    StreamRow::Epoch,
    StreamRow::Aborted,
    StreamRow::Skipped,
    StreamRow::DelayedCounts,
];

/// Whether a shard has received any change of streams.
pub fn has_streams(rows: &dyn ReadRows, group: GroupId) -> Result<bool, StoreError> {
    Ok(Rows::new(rows, group).get(&key::head())?.is_some())
}

/// Removes some rows of an incomplete copy. No rows are left if the result has none.
pub fn abandon(rows: &dyn ReadRows, group: GroupId) -> Result<Writes, StoreError> {
    let mut writes = Writes { segments: vec![SegmentChange::Release], ..Writes::default() };
    rows.scan_meta(group, &KEY_PREFIX, Some(&RaftRow::Stream.end()), &mut |key, _| {
        writes.rows.insert(key.to_vec(), None);
        writes.rows.len() < ABANDONED_ROWS_MAX
    })?;
    Ok(writes)
}

/// Keeps the time since a shard's last entry off its streams' clock, since no worker could use that time.
pub fn skip_pause(rows: &dyn ReadRows, group: GroupId) -> Result<Writes, StoreError> {
    let mut rows = Rows::new(rows, group);
    if let Some(head) = rows.get(&key::head())? {
        rows.put(key::head(), &Head { term: 0, mono_ms: 0, ..head });
    }
    Ok(Writes { rows: rows.into_staged(), ..Writes::default() })
}

impl Rows<'_> {
    /// The different first numbers in the keys of a kind, without 0.
    fn first_numbers(&self, kind: StreamRow) -> Step<Vec<u64>> {
        let (mut numbers, mut from) = (Vec::new(), Some(1));
        while let Some(number) = from
            && let Some(key) = self.first_key(Key::<()>::new(kind, &[number], &[]).onwards(0))?
            && let Some(found) = key[KEY_PREFIX.len() + 1..].first_chunk().copied().map(u64::from_be_bytes)
        {
            numbers.push(found);
            from = found.checked_add(1);
        }
        Ok(numbers)
    }
}

impl Machine<'_> {
    /// Makes the received rows a shard that can serve. A shard without streams stays as it is.
    pub fn open_copy(mut self) -> Result<Result<Writes, Refusal>, StoreError> {
        if self.rows.get(&key::head())?.is_none() {
            return Ok(Ok(Writes::default()));
        }
        Ok(split(self.open_received())?.map(|()| self.finish_stopped()))
    }

    fn open_received(&mut self) -> Step {
        self.head.last_id += IDS_SKIPPED;
        // The journal lacks this version, so each reader of the list begins again.
        self.head.version += 1;
        self.head.due_ms = 0;
        if let Some(shard) = self.rows.get(&key::shard())? {
            self.rows.put(key::shard(), &ShardRow { version: self.head.version, ..shard });
        }
        for (_, stream) in self.rows.take(key::stream("").onwards(0), usize::MAX)? {
            self.head.streams += 1;
            self.head.partitions += u64::from(stream.contract.partitions);
            self.abort_in_partitions(&stream)?;
            self.review_partitions(stream.id)?;
            self.review_elsewhere(&stream)?;
        }
        self.abort_at_producers()?;
        for id in self.rows.first_numbers(StreamRow::Sequence)? {
            if self.rows.get(&key::producer(id.cast_signed()))?.is_none() {
                self.add_producer(&mut ProducerRow::new(id.cast_signed(), true));
            }
        }
        let mut deleted = std::collections::BTreeSet::new();
        for kind in ROWS_OF_STREAMS {
            deleted.extend(self.rows.first_numbers(kind)?);
        }
        for id in deleted {
            if self.rows.get(&key::stream_name(id))?.is_none() {
                self.remove_partitions(id)?;
            }
        }
        Ok(())
    }

    fn abort_in_partitions(&mut self, stream: &Stream) -> Step {
        for (_, mut log) in self.rows.take(key::log((stream.id, 0)).onwards(1), usize::MAX)? {
            for (id, _) in log.open.clone() {
                let epoch =
                    self.rows.get(&key::sequence(id, log.place))?.map_or(0, |sequence| sequence.epoch);
                self.write_marker(&stream.contract, &mut log, Producer { id, epoch }, false)?;
            }
        }
        Ok(())
    }

    /// Ends each open transaction as its producer's own abort would, with a new epoch.
    fn abort_at_producers(&mut self) -> Step {
        let mut open = Vec::new();
        self.rows.scan(key::producer(0).onwards(0), |_, row| {
            open.extend(Some(row).filter(|row| row.open.is_some()));
            true
        })?;
        for mut row in open {
            self.finish_transaction(&mut row, false, true)?;
            row.ended = Some((row.producer, false));
            self.bump(&mut row);
            self.save_producer(&mut row);
        }
        Ok(())
    }
}
