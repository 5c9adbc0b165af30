//! Exports a keyspace as a snapshot file for `etcdctl snapshot restore`: the database that a member of etcd 3.4 or
//! 3.5 has on its disk.
//!
//! Guarantee: the file has the keys, values, revisions, versions and leases of one revision, which is its compacted
//! revision too. A restored etcd continues at that revision, without the history before it. It has no users and no
//! roles.
//!
//! Keys arrive in key order, but etcd stores them in revision order. So they are sorted on disk (`sort`) and
//! written bottom up (`bolt`): [`MEMORY_BYTES_MAX`] plus one key's value bounds the memory, whatever the size of
//! the keyspace. Keys changed by the same revision stay in key order.

mod bolt;
mod sort;
#[cfg(test)]
mod tests;

use std::{collections::BTreeSet, sync::Arc};

use keyspace::Item;
use prost::Message;
use storage::{DiskError, File};
use types::LeaseId;

use self::{
    bolt::{Bucket, Database},
    sort::Sorter,
};
use super::{item::of_item, revision::shown};

/// Name of the metadata with which a client accepts notices in the place of Redis-only values. Such a client reports
/// these keys itself.
pub const TAKES_NOTICES: &str = "quorate-takes-notices";

/// Memory for creating a snapshot, in bytes: records that are sorted or merged, and pages that are written.
pub const MEMORY_BYTES_MAX: usize = sort::RUN_BYTES + sort::MERGE_BYTES + bolt::BUFFER_BYTES;

/// Most disk space for creating a snapshot with this many keys and bytes of keys and values: for the snapshot and
/// the scratch file.
pub fn disk_bytes(keys: u64, bytes: u64) -> u64 {
    // Besides key and value a record has numbers. A page may be half empty if a long value follows.
    let once = bytes.saturating_add(keys.saturating_mul(RECORD_BYTES));
    once.saturating_mul(3).saturating_add(EMPTY_BYTES)
}

/// Approximate overhead of a record besides its key and value.
const RECORD_BYTES: u64 = 128;
/// Largest size of a file without keys.
const EMPTY_BYTES: u64 = 64 * 1024;

/// A lease in a snapshot.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Lease {
    /// Id of the lease.
    pub id: LeaseId,
    /// Time to live from the restore on, in seconds.
    pub ttl_s: u64,
}

/// A lease in etcd's storage format (its package leasepb).
#[derive(Clone, PartialEq, prost::Message)]
struct StoredLease {
    #[prost(int64, tag = "1")]
    id: i64,
    #[prost(int64, tag = "2")]
    ttl: i64,
}

/// A snapshot that is being built.
#[derive(Debug)]
pub struct Builder {
    sorter: Sorter,
    leases: BTreeSet<LeaseId>,
    keys: u64,
}

impl Builder {
    /// A snapshot without keys. `scratch` is an empty file for temporary data.
    pub fn new(scratch: Arc<dyn File>) -> Builder {
        Builder { sorter: Sorter::new(scratch), leases: BTreeSet::new(), keys: 0 }
    }

    /// Adds a key, which must come after all earlier ones.
    ///
    /// # Errors
    /// If the scratch file cannot be written.
    pub fn add(&mut self, item: Item) -> Result<(), DiskError> {
        let revision = item.row.mod_revision;
        self.leases.extend(item.row.lease);
        self.keys += 1;
        self.sorter.add(revision, of_item(item).encode_to_vec())
    }

    /// The leases of the added keys.
    pub fn leases(&self) -> &BTreeSet<LeaseId> {
        &self.leases
    }

    /// Writes the snapshot to an empty file, and returns its length. `revision` is the revision at which all keys
    /// were read.
    ///
    /// # Errors
    /// If a file cannot be read or written.
    pub fn finish(self, file: &dyn File, revision: u64, leases: &[Lease]) -> Result<u64, DiskError> {
        let mut database = Database::create(file);
        let keys = self.write_keys(&mut database, revision)?;
        let leases = write_leases(&mut database, leases)?;
        let meta = write_meta(&mut database, revision)?;
        let mut empty = || Bucket::default().finish(&mut database);
        // In the order of names. etcd creates the empty buckets when it starts, and expects them after a restore.
        let buckets = [
            ("alarm", empty()?),
            ("auth", empty()?),
            ("authRoles", empty()?),
            ("authUsers", empty()?),
            ("cluster", empty()?),
            ("key", keys),
            ("lease", leases),
            ("members", empty()?),
            ("members_removed", empty()?),
            ("meta", meta),
        ];
        database.finish(&buckets)
    }

    fn write_keys(self, database: &mut Database<'_>, newest: u64) -> Result<u64, DiskError> {
        let mut bucket = Bucket::default();
        let (mut last, mut sub) = (0, 0);
        self.sorter.sorted(&mut |revision, record| {
            sub = if revision == last { sub + 1 } else { 0 };
            last = revision;
            assert!(revision <= newest, "no key is newer than the revision that all were read at");
            bucket.put(database, &revision_key(shown(revision), sub), &record)
        })?;
        bucket.finish(database)
    }
}

/// A revision as a key of etcd's store: the number of the change, and that of the key within it.
fn revision_key(main: i64, sub: i64) -> [u8; 17] {
    let mut key = [b'_'; 17];
    key[..8].copy_from_slice(&main.to_be_bytes());
    key[9..].copy_from_slice(&sub.to_be_bytes());
    key
}

fn write_leases(database: &mut Database<'_>, leases: &[Lease]) -> Result<u64, DiskError> {
    let mut sorted = leases.to_vec();
    sorted.sort_by_key(|lease| lease.id);
    let mut bucket = Bucket::default();
    for Lease { id, ttl_s } in sorted {
        let stored = StoredLease { id: id.0.cast_signed(), ttl: i64::try_from(ttl_s).unwrap_or(i64::MAX) };
        bucket.put(database, &id.0.to_be_bytes(), &stored.encode_to_vec())?;
    }
    bucket.finish(database)
}

/// Writes the records from which etcd learns its current revision, even if the newest change was a deletion, and
/// its compacted revision.
fn write_meta(database: &mut Database<'_>, revision: u64) -> Result<u64, DiskError> {
    let mut bucket = Bucket::default();
    let compacted = revision_key(shown(revision), 0);
    bucket.put(database, b"consistent_index", &0_u64.to_be_bytes())?;
    if revision > 0 {
        bucket.put(database, b"finishedCompactRev", &compacted)?;
        bucket.put(database, b"scheduledCompactRev", &compacted)?;
    }
    bucket.finish(database)
}
