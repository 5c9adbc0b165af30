//! Identifiers. Each has a newtype, so that a node cannot be passed where a group is expected.

use std::{fmt, str::FromStr};

use serde::{Deserialize, Serialize};

use crate::limits::SHARDS_MAX;

/// A member of the cluster, numbered from 0. Fixed for the life of its data directory. The number of a removed node
/// can be used again.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(transparent)]
pub struct NodeId(pub u64);

impl fmt::Display for NodeId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}", self.0)
    }
}

/// One Raft group: [`GroupId::META`], or one shard of one keyspace. Never 0.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(transparent)]
pub struct GroupId(pub u64);

/// Bit that distinguishes the provisional log of a shard from the shard. Part of the format on disk.
const PROVISIONAL_BIT: u64 = 1 << 62;

impl GroupId {
    /// The group with the cluster's own records: the keyspaces and their contracts.
    pub const META: GroupId = GroupId(1);

    /// The group of a keyspace's first shard, given the revision (from 1) of the meta group that created the keyspace.
    /// The groups of its other shards follow it. Each group number is used only once, and never for the meta
    /// group.
    pub fn of_keyspace(create_revision: u64) -> GroupId {
        GroupId(create_revision.saturating_mul(u64::from(SHARDS_MAX)))
    }

    /// The revision of the meta group that created the keyspace of this group.
    pub fn create_revision(self) -> u64 {
        (self.0 & !PROVISIONAL_BIT) / u64::from(SHARDS_MAX)
    }

    /// The group under which each node stores the provisional writes of this shard.
    pub fn provisional_log(self) -> GroupId {
        GroupId(self.0 | PROVISIONAL_BIT)
    }

    /// The shard whose provisional log this group is; `None` for any other group.
    pub fn provisional_log_of(self) -> Option<GroupId> {
        (self.0 & PROVISIONAL_BIT != 0).then_some(GroupId(self.0 & !PROVISIONAL_BIT))
    }

    /// The number of this group's shard in its keyspace; `None` for the meta group.
    pub fn shard_number(self) -> Option<u32> {
        (self != GroupId::META).then_some((self.0 % u64::from(SHARDS_MAX)) as u32)
    }

    /// The group of a keyspace's shard. `self` is the group of the first shard.
    pub fn shard(self, number: u32) -> GroupId {
        assert!(number < SHARDS_MAX, "shard {number} of a keyspace");
        GroupId(self.0.saturating_add(u64::from(number)))
    }
}

impl fmt::Display for GroupId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}", self.0)
    }
}

/// Identifier of a cluster. Nodes reject nodes and files of other clusters.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct ClusterId(pub [u8; 16]);

impl fmt::Display for ClusterId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.iter().try_for_each(|byte| write!(f, "{byte:02x}"))
    }
}

impl fmt::Debug for ClusterId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "ClusterId({self})")
    }
}

/// Error for text that is not 32 hexadecimal digits.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("a cluster id is 32 hexadecimal digits")]
pub struct ClusterIdError;

impl FromStr for ClusterId {
    type Err = ClusterIdError;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        if text.len() != 32 || !text.bytes().all(|b| b.is_ascii_hexdigit()) {
            return Err(ClusterIdError);
        }
        let mut id = [0; 16];
        for (i, byte) in id.iter_mut().enumerate() {
            *byte = u8::from_str_radix(&text[2 * i..2 * i + 2], 16).map_err(|_| ClusterIdError)?;
        }
        Ok(ClusterId(id))
    }
}
