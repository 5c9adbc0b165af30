//! Reads of the packed history in a checkpoint: single rows, and cursors on runs.

use std::{collections::BTreeMap, ops::Bound};

use redb::{ReadOnlyTable, ReadTransaction, ReadableTable};
use types::{GroupId, limits::RESERVED_KEY_PREFIX, rows::RaftRow};

use super::{BLOCKS, RUNS, Run, RunEntry, decode_runs, is_event_key};
use crate::{
    StoreError,
    store::{
        backward::Layer,
        engine::engine_error,
        format::Head,
        old::{
            block::{RUN_BYTES, Reader},
            cursor::{self, Cursor},
        },
    },
};

/// The packed history of all groups, in one read transaction.
pub(in crate::store::old) struct Packed {
    blocks: ReadOnlyTable<&'static [u8], &'static [u8]>,
    runs: BTreeMap<GroupId, Vec<RunEntry>>,
}

impl Packed {
    pub fn open(read: &ReadTransaction) -> Result<Packed, StoreError> {
        let mut runs = BTreeMap::new();
        for entry in read.open_table(RUNS).map_err(engine_error)?.iter().map_err(engine_error)? {
            let (group, listed) = entry.map_err(engine_error)?;
            let group = GroupId(group.value());
            runs.insert(group, decode_runs(group, listed.value())?);
        }
        Ok(Packed { blocks: read.open_table(BLOCKS).map_err(engine_error)?, runs })
    }

    /// Returns the head and the inline value of a row of the history. The search starts with the run that covers
    /// `revision`, and continues with later runs.
    pub fn get(
        &self,
        group: GroupId,
        key: &[u8],
        revision: u64,
    ) -> Result<Option<(Head, Vec<u8>)>, StoreError> {
        if is_event_key(key) {
            return self.get_in(Run::events(group), key);
        }
        // A version's key ends with the revision that wrote the version. It was replaced later.
        let written = key.last_chunk().map_or(0, |written| u64::from_be_bytes(*written)).max(revision);
        let runs = self.runs(group);
        let (earlier, later) =
            runs.split_at(runs.partition_point(|run| run.number <= written).saturating_sub(1));
        for run in later.iter().chain(earlier) {
            if let Some(row) = self.get_in(Run { group, number: run.number }, key)? {
                return Ok(Some(row));
            }
        }
        Ok(None)
    }

    fn get_in(&self, run: Run, key: &[u8]) -> Result<Option<(Head, Vec<u8>)>, StoreError> {
        let sought = run.key(key);
        let mut blocks = self.blocks.lower_bound(Bound::Included(sought.as_slice())).map_err(engine_error)?;
        let block = blocks.peek_next().map_err(engine_error)?;
        let Some((last, block)) = block.filter(|(last, _)| last.value().starts_with(&sought[..RUN_BYTES]))
        else {
            return Ok(None);
        };
        Reader::new(last.value(), block.value())?.find(key)
    }

    /// Returns a cursor at the first row from `start` on, for each run that may have rows before `end`.
    pub fn cursors(
        &self,
        group: GroupId,
        start: &[u8],
        end: Option<&[u8]>,
    ) -> Result<Vec<Cursor>, StoreError> {
        self.runs_within(group, start, end).filter_map(|run| self.seek(run, start).transpose()).collect()
    }

    /// The runs' rows in a range, in descending order.
    pub fn layers(
        &self,
        group: GroupId,
        start: &[u8],
        end: &[u8],
    ) -> Result<Vec<Layer<'static>>, StoreError> {
        let runs = self.runs_within(group, start, Some(end));
        runs.map(|run| cursor::backward(&self.blocks, run.id(), (start, end), 0)).collect()
    }

    /// The runs that may have rows of a range.
    fn runs_within(&self, group: GroupId, start: &[u8], end: Option<&[u8]>) -> impl Iterator<Item = Run> {
        let first_key = |kind: u8| {
            let mut key = [kind; RESERVED_KEY_PREFIX.len() + 1];
            key[..RESERVED_KEY_PREFIX.len()].copy_from_slice(&RESERVED_KEY_PREFIX);
            key
        };
        let includes =
            |kind| start < &first_key(kind + 1)[..] && end.is_none_or(|end| end > &first_key(kind)[..]);
        let events = includes(RaftRow::Event as u8).then_some(Run::events(group));
        let versions = if includes(RaftRow::Version as u8) { self.runs(group) } else { &[] };
        events.into_iter().chain(versions.iter().map(move |run| Run { group, number: run.number }))
    }

    /// Number of a group's runs of versions.
    pub fn run_count(&self, group: GroupId) -> usize {
        self.runs(group).len()
    }

    fn runs(&self, group: GroupId) -> &[RunEntry] {
        self.runs.get(&group).map_or(&[], Vec::as_slice)
    }

    /// Returns a cursor at the run's first row from `start` on.
    fn seek(&self, run: Run, start: &[u8]) -> Result<Option<Cursor>, StoreError> {
        let (first, end) = (run.key(start), run.end());
        Cursor::seek(self.blocks.range_owned(first.as_slice()..end.as_slice()).map_err(engine_error)?, start)
    }
}
