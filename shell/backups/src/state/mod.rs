//! One file for each kind of state, with its export and its restore.

pub(crate) mod idempotency;
pub(crate) mod keys;
pub(crate) mod leaderless;
pub(crate) mod leases;
pub(crate) mod paxos;
pub(crate) mod provisional;
pub(crate) mod redis;
pub(crate) mod streams;
pub(crate) mod transactions;
