//! The hash of all keys and values at one revision. It is equal on every member that can read the revision,
//! whatever the member has compacted. It differs from etcd's hash, which also depends on other content of etcd's
//! file.

use keyspace::Item;
use tonic::Status;
use xxhash_rust::xxh3::Xxh3;

use super::walk::Walk;

/// Hashes the rest of a walk.
pub(super) async fn of(walk: &mut Walk) -> Result<u32, Status> {
    let mut hash = Xxh3::new();
    while let Some(page) = walk.page().await? {
        page.iter().for_each(|item| add(&mut hash, item));
    }
    Ok(hash.digest() as u32)
}

fn add(hash: &mut Xxh3, item: &Item) {
    let row = &item.row;
    let lease = row.lease.map_or(0, |lease| lease.0);
    let numbers = [
        item.key.len() as u64,
        row.value.len() as u64,
        row.create_revision,
        row.mod_revision,
        row.version,
        lease,
    ];
    numbers.iter().for_each(|number| hash.update(&number.to_le_bytes()));
    hash.update(&item.key);
    hash.update(&row.value);
}
