//! The list of the Raft groups that a node leads, which is part of its heartbeats.

use bytes::Bytes;
use prost::Message;
use types::{GroupId, limits::GROUPS_MAX};

/// Longest encoded list: three numbers of up to 10 bytes for each group, with room for twice a cluster's groups.
const LIST_BYTES_MAX: usize = 60 * GROUPS_MAX as usize;

/// A node's leader list, and its knowledge of the receiver's list.
#[derive(Clone, PartialEq, prost::Message)]
pub struct LeaderList {
    /// Identifies the content of the sender's list; 0 for the empty list.
    #[prost(fixed64, tag = "1")]
    pub hash: u64,
    /// The [encoded](encode) list. It is omitted once the receiver has returned its hash.
    #[prost(bytes = "bytes", optional, tag = "2")]
    pub groups: Option<Bytes>,
    /// The hash of the receiver's list that the sender has.
    #[prost(fixed64, tag = "3")]
    pub known_hash: u64,
    /// Whether a recent heartbeat of the receiver has confirmed that list.
    #[prost(bool, tag = "4")]
    pub hears_receiver: bool,
}

/// One item of a leader list.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct LedGroup {
    /// The Raft group.
    pub group: GroupId,
    /// The term in which the node leads it.
    pub term: u64,
    /// The leader's commit index when it made the list.
    pub commit_index: u64,
}

#[derive(prost::Message)]
struct Numbers {
    #[prost(uint64, repeated, tag = "1")]
    numbers: Vec<u64>,
}

/// Encodes a list whose groups are in ascending order.
pub fn encode(list: &[LedGroup]) -> Bytes {
    let numbers = list.iter().flat_map(|led| [led.group.0, led.term, led.commit_index]).collect();
    Numbers { numbers }.encode_to_vec().into()
}

/// Decodes a list; `None` if it is invalid, too long or out of order.
pub fn decode(bytes: &[u8]) -> Option<Vec<LedGroup>> {
    if bytes.len() > LIST_BYTES_MAX {
        return None;
    }
    let Numbers { numbers } = Numbers::decode(bytes).ok()?;
    let (items, []) = numbers.as_chunks::<3>() else { return None };
    let led =
        |&[group, term, commit_index]: &[u64; 3]| LedGroup { group: GroupId(group), term, commit_index };
    items.is_sorted_by(|first, second| first[0] < second[0]).then(|| items.iter().map(led).collect())
}
