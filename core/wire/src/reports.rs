//! The reports in a node's heartbeat: its progress in a change of the nodes, and its replicas of placed shards.

use bytes::{BufMut, Bytes};
use types::{GroupId, ReplicaId, topology::ReplicaReport};

/// Length of one replica in [`WireStorage::replicas`], in bytes.
const REPLICA_BYTES: usize = 33;

/// The fields of a [`types::topology::NodeReport`].
#[derive(Clone, Copy, PartialEq, prost::Message)]
#[allow(missing_docs, reason = "`NodeReport` documents the fields")]
pub struct WireReport {
    #[prost(uint64, tag = "1")]
    pub revision: u64,
    #[prost(uint32, tag = "2")]
    pub groups: u32,
    #[prost(uint32, tag = "3")]
    pub groups_caught_up: u32,
    #[prost(uint32, tag = "4")]
    pub groups_settled: u32,
    #[prost(uint64, tag = "5")]
    pub missing_bytes: u64,
    #[prost(bool, tag = "6")]
    pub is_pacing: bool,
    #[prost(bool, tag = "7")]
    pub has_handed_over: bool,
    #[prost(bool, tag = "8")]
    pub is_drained: bool,
}

/// The fields of a [`types::topology::StorageReport`].
#[derive(Clone, PartialEq, prost::Message)]
pub struct WireStorage {
    /// Size of the disk.
    #[prost(uint64, tag = "1")]
    pub capacity_bytes: u64,
    /// The unused part of that size.
    #[prost(uint64, tag = "2")]
    pub free_bytes: u64,
    /// The result of [`encode_replicas`]. If it is absent, the receiver keeps the previous list.
    #[prost(bytes = "bytes", optional, tag = "3")]
    pub replicas: Option<Bytes>,
    /// The free space that writes need. Tag 4 is retired.
    #[prost(uint64, tag = "5")]
    pub required_bytes: u64,
    /// Whether appends to streams lack space.
    #[prost(bool, tag = "6")]
    pub refuses_appends: bool,
    /// The groups whose snapshots lack space.
    #[prost(uint64, repeated, tag = "7")]
    pub refused_snapshots: Vec<u64>,
}

/// Encodes each replica as its group, member, revision and size (8 bytes each, little-endian), and a byte of flags.
pub fn encode_replicas(replicas: &[ReplicaReport]) -> Bytes {
    let mut bytes = Vec::with_capacity(replicas.len() * REPLICA_BYTES);
    for replica in replicas {
        for number in [replica.group.0, replica.member.0, replica.revision, replica.bytes] {
            bytes.put_u64_le(number);
        }
        let flags = [replica.is_caught_up, replica.is_settled, replica.is_drained, replica.is_erased];
        bytes.push(flags.into_iter().rev().fold(0, |bits, flag| (bits << 1) | u8::from(flag)));
    }
    bytes.into()
}

/// The inverse of [`encode_replicas`]. `None` if a replica is truncated, or the groups do not ascend.
pub fn decode_replicas(bytes: &[u8]) -> Option<Vec<ReplicaReport>> {
    let (items, []) = bytes.as_chunks::<REPLICA_BYTES>() else { return None };
    let decode = |item: &[u8; REPLICA_BYTES]| {
        let (numbers, flags) = item.as_chunks::<8>();
        let [group, member, revision, bytes] = std::array::from_fn(|at| u64::from_le_bytes(numbers[at]));
        let [is_caught_up, is_settled, is_drained, is_erased] =
            [1, 2, 4, 8].map(|bit: u8| flags[0] & bit != 0);
        let (group, member) = (GroupId(group), ReplicaId(member));
        ReplicaReport { group, member, revision, bytes, is_caught_up, is_settled, is_drained, is_erased }
    };
    let replicas: Vec<ReplicaReport> = items.iter().map(decode).collect();
    replicas.is_sorted_by(|first, second| first.group < second.group).then_some(replicas)
}
