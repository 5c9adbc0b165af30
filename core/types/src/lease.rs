//! The name of a lease.

use std::{fmt, str::FromStr};

use serde::{Deserialize, Deserializer, Serialize, Serializer, de::Error as _};

/// Lowest lease id that the store chooses. Ids that clients choose below it never collide with those.
pub const CHOSEN_LEASES_END: u64 = 1 << 62;

/// Largest lease id: etcd's clients have 63 bits for it. Clients may choose any id up to it, since ids that are
/// migrated from etcd can be anywhere below it.
pub const LEASE_ID_MAX: u64 = i64::MAX as u64;

/// First bits of the leases that the Redis API grants as expiries. They end with their key.
pub const EXPIRY_PREFIX: u64 = 0x3ed16;
/// First bits of such leases from before cluster version 2. The Redis API revokes them after it has deleted their key.
pub const OLD_EXPIRY_PREFIX: u64 = 0x3ed15;
/// Number of the remaining, random bits.
pub const EXPIRY_BITS: u32 = 44;

/// Id of a lease in a keyspace. Never 0. Its text form is hexadecimal, as in the keys of locks.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct LeaseId(pub u64);

impl LeaseId {
    /// The home of the lease: the shard that measures its time.
    pub fn shard(self, shards: u32) -> u32 {
        (self.0 % u64::from(shards.max(1))) as u32
    }

    /// The id of a lease that a shard grants in the entry at this index. The shard has never granted it before, and
    /// the lease belongs to that shard. If a client already chose the id, the grant is rejected, and the next entry
    /// has another id. `None` after the last id, which no log reaches.
    pub fn granted(index: u64, shard: u32, shards: u32) -> Option<LeaseId> {
        let shards = u64::from(shards.max(1));
        let first = CHOSEN_LEASES_END.div_ceil(shards);
        let number = first.checked_add(index)?.checked_mul(shards)?.checked_add(u64::from(shard))?;
        (number <= LEASE_ID_MAX).then_some(LeaseId(number))
    }
}

impl fmt::Display for LeaseId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:x}", self.0)
    }
}

/// Error for text that is not a lease id.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error(
    "a lease ID has 1 to 16 lower-case hexadecimal digits without leading zeros, and is at most 7fffffffffffffff"
)]
pub struct LeaseIdError;

impl FromStr for LeaseId {
    type Err = LeaseIdError;

    /// Each lease has only one valid text, since the key of a lock contains it.
    fn from_str(text: &str) -> Result<LeaseId, LeaseIdError> {
        let digit = |byte: u8| byte.is_ascii_digit() || (b'a'..=b'f').contains(&byte);
        let canonical = (1..=16).contains(&text.len()) && text.bytes().all(digit) && !text.starts_with('0');
        let number = if canonical { u64::from_str_radix(text, 16).ok() } else { None };
        number.filter(|number| *number <= LEASE_ID_MAX).map(LeaseId).ok_or(LeaseIdError)
    }
}

impl Serialize for LeaseId {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_str(self)
    }
}

impl<'de> Deserialize<'de> for LeaseId {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<LeaseId, D::Error> {
        let text = String::deserialize(deserializer)?;
        text.parse().map_err(D::Error::custom)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_lease_has_one_spelling() {
        for number in [1, 10, 0xabc, CHOSEN_LEASES_END, i64::MAX as u64] {
            assert_eq!(LeaseId(number).to_string().parse(), Ok(LeaseId(number)));
        }
        for text in ["", "0", "01", "A", "+1", "0x1", "g", "8000000000000000", "11111111111111111", " 1"] {
            assert_eq!(text.parse::<LeaseId>(), Err(LeaseIdError), "{text:?}");
        }
    }

    #[test]
    fn a_lease_belongs_to_the_shard_that_granted_it() {
        for (index, shard, shards) in [(1, 0, 1), (1, 0, 2), (1, 1, 2), (7, 41, 64), (1 << 50, 63, 64)] {
            let lease = LeaseId::granted(index, shard, shards).unwrap();
            assert_eq!(lease.shard(shards), shard);
            assert!(lease.0 >= CHOSEN_LEASES_END, "{lease}");
            assert_ne!(LeaseId::granted(index + 1, shard, shards), Some(lease));
        }
        assert_eq!(LeaseId::granted(u64::MAX, 0, 1), None);
    }
}
