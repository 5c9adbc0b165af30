//! The packed history of format 2: rows of the history in runs of blocks, apart from the table `rows`.
//!
//! Old versions are ordered by key, but are written and removed in the order of revisions. In a single tree, each of
//! them would change a page of its own. Here a checkpoint adds versions to the newest **run** only, and compaction
//! removes them from the oldest. A run is a sorted sequence of [blocks](super::block). Events are ordered by revision, so a
//! group needs only one run for them.
//!
//! Invariant: a row of the history is in one run, or in the table `rows`, where format 1 has it. Readers merge these
//! sources, so snapshots and state hashes do not depend on the format. See `docs/internals/state-format.md`.

mod read;
mod write;

use redb::TableDefinition;
use types::{GroupId, limits::RESERVED_KEY_PREFIX, rows::RaftRow};

use super::block::{RunId, key_of_block};
use crate::{
    StoreError,
    store::{
        engine::corrupt,
        format::{checksum, u64_at},
    },
};

pub(super) use self::{
    read::Packed,
    write::{Appender, Packer},
};

/// Table from a run and the last key of a block to the block.
pub(super) const BLOCKS: TableDefinition<'_, &[u8], &[u8]> = TableDefinition::new("blocks");
/// Table from a group to its runs of versions.
pub(super) const RUNS: TableDefinition<'_, u64, &[u8]> = TableDefinition::new("runs");

/// Whether a key of the history belongs to an event.
pub(super) fn is_event_key(key: &[u8]) -> bool {
    key.get(RESERVED_KEY_PREFIX.len()) == Some(&(RaftRow::Event as u8))
}

/// A run of one group.
#[derive(Clone, Copy, Debug)]
struct Run {
    group: GroupId,
    /// 0 for the events. Otherwise no version in the run was replaced before this revision.
    number: u64,
}

impl Run {
    fn events(group: GroupId) -> Run {
        Run { group, number: 0 }
    }

    fn id(self) -> RunId {
        (u128::from(self.group.0) << 64 | u128::from(self.number)).to_be_bytes()
    }

    /// The key in [`BLOCKS`] of a block that ends with `last`.
    fn key(self, last: &[u8]) -> Vec<u8> {
        key_of_block(self.id(), last)
    }

    /// A key after all blocks of the run.
    fn end(self) -> Vec<u8> {
        self.key(&[0xff; RESERVED_KEY_PREFIX.len() + 1])
    }
}

/// A run of versions in the table [`RUNS`]. Invariant: it has rows.
#[derive(Clone, Copy, Debug)]
struct RunEntry {
    number: u64,
    rows: u64,
}

/// Encodes a group's runs, the oldest first.
fn encode_runs(group: GroupId, runs: &[RunEntry]) -> Vec<u8> {
    let mut bytes: Vec<u8> =
        runs.iter().flat_map(|run| [run.number, run.rows]).flat_map(u64::to_le_bytes).collect();
    bytes.extend_from_slice(&checksum(&group.0.to_be_bytes(), &bytes).to_le_bytes());
    bytes
}

/// The reverse of [`encode_runs`].
fn decode_runs(group: GroupId, bytes: &[u8]) -> Result<Vec<RunEntry>, StoreError> {
    let (runs, stored) = bytes.as_chunks::<16>();
    if checksum(&group.0.to_be_bytes(), runs.as_flattened()).to_le_bytes() != stored {
        return Err(corrupt(format!("runs of group {group}: their checksum does not match")));
    }
    Ok(runs.iter().map(|run| RunEntry { number: u64_at(run, 0), rows: u64_at(run, 8) }).collect())
}
