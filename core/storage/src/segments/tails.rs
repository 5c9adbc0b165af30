//! Batches of one group that no checkpoint has written yet.

use std::collections::BTreeMap;

use bytes::Bytes;

use super::Block;

/// Memory of a batch besides its bytes.
const BATCH_OVERHEAD_BYTES: u64 = 96;

/// The ends of a group's files.
#[derive(Clone, Debug, Default)]
pub(crate) struct Tails {
    /// For each file, consecutive batches with their positions.
    files: BTreeMap<u64, Vec<(u64, Bytes)>>,
    bytes: u64,
}

impl Tails {
    pub fn append(&mut self, file: u64, position: u64, batch: Bytes) {
        self.bytes += BATCH_OVERHEAD_BYTES + batch.len() as u64;
        self.files.entry(file).or_default().push((position, batch));
    }

    pub fn merge(&mut self, newer: Tails) {
        self.bytes += newer.bytes;
        for (file, batches) in newer.files {
            self.files.entry(file).or_default().extend(batches);
        }
    }

    /// Approximate memory in bytes.
    pub fn bytes(&self) -> u64 {
        self.bytes
    }

    /// Length of the batches.
    pub fn batch_bytes(&self) -> u64 {
        self.bytes - BATCH_OVERHEAD_BYTES * self.files.values().map(Vec::len).sum::<usize>() as u64
    }

    pub fn files(&self) -> impl Iterator<Item = (u64, &[(u64, Bytes)])> {
        self.files.iter().map(|(file, batches)| (*file, batches.as_slice()))
    }

    /// The batches that begin within a block.
    pub fn of(&self, block: Block) -> impl Iterator<Item = Bytes> {
        let batches = self.files.get(&block.file).map_or(&[][..], Vec::as_slice);
        let first = batches.partition_point(|(position, _)| *position < block.position);
        let within = move |(position, _): &&(u64, Bytes)| position - block.position < u64::from(block.bytes);
        batches[first..].iter().take_while(within).map(|(_, batch)| batch.clone())
    }
}
