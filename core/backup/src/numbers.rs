//! Limits of the numbers in a backup. Later writes count on from these numbers, so a record beyond a limit would stop
//! the nodes after its restore. Both the check of a file and the nodes apply these limits.

use types::lease::LEASE_ID_MAX;

use crate::{Lease, Row, Shard, ShardEnd};

/// Distance between a backup's revisions and the first one after a restore. Clients may have seen later revisions
/// than the backup's, of changes that are lost now. etcd recommends the same number for the same purpose.
pub const REVISIONS_SKIPPED: u64 = 1_000_000_000;

/// Latest time that counts, in the year 2112. A wrong clock thus leaves the numbers below 2^53.
const TIME_US_MAX: u64 = 1 << 52;

/// The number from which a restore or a recovery continues at a time of day: the Unix time in microseconds.
pub fn number_of_time(wall_ms: u64) -> u64 {
    wall_ms.saturating_mul(1_000).min(TIME_US_MAX)
}

/// Highest revision or version.
const COUNT_MAX: u64 = u64::MAX / 2;

fn check(what: &str, number: u64, max: u64) -> Result<(), String> {
    if number <= max { Ok(()) } else { Err(format!("{what} {number}, above the limit of {max}")) }
}

impl Shard {
    /// The revision from which the restored shard continues, in a Raft keyspace.
    ///
    /// # Errors
    /// If that revision is too high.
    pub fn restored_revision(&self) -> Result<u64, String> {
        check("a shard has the revision", self.revision, COUNT_MAX - REVISIONS_SKIPPED)?;
        Ok(self.revision + REVISIONS_SKIPPED)
    }
}

impl Row {
    /// Checks the row's revision and version.
    ///
    /// # Errors
    /// If one of them is too high.
    pub fn check_numbers(&self) -> Result<(), String> {
        check("a key has the revision or version", self.mod_revision.max(self.version), COUNT_MAX)
    }

    /// Checks that a Raft shard at the revision `reached` can have this row. A later write could otherwise get the
    /// row's revision, and the history cannot hold two such versions of a key.
    ///
    /// # Errors
    /// If the row is newer than the shard, has no version, or was changed before its creation.
    pub fn check_reached(&self, reached: u64) -> Result<(), String> {
        let Row { create_revision: created, mod_revision: changed, version, .. } = *self;
        let key = self.key.escape_ascii();
        if changed > reached {
            Err(format!(
                "the key {key} has revision {changed}, but its shard continues from revision {reached}"
            ))
        } else if version == 0 || !(1..=changed).contains(&created) {
            Err(format!(
                "the key {key} has version {version}, created at revision {created} and changed at {changed}"
            ))
        } else {
            Ok(())
        }
    }
}

impl Lease {
    /// Checks the lease's ID.
    ///
    /// # Errors
    /// If it is too high.
    pub fn check_id(&self) -> Result<(), String> {
        check("a lease has the ID", self.id, LEASE_ID_MAX)
    }
}

impl ShardEnd {
    /// Checks the revision of the shard's newest key.
    ///
    /// # Errors
    /// If it is too high.
    pub fn check_revision(&self) -> Result<(), String> {
        check("a key has the revision", self.revision, COUNT_MAX)
    }
}
