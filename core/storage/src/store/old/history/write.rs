//! Changes of the packed history in a write transaction: by checkpoints, snapshots, and the removal of groups.

use std::ops::Bound;

use redb::{ReadableTable, Table, WriteTransaction};
use types::GroupId;

use super::{BLOCKS, RUNS, Run, RunEntry, decode_runs, encode_runs, is_event_key};
use crate::{
    StoreError,
    store::{
        engine::engine_error,
        format::{Head, Place},
        old::block::{Block, Builder, Reader},
    },
};

/// A run is complete when it has at least `1 / RUN_PART` of its group's versions. More runs make reads of old revisions
/// slower, and fewer runs make each checkpoint rewrite more blocks.
const RUN_PART: u64 = 16;

/// A new row: its key, its head and its inline value.
pub(in crate::store::old) type NewRow<'a> = (&'a [u8], Head, &'a [u8]);

/// The packed history, open for writing.
pub(in crate::store::old) struct Packer<'txn> {
    blocks: Table<'txn, &'static [u8], &'static [u8]>,
    runs: Table<'txn, u64, &'static [u8]>,
}

impl<'txn> Packer<'txn> {
    pub fn open(write: &'txn WriteTransaction) -> Result<Packer<'txn>, StoreError> {
        let blocks = write.open_table(BLOCKS).map_err(engine_error)?;
        Ok(Packer { blocks, runs: write.open_table(RUNS).map_err(engine_error)? })
    }

    /// Removes the rows with these ascending keys, where they exist. `removed` gets each such row.
    pub fn remove<'a>(
        &mut self,
        group: GroupId,
        mut keys: Vec<&'a [u8]>,
        removed: &mut dyn FnMut(&'a [u8], Head),
    ) -> Result<(), StoreError> {
        let mut versions = keys.split_off(keys.partition_point(|key| is_event_key(key)));
        self.remove_from(Run::events(group), &mut keys, removed)?;
        if versions.is_empty() {
            return Ok(());
        }
        // Compaction removes the oldest versions, so no keys are left for the newer runs.
        let mut runs = self.listed(group)?;
        for run in &mut runs {
            let count = self.remove_from(Run { group, number: run.number }, &mut versions, removed)?;
            run.rows = run.rows.saturating_sub(count);
        }
        runs.retain(|run| run.rows > 0);
        self.list(group, &runs)
    }

    /// Removes rows from one run, and their keys from `keys`. Returns their number.
    fn remove_from<'a>(
        &mut self,
        run: Run,
        keys: &mut Vec<&'a [u8]>,
        removed: &mut dyn FnMut(&'a [u8], Head),
    ) -> Result<u64, StoreError> {
        let changes = std::mem::take(keys);
        self.merge(run, changes.iter().map(|key| (*key, None)), |key, old| match old {
            Some(old) => removed(key, old),
            None => keys.push(key),
        })?;
        Ok((changes.len() - keys.len()) as u64)
    }

    /// Adds rows with ascending keys, which the history does not have. They were written from `revision` on. A run
    /// with fewer than `run_rows_min` versions is never complete.
    pub fn insert(
        &mut self,
        (group, revision): (GroupId, u64),
        rows: &[NewRow<'_>],
        run_rows_min: u64,
    ) -> Result<(), StoreError> {
        let (events, versions) = rows.split_at(rows.partition_point(|(key, ..)| is_event_key(key)));
        self.insert_into(Run::events(group), events)?;
        if versions.is_empty() {
            return Ok(());
        }
        let mut runs = self.listed(group)?;
        let complete = run_rows_min.max(runs.iter().map(|run| run.rows).sum::<u64>() / RUN_PART);
        let mut open = runs.pop_if(|run| run.rows < complete).unwrap_or_else(|| RunEntry {
            number: revision.max(runs.last().map_or(0, |run| run.number) + 1),
            rows: 0,
        });
        self.insert_into(Run { group, number: open.number }, versions)?;
        open.rows += versions.len() as u64;
        runs.push(open);
        if runs.len() > 1 {
            types::mark!("history_in_several_runs");
        }
        self.list(group, &runs)
    }

    fn insert_into(&mut self, run: Run, rows: &[NewRow<'_>]) -> Result<(), StoreError> {
        let changes = rows.iter().map(|(key, head, inline)| (*key, Some((head, *inline))));
        self.merge(run, changes, |_, old| assert!(old.is_none(), "a row of the history is written once"))
    }

    /// Applies changes with ascending keys to a run; a change without a row removes its key. `changed` gets each key
    /// with its previous row. Only blocks with changes are rewritten, and neighbours among them are filled again.
    fn merge<'a, 'r>(
        &mut self,
        run: Run,
        changes: impl Iterator<Item = (&'a [u8], Option<(&'r Head, &'r [u8])>)>,
        mut changed: impl FnMut(&'a [u8], Option<Head>),
    ) -> Result<(), StoreError> {
        let (mut changes, mut out, mut previous) = (changes.peekable(), Builder::new(run.id()), Vec::new());
        while let Some(&(key, _)) = changes.peek() {
            let mut block = self.first_block(run, Bound::Excluded(&previous))?;
            if block.as_ref().is_some_and(|block| block.key() < key) {
                self.put(out.finish())?;
                block = self.first_block(run, Bound::Included(key))?;
            }
            let mut has_row = false;
            if let Some(block) = &mut block {
                block.key().clone_into(&mut previous);
                self.blocks.remove(run.key(&previous).as_slice()).map_err(engine_error)?;
                has_row = block.advance()?;
            }
            while let Some(old) = block.as_mut().filter(|_| has_row) {
                let change = changes.next_if(|(key, _)| *key <= old.key());
                let is_same = change.is_some_and(|(key, _)| key == old.key());
                let (head, inline) = old.row();
                match change {
                    None => self.put(out.push(old.key(), &head, inline))?,
                    Some((key, row)) => {
                        changed(key, is_same.then_some(head));
                        self.put(row.and_then(|(head, inline)| out.push(key, head, inline)))?;
                    }
                }
                if change.is_none() || is_same {
                    has_row = old.advance()?;
                }
            }
            if block.is_none() {
                for (key, row) in changes.by_ref() {
                    changed(key, None);
                    self.put(row.and_then(|(head, inline)| out.push(key, head, inline)))?;
                }
            }
        }
        self.put(out.finish())
    }

    /// Removes a group's blocks until about `rows_max` rows are deleted, and adds the places of their values to
    /// `freed`. Returns whether no block is left.
    pub fn remove_some(
        &mut self,
        group: GroupId,
        rows_max: usize,
        freed: &mut Vec<Place>,
    ) -> Result<bool, StoreError> {
        let numbers = self.listed(group)?.into_iter().map(|run| run.number);
        let mut rows = 0;
        for run in numbers.map(|number| Run { group, number }).chain([Run::events(group)]) {
            while let Some(mut block) = self.first_block(run, Bound::Included(&[]))? {
                if rows >= rows_max {
                    return Ok(false);
                }
                self.blocks.remove(run.key(block.key()).as_slice()).map_err(engine_error)?;
                while block.advance()? {
                    freed.extend(block.row().0.place);
                    rows += 1;
                }
            }
        }
        self.list(group, &[])?;
        Ok(true)
    }

    /// Removes all blocks of a group, but not their values.
    pub fn remove_all(&mut self, group: GroupId) -> Result<(), StoreError> {
        let (first, end) = (Run::events(group).key(&[]), Run { group, number: u64::MAX }.end());
        self.blocks.retain_in(first.as_slice()..end.as_slice(), |_, _| false).map_err(engine_error)?;
        self.list(group, &[])
    }

    /// Returns the run's first block whose last key is within the bound.
    fn first_block(&self, run: Run, from: Bound<&[u8]>) -> Result<Option<Reader>, StoreError> {
        let (from, end) = (from.map(|key| run.key(key)), run.end());
        let bounds = (from.as_ref().map(Vec::as_slice), Bound::Excluded(end.as_slice()));
        let first =
            self.blocks.range(bounds).map_err(engine_error)?.next().transpose().map_err(engine_error)?;
        first.map(|(key, block)| Reader::new(key.value(), block.value())).transpose()
    }

    fn put(&mut self, block: Option<Block>) -> Result<(), StoreError> {
        if let Some((key, bytes)) = block {
            self.blocks.insert(key.as_slice(), bytes.as_slice()).map_err(engine_error)?;
        }
        Ok(())
    }

    fn listed(&self, group: GroupId) -> Result<Vec<RunEntry>, StoreError> {
        let listed = self.runs.get(group.0).map_err(engine_error)?;
        listed.map_or(Ok(Vec::new()), |listed| decode_runs(group, listed.value()))
    }

    fn list(&mut self, group: GroupId, runs: &[RunEntry]) -> Result<(), StoreError> {
        match runs {
            [] => self.runs.remove(group.0),
            _ => self.runs.insert(group.0, encode_runs(group, runs).as_slice()),
        }
        .map(drop)
        .map_err(engine_error)
    }
}

/// Writes the history of a snapshot to a group without blocks. All versions form one run.
pub(in crate::store::old) struct Appender<'txn> {
    packer: Packer<'txn>,
    group: GroupId,
    events: Builder,
    versions: Builder,
    run: RunEntry,
}

impl<'txn> Appender<'txn> {
    pub fn new(packer: Packer<'txn>, group: GroupId) -> Appender<'txn> {
        let run = RunEntry { number: 1, rows: 0 };
        let (events, versions) =
            (Builder::new(Run::events(group).id()), Builder::new(Run { group, number: run.number }.id()));
        Appender { packer, group, events, versions, run }
    }

    /// Adds a row whose key is above all earlier keys.
    pub fn push(&mut self, (key, head, inline): NewRow<'_>) -> Result<(), StoreError> {
        let out = if is_event_key(key) { &mut self.events } else { &mut self.versions };
        self.run.rows += u64::from(!is_event_key(key));
        self.packer.put(out.push(key, &head, inline))
    }

    pub fn finish(mut self) -> Result<(), StoreError> {
        self.packer.put(self.events.finish())?;
        self.packer.put(self.versions.finish())?;
        self.packer.list(self.group, (self.run.rows > 0).then_some(self.run).as_slice())
    }
}
