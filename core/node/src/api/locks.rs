//! Requests for locks, and their results.

use keyspace::{LeaseQuery, LockWait, Query};
use types::LeaseId;

/// A request for a lock.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Acquire {
    /// The lock, or the election.
    pub name: Vec<u8>,
    /// Lease of the lock.
    pub under: LockLease,
    /// Value for the lock's key. `None` keeps an existing value, and leaves a new key empty.
    pub value: Option<Vec<u8>>,
    /// Whether to keep the place in the queue after the deadline, for a client that retries under its own lease.
    pub keep_place: bool,
}

/// The lease of a requested lock.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum LockLease {
    /// A lease that the client has.
    Lease(LeaseId),
    /// A new lease with this time to live, in milliseconds.
    Ttl(u64),
}

/// A lock that is held.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct HeldLock {
    /// The lease that it is held under.
    pub lease: LeaseId,
    /// The fencing token.
    pub token: u64,
}

/// Whether only the leader may answer a query, whatever read level is requested.
pub(crate) fn needs_leader(query: &Query) -> bool {
    match query {
        Query::Lease(LeaseQuery::KeepAlive { .. } | LeaseQuery::Show { .. }) => true,
        Query::Lease(LeaseQuery::Lock { wait, .. }) => *wait != LockWait::No,
        _ => false,
    }
}
