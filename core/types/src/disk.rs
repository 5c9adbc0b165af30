//! Identity of the disk that a node runs on, and the number of its starts there.
//!
//! A node number alone does not say whether votes and acknowledgements are still remembered: a node that lost its
//! disk has the same number.

use std::{fmt, str::FromStr};

use serde::{Deserialize, Serialize};

/// Identifier of a data directory's contents, drawn at random when the directory is first used.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct DiskId(pub [u8; 16]);

impl fmt::Display for DiskId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.iter().try_for_each(|byte| write!(f, "{byte:02x}"))
    }
}

impl fmt::Debug for DiskId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "DiskId({self})")
    }
}

/// Error for text that is not 32 hexadecimal digits.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("a disk id is 32 hexadecimal digits")]
pub struct DiskIdError;

impl FromStr for DiskId {
    type Err = DiskIdError;

    fn from_str(text: &str) -> Result<DiskId, DiskIdError> {
        text.parse().map(|id: crate::ClusterId| DiskId(id.0)).map_err(|_| DiskIdError)
    }
}

impl Serialize for DiskId {
    fn serialize<S: serde::Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_str(self)
    }
}

impl<'de> Deserialize<'de> for DiskId {
    fn deserialize<D: serde::Deserializer<'de>>(deserializer: D) -> Result<DiskId, D::Error> {
        String::deserialize(deserializer)?.parse().map_err(serde::de::Error::custom)
    }
}

/// Number of earlier starts that a disk remembers. A peer that knows one of them can distinguish the disk from a
/// copy.
pub const STARTS_KEPT: usize = 16;

/// One start of a node, as its peers remember it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct KnownStart {
    /// The disk of the start.
    pub disk: DiskId,
    /// Number of starts on that disk, including this one.
    pub count: u64,
    /// Random number of this start.
    pub boot: u64,
}

/// The disk's own record of its starts.
///
/// Invariant: `boots` is not empty, and has at most [`STARTS_KEPT`] numbers and at most `count`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct StartHistory {
    disk: DiskId,
    count: u64,
    /// Random numbers of the starts, the last start first.
    boots: Vec<u64>,
}

/// Contradiction between a remembered start and the disk's record.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Contradiction {
    /// The remembered start was on another disk.
    OtherDisk,
    /// The disk does not know the start, so its contents are an older copy.
    OldCopy,
}

impl StartHistory {
    /// The starts in a record or in a peer's message; `None` if they violate the invariant.
    pub fn new(disk: DiskId, count: u64, boots: Vec<u64>) -> Option<StartHistory> {
        let valid = !boots.is_empty() && boots.len() <= STARTS_KEPT && boots.len() as u64 <= count;
        valid.then_some(StartHistory { disk, count, boots })
    }

    /// The first start on a disk.
    pub fn first(disk: DiskId, boot: u64) -> StartHistory {
        StartHistory { disk, count: 1, boots: vec![boot] }
    }

    /// The next start on the same disk.
    pub fn next(&self, boot: u64) -> StartHistory {
        let earlier = self.boots.iter().copied().take(STARTS_KEPT - 1);
        StartHistory {
            disk: self.disk,
            count: self.count + 1,
            boots: [boot].into_iter().chain(earlier).collect(),
        }
    }

    /// The disk.
    pub fn disk(&self) -> DiskId {
        self.disk
    }

    /// Number of starts.
    pub fn count(&self) -> u64 {
        self.count
    }

    /// Random numbers of the last starts, the last one first.
    pub fn boots(&self) -> &[u64] {
        &self.boots
    }

    /// The last start.
    pub fn last(&self) -> KnownStart {
        KnownStart { disk: self.disk, count: self.count, boot: self.boots[0] }
    }

    /// Checks that a remembered start is among these. A start that is too old to be listed is accepted.
    ///
    /// # Errors
    /// [`Contradiction`].
    pub fn check(&self, known: &KnownStart) -> Result<(), Contradiction> {
        if known.disk != self.disk {
            return Err(Contradiction::OtherDisk);
        }
        let back = self.count.checked_sub(known.count).ok_or(Contradiction::OldCopy)?;
        let listed = usize::try_from(back).ok().and_then(|back| self.boots.get(back));
        if listed.is_some_and(|boot| *boot != known.boot) {
            return Err(Contradiction::OldCopy);
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const DISK: DiskId = DiskId([7; 16]);

    #[test]
    fn a_copy_is_distinguished_from_its_disk_also_after_as_many_starts() {
        let copied = StartHistory::first(DISK, 1).next(2);
        let known = copied.next(3).next(4).last();
        assert_eq!(known, KnownStart { disk: DISK, count: 4, boot: 4 });
        let mut copy = copied;
        for boot in 10..20 {
            assert_eq!(copy.check(&known), Err(Contradiction::OldCopy), "{copy:?}");
            copy = copy.next(boot);
        }
    }

    #[test]
    fn a_disk_knows_its_own_starts_however_long_ago() {
        let first = StartHistory::first(DISK, 1);
        let mut starts = first.clone();
        for boot in 2..40 {
            starts = starts.next(boot);
            assert_eq!(starts.check(&first.last()), Ok(()));
            assert_eq!(starts.check(&starts.last()), Ok(()));
            assert_eq!(
                StartHistory::new(DISK, starts.count(), starts.boots().to_vec()),
                Some(starts.clone())
            );
        }
        let other = KnownStart { disk: DiskId([8; 16]), ..first.last() };
        assert_eq!(starts.check(&other), Err(Contradiction::OtherDisk));
    }
}
