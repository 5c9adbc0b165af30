//! The [stored names](keyspace::lease::stored_lock_name) of the locks in a client's request.

use keyspace::{
    Command, LeaseQuery, Query,
    lease::{stored_lock_name, with_stored_name},
};

use crate::{
    api::{Op, Request},
    directory::Directory,
};

/// Whether a request names a lock that needs no tag.
pub(crate) fn has_any(Request { op, options, .. }: &Request) -> bool {
    options.may_cross
        && (options.fence.is_some()
            || options.key_names_lock
            || matches!(op, Op::Acquire(_) | Op::Query(Query::Lease(LeaseQuery::Lock { .. }))))
}

/// Replaces the client's names with the stored names. A change of the shards ends all waiting requests, so these
/// names stay valid.
pub(crate) fn store(directory: &Directory, request: &mut Request) {
    if !has_any(request) {
        return;
    }
    let Some(sharding) = directory.get(&request.keyspace).map(|keyspace| keyspace.contract.sharding()) else {
        return;
    };
    let Request { op, options, .. } = request;
    match op {
        Op::Acquire(acquire) => acquire.name = stored_lock_name(&acquire.name, sharding),
        Op::Query(Query::Lease(LeaseQuery::Lock { name, .. })) => *name = stored_lock_name(name, sharding),
        Op::Command(Command::Txn(txn)) | Op::Once(_, Command::Txn(txn)) => {
            if options.key_names_lock
                && let Some(stored) = with_stored_name(txn, sharding)
            {
                *txn = stored;
            }
        }
        _ => {}
    }
    if let Some(fence) = &mut options.fence {
        fence.name = stored_lock_name(&fence.name, sharding);
    }
}
