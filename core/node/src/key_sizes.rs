//! The search for the largest keys of a keyspace, in this node's replicas.
//!
//! A scan proceeds in steps of bounded cost, and holds nothing of the store between them. It measures each key that
//! exists throughout the scan, with the size that the key has when the scan passes it.

use keyspace::program::{self, Journal, PageId};
use leaderless::{ReplicaFailure, beside};
use paxos::Register;
use storage::{ReadRows, StoreError};
use types::{Contract, ErrorCode, GroupId, Problem, contract::Replication, limits::RESERVED_KEY_PREFIX};

use crate::leaderless::ReadOnlyRows;

/// Number of keys that a scan keeps.
pub const KEYS_KEPT: usize = 64;
/// Cost after which a step ends. A row costs 1, and 1 more for each KiB of its value that is read.
const STEP_COST: u64 = 1_000;
/// Cost of finding a row.
const SEEK_COST: u64 = 8;

/// A key with the size of its value.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct KeySize {
    /// The key.
    pub key: Vec<u8>,
    /// Its shard.
    pub shard: u32,
    /// Bytes of the stored value, or of all pages of a Redis collection.
    pub bytes: u64,
}

/// The state of a scan.
#[derive(Debug, Default)]
pub struct SizeScan {
    /// The largest keys so far, the largest first.
    pub largest: Vec<KeySize>,
    /// Number of keys that were measured.
    pub keys: u64,
    /// Cost of all steps.
    pub cost: u64,
    /// Whether all shards were scanned.
    pub is_done: bool,
    only_key: Option<Vec<u8>>,
    shard: u32,
    /// The position at which the shard's scan continues.
    from: Option<Vec<u8>>,
    /// The collection that is being measured, with its next page.
    collection: Option<(KeySize, PageId)>,
    /// Cost at which the current step ends.
    step_end: u64,
}

impl SizeScan {
    /// A scan that measures only this key.
    pub fn of_key(key: Vec<u8>) -> SizeScan {
        SizeScan { only_key: Some(key), ..SizeScan::default() }
    }

    /// Makes a step. `group_of` returns the group of a shard, or `None` if other nodes hold the shard.
    pub(crate) fn step(
        &mut self,
        rows: &dyn ReadRows,
        contract: &Contract,
        group_of: &dyn Fn(u32) -> Result<Option<GroupId>, Problem>,
    ) -> Result<(), Problem> {
        self.step_end = self.cost + STEP_COST;
        let only_shard = self.only_key.as_ref().map(|key| contract.sharding().shard_of(key));
        while self.shard < contract.shards && self.spend(SEEK_COST) {
            let group = group_of(self.shard)?.filter(|_| only_shard.is_none_or(|only| only == self.shard));
            let next = match (group, contract.replication) {
                (None, _) => Ok(None),
                (Some(group), Replication::Raft) => self.scan_raft(rows, group),
                (Some(group), Replication::Paxos) => self.scan_paxos(rows, group),
                (Some(group), Replication::Leaderless) => self.scan_leaderless(rows, group),
            };
            self.from = next.map_err(|error| {
                Problem::not_applied(ErrorCode::Corrupt, error.to_string(), "ask another node")
            })?;
            self.shard += u32::from(self.from.is_none());
        }
        self.is_done = self.shard >= contract.shards;
        Ok(())
    }

    /// Adds a cost, and returns whether the step continues.
    fn spend(&mut self, cost: u64) -> bool {
        self.cost += cost;
        self.cost < self.step_end
    }

    fn offer(&mut self, key: &[u8], bytes: u64) {
        self.keys += 1;
        if self.largest.get(KEYS_KEPT - 1).is_none_or(|last| last.bytes < bytes) {
            self.largest.truncate(KEYS_KEPT - 1);
            let place = self.largest.partition_point(|kept| kept.bytes >= bytes);
            self.largest.insert(place, KeySize { key: key.to_vec(), shard: self.shard, bytes });
        }
    }

    /// The remaining range of a shard whose rows have the clients' keys.
    fn range(&self) -> (Vec<u8>, Vec<u8>) {
        let start = self.from.as_ref().or(self.only_key.as_ref()).cloned().unwrap_or_default();
        (start, self.only_key.as_deref().map_or_else(|| RESERVED_KEY_PREFIX.to_vec(), after))
    }

    /// Scans up to the next collection, or scans that collection. Returns the next position.
    fn scan_raft(&mut self, rows: &dyn ReadRows, group: GroupId) -> Result<Option<Vec<u8>>, StoreError> {
        let (start, end) = self.range();
        if let Some((mut size, page)) = self.collection.take() {
            let next = program::visit_page_sizes(rows, group, page, &mut |bytes| {
                size.bytes += bytes;
                self.spend(cost_of(bytes))
            })?;
            match next {
                Some(page) => self.collection = Some((size, page)),
                None => self.offer(&size.key, size.bytes),
            }
            return Ok((start < end || next.is_some()).then_some(start));
        }
        let (has_collections, mut next) = (program::totals(rows, group)?.collections > 0, Ok(None));
        rows.scan_meta(group, &start, Some(&end), &mut |key, meta| {
            let mut collection = Ok(None);
            if has_collections && Journal::is_length_of_head(meta.value_bytes) {
                self.cost += SEEK_COST;
                collection = program::record(rows, group, key).map(|record| record.collection);
            }
            next = collection.map(|collection| {
                let Some(collection) = collection else {
                    self.offer(key, meta.value_bytes);
                    return self.pause_after(key, 1);
                };
                let size = KeySize { key: key.to_vec(), shard: self.shard, bytes: 0 };
                self.collection = Some((size, PageId { collection, number: 0 }));
                Some(after(key))
            });
            matches!(next, Ok(None))
        })?;
        next
    }

    fn scan_paxos(&mut self, rows: &dyn ReadRows, group: GroupId) -> Result<Option<Vec<u8>>, StoreError> {
        let ((start, end), mut next) = (self.range(), Ok(None));
        rows.scan(group, &start, Some(&end), &mut |key, row| {
            let cost = cost_of(row.value.len() as u64);
            next = Register::decode(row.value.into()).map(|register| {
                if let Some(row) = register.row() {
                    self.offer(key, row.value.len() as u64);
                }
                self.pause_after(key, cost)
            });
            matches!(next, Ok(None))
        })?;
        next.map_err(|error| corrupt(group, error.to_string()))
    }

    fn scan_leaderless(
        &mut self,
        rows: &dyn ReadRows,
        group: GroupId,
    ) -> Result<Option<Vec<u8>>, StoreError> {
        let (replica, from, only_key) =
            (ReadOnlyRows { rows, group }, self.from.take(), self.only_key.clone());
        let next = beside::sizes(&replica, from, only_key.as_deref(), &mut |key, size, row_bytes| {
            if let Some(bytes) = size {
                self.offer(key, bytes);
            }
            self.spend(cost_of(row_bytes)) || only_key.is_some()
        });
        next.map_err(|failure| match failure {
            ReplicaFailure::Rows(error) => error,
            ReplicaFailure::Corrupt { .. } => corrupt(group, failure.to_string()),
        })
    }

    /// Adds the cost of a key. Returns the next position if the step ends, and further keys may follow.
    fn pause_after(&mut self, key: &[u8], cost: u64) -> Option<Vec<u8>> {
        (!self.spend(cost) && self.only_key.is_none()).then(|| after(key))
    }
}

fn cost_of(read_bytes: u64) -> u64 {
    1 + read_bytes / 1024
}

fn after(key: &[u8]) -> Vec<u8> {
    [key, &[0]].concat()
}

fn corrupt(group: GroupId, reason: String) -> StoreError {
    StoreError::Corrupt { file: format!("the state of group {group}"), reason }
}
