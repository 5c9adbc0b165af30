//! Whether the nodes have room for new shards of a keyspace, for a reshard or a restore.

use std::{collections::BTreeMap, time::Duration};

use indicatif::HumanBytes;
use keyspace::idempotency::KEY_DISK_BYTES;
use quorate_api::reshard::{ReplicaSize, ReshardState};
use types::Contract;

/// Approximate disk space of a key, besides its name and its value.
const ROW_DISK_BYTES: u64 = 128;
/// Rows, and bytes, that a reshard copies in a second beside clients, on three nodes that share two processors.
const COPIED_PER_S: (u64, u64) = (15_000, 50 * 1024 * 1024);

/// The data of a keyspace.
#[derive(Clone, Copy, Debug)]
pub struct CopySize {
    /// Number of its keys.
    pub keys: u64,
    /// Size of its keys, values and records of streams.
    pub bytes: u64,
    /// Number of different idempotency records.
    pub records: u64,
}

impl CopySize {
    /// A rough estimate of the time of a copy into the shards of a contract.
    pub fn copy_time(self, contract: Contract) -> Duration {
        let rows = self.keys + self.records * u64::from(contract.shards);
        Duration::from_secs((rows / COPIED_PER_S.0).max(self.bytes / COPIED_PER_S.1) + 1)
    }
}

/// The nodes' facts about one keyspace, which need not exist.
#[derive(Debug)]
pub struct Capacity {
    /// The response of each node that has responded.
    pub states: BTreeMap<u64, ReshardState>,
    /// The other nodes.
    pub silent: Vec<u64>,
}

impl Capacity {
    /// The newest replica of each shard.
    pub fn shards(&self) -> Vec<&ReplicaSize> {
        let mut replicas = Vec::from_iter(self.states.values().flat_map(|state| &state.replicas));
        replicas.sort_by_key(|replica| (replica.shard, std::cmp::Reverse(replica.revision)));
        replicas.dedup_by_key(|replica| replica.shard);
        replicas
    }

    /// A lower and an upper bound of the keyspace's size. Shards may have copies of the same idempotency records.
    pub fn size(&self) -> (CopySize, CopySize) {
        let shards = self.shards();
        let (keys, bytes) = (shards.iter().map(|it| it.keys).sum(), shards.iter().map(|it| it.bytes).sum());
        let records = || shards.iter().map(|shard| shard.idempotency_keys);
        let least = CopySize { keys, bytes, records: records().max().unwrap_or(0) };
        (least, CopySize { records: records().sum(), ..least })
    }

    /// The approximate disk space that the new shards take on each node.
    pub fn disk_bytes(&self, size: CopySize, contract: Contract) -> u64 {
        let shards = u64::from(contract.shards);
        let whole = size.bytes + size.keys * ROW_DISK_BYTES + size.records * KEY_DISK_BYTES * shards;
        let nodes = (self.states.len() + self.silent.len()) as u64;
        let replicas = contract.replicas.filter(|_| contract.is_placed()).map_or(nodes, u64::from).min(nodes);
        whole.div_ceil(shards) * (shards * replicas).div_ceil(nodes)
    }

    /// The nodes that may get new shards.
    pub fn hosts(&self, contract: Contract) -> impl Iterator<Item = &ReshardState> {
        let is_anywhere = contract.is_placed() || self.shards().is_empty();
        self.states.values().filter(move |state| is_anywhere || !state.replicas.is_empty())
    }

    /// The least spare disk space of a node that may get new shards.
    pub fn spare_bytes(&self, contract: Contract) -> Option<u64> {
        self.hosts(contract).filter_map(|state| state.spare_bytes).min()
    }

    /// A sentence about the node that accepts appends now, and would refuse them first beside the new shards.
    pub fn refused_appends(&self, size: CopySize, contract: Contract) -> Option<String> {
        let needed = self.disk_bytes(size, contract);
        let spares = self.hosts(contract).filter_map(|state| Some((state.append_spare_bytes?, state.node)));
        let (spare, node) = spares.filter(|(spare, _)| (1..needed).contains(spare)).min()?;
        let (needed, spare) = (HumanBytes(needed), HumanBytes(spare));
        Some(format!(
            "the new shards need at least {needed} on each node, and node {node} refuses appends and jobs after {spare}"
        ))
    }

    /// A sentence about the node with the least space, if the new shards do not fit there.
    pub fn lack_of_space(&self, size: CopySize, contract: Contract) -> Option<String> {
        let needed = self.disk_bytes(size, contract);
        let spares = self.hosts(contract).filter_map(|state| Some((state.spare_bytes?, state.node)));
        let (spare, node) = spares.min().filter(|(spare, _)| *spare < needed)?;
        let (needed, spare) = (HumanBytes(needed), HumanBytes(spare));
        Some(format!(
            "the new shards need at least {needed} on each node, and node {node} has only {spare} to spare beyond its disk's reserve"
        ))
    }

    /// The lowest limit of idempotency keys that a node's configuration sets.
    pub fn records_max(&self) -> Option<u64> {
        self.states.values().filter_map(|state| state.idempotency_keys_max).min()
    }

    /// A sentence about that limit, if a new shard gets this many keys, and would forget some.
    pub fn excess_of_records(&self, records: u64) -> Option<String> {
        let most = self.records_max()?;
        (most < records).then(|| {
            format!("each new shard gets at least {records} idempotency keys, and limits.idempotency_keys_max is {most}")
        })
    }
}
