//! The bytes that each kind of a group's state takes on disk. Each job keeps them current.

use std::{iter::Sum, ops::Add};

use types::{GroupId, limits::is_history_key, rows::RaftRow};

use super::{
    Store,
    engine::corrupt,
    format::{checksum, u64_at},
    memtable::Memtable,
};
use crate::{
    StoreError,
    segments::{Block, is_stream_key},
};

/// Bytes that a row outside the history counts besides its key and value.
const ROW_BYTES: u64 = 64;

const IDEMPOTENCY_KINDS: [RaftRow; 4] =
    [RaftRow::IdempotencyKey, RaftRow::IdempotencyOrder, RaftRow::AutomaticKeyOrder, RaftRow::OutcomeChunk];

/// Sizes of stored rows, without the unused space of their pages. All fields are in bytes.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct DiskUsage {
    /// Keys with their values, and all records that no other field counts.
    pub data_bytes: u64,
    /// Events and old versions.
    pub history_bytes: u64,
    /// Remembered idempotency keys.
    pub idempotency_bytes: u64,
    /// The index, groups and producers of streams.
    pub stream_row_bytes: u64,
    /// The records of streams, which are in files of their own.
    pub segment_bytes: u64,
}

impl DiskUsage {
    /// The part that is in the state file or in runs.
    pub fn state_file_bytes(&self) -> u64 {
        self.data_bytes + self.history_bytes + self.idempotency_bytes + self.stream_row_bytes
    }

    /// The rows and the records of streams.
    pub fn streams_bytes(&self) -> u64 {
        self.stream_row_bytes + self.segment_bytes
    }

    /// Counts a new row with `sign` 1, and a removed row with -1.
    pub(super) fn count(&mut self, sign: i64, key: &[u8], value_bytes: u64, inline: &[u8]) {
        let add = |sum: &mut u64, bytes: u64| *sum = sum.wrapping_add_signed(sign * bytes.cast_signed());
        let bytes = key.len() as u64 + value_bytes;
        if is_history_key(key) {
            return add(&mut self.history_bytes, bytes);
        }
        let sum = if is_stream_key(key) {
            add(
                &mut self.segment_bytes,
                Block::of_row(key, inline).map_or(0, |(block, _)| block.bytes.into()),
            );
            &mut self.stream_row_bytes
        } else if IDEMPOTENCY_KINDS.iter().any(|kind| kind.suffix(key).is_some()) {
            &mut self.idempotency_bytes
        } else {
            &mut self.data_bytes
        };
        add(sum, bytes + ROW_BYTES);
    }

    pub(super) fn encode(self, group: GroupId) -> Vec<u8> {
        let mut bytes = self.fields().map(u64::to_le_bytes).concat();
        bytes.extend_from_slice(&checksum(&group.0.to_be_bytes(), &bytes).to_le_bytes());
        bytes
    }

    pub(super) fn decode(group: GroupId, stored: &[u8]) -> Result<DiskUsage, StoreError> {
        let usage =
            stored.first_chunk::<40>().map(|fields| DiskUsage::from_fields(|at| u64_at(fields, 8 * at)));
        usage
            .filter(|usage| usage.encode(group) == stored)
            .ok_or_else(|| corrupt(format!("usage of group {group}: its checksum does not match")))
    }

    fn fields(self) -> [u64; 5] {
        [
            self.data_bytes,
            self.history_bytes,
            self.idempotency_bytes,
            self.stream_row_bytes,
            self.segment_bytes,
        ]
    }

    fn from_fields(field: impl Fn(usize) -> u64) -> DiskUsage {
        let [data_bytes, history_bytes, idempotency_bytes, stream_row_bytes, segment_bytes] =
            std::array::from_fn(field);
        DiskUsage { data_bytes, history_bytes, idempotency_bytes, stream_row_bytes, segment_bytes }
    }
}

impl Store {
    /// The size of a group's rows and batches at the last checkpoint, plus the bytes that it has written since. Removed
    /// data other than the history therefore counts until the next checkpoint.
    pub fn stored_bytes(&self, group: GroupId) -> u64 {
        let usage = self.usage_of(group);
        let written_bytes: u64 = self.memtables_of(group).map(|memtable| memtable.payload_bytes(group)).sum();
        let changes = self.memtables_of(group).filter_map(|memtable| memtable.groups.get(&group));
        (usage.state_file_bytes() + usage.segment_bytes + written_bytes)
            .saturating_sub(changes.map(|own| own.history_removed_bytes).sum())
    }

    /// The present size of a group's events and old versions.
    pub fn history_bytes(&self, group: GroupId) -> u64 {
        let changes = self.memtables_of(group).filter_map(|memtable| memtable.groups.get(&group));
        self.usage_of(group).history_bytes.saturating_add_signed(changes.map(|own| own.history_growth).sum())
    }

    /// The part of a group's [`DiskUsage::data_bytes`] that is not its clients' keys and values.
    pub fn overhead_bytes(&self, group: GroupId) -> u64 {
        let state = self.checkpointed(group);
        self.usage_of(group).data_bytes.saturating_sub(state.bytes + state.keys * ROW_BYTES)
    }

    /// The sizes of a group at the last checkpoint.
    pub fn usage_of(&self, group: GroupId) -> DiskUsage {
        self.usage().get(&group).copied().unwrap_or_default()
    }

    fn memtables_of(&self, group: GroupId) -> impl Iterator<Item = &Memtable> {
        self.frozen(group).into_iter().chain([&self.active])
    }
}

impl Add for DiskUsage {
    type Output = DiskUsage;

    fn add(self, other: DiskUsage) -> DiskUsage {
        DiskUsage::from_fields(|at| self.fields()[at].wrapping_add(other.fields()[at]))
    }
}

impl Sum for DiskUsage {
    fn sum<I: Iterator<Item = DiskUsage>>(all: I) -> DiskUsage {
        all.fold(DiskUsage::default(), Add::add)
    }
}
