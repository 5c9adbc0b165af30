//! A store with its disk, and the entries that the tests apply to it.

use std::sync::Arc;

use keyspace::{Command, Effect, Expect, KeyRange, Keys, Txn, TxnOp, codec::encode_command, history};
use storage::{DiskError, Files, MemFiles, ReadRows, Row, Store, StoreError, StoreOptions, WriteRows};
use types::{GroupId, LogPosition};

pub const GROUP: GroupId = GroupId(64);
pub const NO_SPACE: StoreError = StoreError::Disk(DiskError::NoSpace);

pub type Rows = Vec<(Vec<u8>, Row)>;

pub struct Dice(pub u64);

impl Dice {
    pub fn below(&mut self, end: u64) -> u64 {
        self.0 = xxhash_rust::xxh3::xxh3_64(&self.0.to_le_bytes());
        self.0 % end
    }

    pub fn pick<T: Copy>(&mut self, all: &[T]) -> T {
        all[self.below(all.len() as u64) as usize]
    }
}

pub struct Replica {
    pub files: MemFiles,
    pub store: Store,
    memtable_bytes: u64,
    inline_bytes_max: u64,
}

impl Replica {
    /// The memtable's size decides that of the files.
    pub fn new(memtable_bytes: u64) -> Replica {
        Replica::placing_above(memtable_bytes, 4_096)
    }

    pub fn placing_above(memtable_bytes: u64, inline_bytes_max: u64) -> Replica {
        Replica::open(MemFiles::new(), memtable_bytes, inline_bytes_max).unwrap()
    }

    fn open(files: MemFiles, memtable_bytes: u64, inline_bytes_max: u64) -> Result<Replica, StoreError> {
        let mut store = Store::open(Arc::new(files.clone()), StoreOptions { cache_bytes: 64 * 1024 })?;
        store.expect_memtables_of(memtable_bytes);
        store.place_values_above(inline_bytes_max);
        Ok(Replica { files, store, memtable_bytes, inline_bytes_max })
    }

    /// Opens a copy of the disk after a change.
    pub fn copy(&self, change: impl FnOnce(&MemFiles)) -> Result<Replica, StoreError> {
        let files = self.files.copy();
        change(&files);
        Replica::open(files, self.memtable_bytes, self.inline_bytes_max)
    }

    pub fn cut_power(&mut self, dice: &mut Dice) {
        self.files.crash(&mut || dice.below(u64::MAX));
        *self = Replica::open(self.files.clone(), self.memtable_bytes, self.inline_bytes_max).unwrap();
    }

    pub fn run(&mut self, command: &Command) {
        apply(&mut self.store, GROUP, &encode_command(command));
    }

    pub fn checkpoint(&mut self) -> Result<(), StoreError> {
        let Some(job) = self.store.begin_checkpoint() else { return Ok(()) };
        let done = job.run().inspect_err(|_| self.store.abort_checkpoint())?;
        self.store.finish_checkpoint(done);
        Ok(())
    }

    /// Runs one job. Returns whether any was due.
    pub fn merge(&mut self) -> Result<bool, StoreError> {
        let Some(job) = self.store.begin_merge() else { return Ok(false) };
        let done = job.run().inspect_err(|_| self.store.abort_reclaim())?;
        Ok(self.store.finish_reclaim(done).is_none())
    }

    /// Writes a checkpoint, and runs all merges.
    pub fn settle(&mut self) -> Result<(), StoreError> {
        self.checkpoint()?;
        for _ in 0..10_000 {
            if !self.merge()? {
                return Ok(());
            }
        }
        panic!("the merges do not end");
    }

    pub fn remove_history(&mut self) {
        self.run(&Command::Compact { revision: self.store.state(GROUP).revision, shard: None });
        while history::floor(&self.store, GROUP).unwrap().has_garbage() {
            self.run(&Command::Reclaim { events_max: history::RECLAIM_EVENTS_MAX });
        }
    }

    /// Length of the files of rows and values, also of those that only a reader keeps.
    pub fn files_bytes(&self) -> u64 {
        self.run_files().iter().map(|name| self.files.open(name).unwrap().len().unwrap()).sum()
    }

    pub fn run_files(&self) -> Vec<String> {
        self.files.list().unwrap().into_iter().filter(|name| name.starts_with("run-")).collect()
    }
}

pub fn apply(rows: &mut dyn WriteRows, group: GroupId, entry: &[u8]) -> Option<Effect> {
    let position = LogPosition { index: rows.state(group).applied_index + 1, term: 1 };
    keyspace::apply(rows, group, position, entry).unwrap()
}

pub fn scan(
    rows: &dyn ReadRows,
    group: GroupId,
    start: &[u8],
    end: Option<&[u8]>,
) -> Result<Rows, StoreError> {
    let mut found = Vec::new();
    let mut visit = |key: &[u8], row| {
        found.push((key.to_vec(), row));
        true
    };
    rows.scan(group, start, end, &mut visit).map(|()| found)
}

pub fn all_rows(rows: &dyn ReadRows) -> Result<Rows, StoreError> {
    scan(rows, GROUP, &[], None)
}

/// Some keys are long, and some have a zero byte.
pub fn key(number: u64) -> Vec<u8> {
    format!("key/{number:06}{}", ["", "", "\0", "", &"/long".repeat(14)][number as usize % 5]).into_bytes()
}

pub fn put(number: u64, value: Vec<u8>) -> Command {
    put_at(key(number), value)
}

pub fn put_at(key: Vec<u8>, value: Vec<u8>) -> Command {
    Command::Put { key, value, expect: Expect::Anything, lease: None }
}

pub fn txn(then: Vec<TxnOp>) -> Command {
    Command::Txn(Txn { then, ..Txn::default() })
}

pub fn delete(first: u64, count: u64) -> Command {
    txn(vec![TxnOp::delete(Keys::Range(KeyRange { start: key(first), end: Some(key(first + count)) }))])
}
