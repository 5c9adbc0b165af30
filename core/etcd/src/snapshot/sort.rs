//! External merge sort for more records than fit in memory. Sorted runs are appended to a scratch file, then
//! merged.
//!
//! A record in the file is its revision, its sequence number on arrival, its length (8 bytes each, little-endian),
//! and its bytes.

use std::{cmp::Reverse, collections::BinaryHeap, sync::Arc};

use storage::{DiskError, File};

/// Size of the records that are sorted in memory at once.
pub const RUN_BYTES: usize = 16 * 1024 * 1024;
/// Size of all read-ahead buffers during the merge.
pub const MERGE_BYTES: usize = 16 * 1024 * 1024;
/// Smallest and largest read-ahead buffer of one run. The smallest size exceeds the total limit only if the runs
/// have more than 64 GiB together.
const AHEAD_BYTES_MIN: usize = 4 * 1024;
const AHEAD_BYTES_MAX: usize = 256 * 1024;
const HEAD_BYTES: usize = 24;

#[derive(Debug)]
struct Record {
    revision: u64,
    number: u64,
    bytes: Vec<u8>,
}

/// Sorts records by revision. Records of the same revision keep their order.
#[derive(Debug)]
pub struct Sorter {
    scratch: Arc<dyn File>,
    run_bytes: usize,
    waiting: Vec<Record>,
    waiting_bytes: usize,
    added: u64,
    /// End of each run in the scratch file.
    ends: Vec<u64>,
}

impl Sorter {
    /// A sorter without records.
    pub fn new(scratch: Arc<dyn File>) -> Sorter {
        Sorter::with_run(scratch, RUN_BYTES)
    }

    pub(super) fn with_run(scratch: Arc<dyn File>, run_bytes: usize) -> Sorter {
        Sorter { scratch, run_bytes, waiting: Vec::new(), waiting_bytes: 0, added: 0, ends: Vec::new() }
    }

    /// Adds a record.
    pub fn add(&mut self, revision: u64, bytes: Vec<u8>) -> Result<(), DiskError> {
        self.waiting_bytes += bytes.len() + size_of::<Record>();
        self.waiting.push(Record { revision, number: self.added, bytes });
        self.added += 1;
        if self.waiting_bytes >= self.run_bytes { self.write_run() } else { Ok(()) }
    }

    /// Passes all records to `take`, in order.
    pub fn sorted(
        mut self,
        take: &mut dyn FnMut(u64, Vec<u8>) -> Result<(), DiskError>,
    ) -> Result<(), DiskError> {
        if self.ends.is_empty() {
            // The scratch file was not needed, so all records are in memory.
            self.waiting.sort_unstable_by_key(|record| (record.revision, record.number));
            return self.waiting.into_iter().try_for_each(|record| take(record.revision, record.bytes));
        }
        self.write_run()?;
        let ahead = (MERGE_BYTES / self.ends.len()).clamp(AHEAD_BYTES_MIN, AHEAD_BYTES_MAX);
        let begins = [0].into_iter().chain(self.ends.iter().copied());
        let runs = begins.zip(&self.ends).map(|(at, end)| Run {
            at,
            end: *end,
            ahead,
            read: Vec::new(),
            read_at: at,
        });
        let mut runs: Vec<Run> = runs.collect();
        let mut heads = BinaryHeap::new();
        for (number, run) in runs.iter_mut().enumerate() {
            heads.extend(run.head(&*self.scratch)?.map(|head| Reverse((head, number))));
        }
        while let Some(Reverse((Head { revision, .. }, number))) = heads.pop() {
            let run = &mut runs[number];
            take(revision, run.take(&*self.scratch)?)?;
            heads.extend(run.head(&*self.scratch)?.map(|head| Reverse((head, number))));
        }
        Ok(())
    }

    fn write_run(&mut self) -> Result<(), DiskError> {
        if self.waiting.is_empty() {
            return Ok(());
        }
        self.waiting.sort_unstable_by_key(|record| (record.revision, record.number));
        let mut at = self.ends.last().copied().unwrap_or_default();
        let mut bytes = Vec::with_capacity(AHEAD_BYTES_MAX);
        for record in self.waiting.drain(..) {
            for number in [record.revision, record.number, record.bytes.len() as u64] {
                bytes.extend_from_slice(&number.to_le_bytes());
            }
            bytes.extend_from_slice(&record.bytes);
            if bytes.len() >= AHEAD_BYTES_MAX {
                self.scratch.write_at(at, &bytes)?;
                at += bytes.len() as u64;
                bytes.clear();
            }
        }
        self.scratch.write_at(at, &bytes)?;
        self.ends.push(at + bytes.len() as u64);
        self.waiting_bytes = 0;
        Ok(())
    }
}

/// Sort key and length of a record.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
struct Head {
    revision: u64,
    number: u64,
}

/// A run that is being read.
#[derive(Debug)]
struct Run {
    /// Start of the next record, and end of the run.
    at: u64,
    end: u64,
    /// Number of bytes for each read.
    ahead: usize,
    /// The last bytes that were read, and their position.
    read: Vec<u8>,
    read_at: u64,
}

impl Run {
    /// The header of the next record; `None` after the last.
    fn head(&mut self, file: &dyn File) -> Result<Option<Head>, DiskError> {
        if self.at == self.end {
            return Ok(None);
        }
        let [revision, number, _] = self.numbers(file)?;
        Ok(Some(Head { revision, number }))
    }

    /// Reads the next record's bytes.
    fn take(&mut self, file: &dyn File) -> Result<Vec<u8>, DiskError> {
        let [_, _, length] = self.numbers(file)?;
        let (begin, length) = (self.at + HEAD_BYTES as u64, length as usize);
        self.at = begin + length as u64;
        let within = (begin - self.read_at) as usize;
        if let Some(bytes) = self.read.get(within..within + length) {
            return Ok(bytes.to_vec());
        }
        let mut bytes = vec![0; length];
        file.read_at(begin, &mut bytes)?;
        Ok(bytes)
    }

    fn numbers(&mut self, file: &dyn File) -> Result<[u64; 3], DiskError> {
        let read_to = self.read_at + self.read.len() as u64;
        if self.at < self.read_at || self.at + HEAD_BYTES as u64 > read_to {
            let length = ((self.end - self.at) as usize).min(self.ahead);
            self.read.resize(length, 0);
            file.read_at(self.at, &mut self.read)?;
            self.read_at = self.at;
        }
        let within = (self.at - self.read_at) as usize;
        let (numbers, _) = self.read[within..within + HEAD_BYTES].as_chunks::<8>();
        Ok([0, 1, 2].map(|at| u64::from_le_bytes(numbers[at])))
    }
}
