//! Reads of the packed history in a checkpoint: single rows, and cursors on runs.

use std::{collections::BTreeMap, ops::Bound};

use redb::{Range, ReadOnlyTable, ReadTransaction, ReadableTable};
use types::{GroupId, limits::RESERVED_KEY_PREFIX, rows::RaftRow};

use super::{BLOCKS, RUN_BYTES, RUNS, Run, RunEntry, block::Reader, decode_runs, is_event_key};
use crate::{
    StoreError,
    store::{engine::engine_error, format::Head},
};

/// The packed history of all groups, in one read transaction.
pub(in crate::store) struct Packed {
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
        let mut block = Reader::new(last.value(), block.value())?;
        let is_found = block.seek(key)? && block.key() == key;
        Ok(is_found.then(|| block.row()).map(|(head, inline)| (head, inline.to_vec())))
    }

    /// Returns a cursor at the first row from `start` on, for each run that may have rows before `end`.
    pub fn cursors(
        &self,
        group: GroupId,
        start: &[u8],
        end: Option<&[u8]>,
    ) -> Result<Vec<Cursor>, StoreError> {
        let first_key = |kind: u8| {
            let mut key = [kind; RESERVED_KEY_PREFIX.len() + 1];
            key[..RESERVED_KEY_PREFIX.len()].copy_from_slice(&RESERVED_KEY_PREFIX);
            key
        };
        let includes =
            |kind| start < &first_key(kind + 1)[..] && end.is_none_or(|end| end > &first_key(kind)[..]);
        let events = includes(RaftRow::Event as u8).then_some(Run::events(group));
        let versions = if includes(RaftRow::Version as u8) { self.runs(group) } else { &[] };
        let runs = events.into_iter().chain(versions.iter().map(|run| Run { group, number: run.number }));
        runs.filter_map(|run| self.seek(run, start).transpose()).collect()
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
        let mut blocks =
            self.blocks.range::<&[u8]>(first.as_slice()..end.as_slice()).map_err(engine_error)?;
        while let Some(mut block) = next_block(&mut blocks)? {
            if block.seek(start)? {
                return Ok(Some(Cursor { blocks, block }));
            }
        }
        Ok(None)
    }
}

type Blocks<'a> = Range<'a, &'static [u8], &'static [u8]>;

/// Takes the next block of a range.
pub(super) fn next_block(blocks: &mut Blocks<'_>) -> Result<Option<Reader>, StoreError> {
    let Some((key, block)) = blocks.next().transpose().map_err(engine_error)? else { return Ok(None) };
    Reader::new(key.value(), block.value()).map(Some)
}

/// A position at a row of a run.
pub(in crate::store) struct Cursor {
    /// The blocks after the current block.
    blocks: Blocks<'static>,
    block: Reader,
}

impl Cursor {
    /// Moves to the next row. Returns false after the run's last row.
    pub fn advance(&mut self) -> Result<bool, StoreError> {
        while !self.block.advance()? {
            let Some(block) = next_block(&mut self.blocks)? else { return Ok(false) };
            self.block = block;
        }
        Ok(true)
    }

    pub fn key(&self) -> &[u8] {
        self.block.key()
    }

    /// The head of the row, and its inline value.
    pub fn row(&self) -> (Head, &[u8]) {
        self.block.row()
    }
}
