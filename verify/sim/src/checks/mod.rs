//! Invariants of the cluster, checked after every step, and checks of the clients' histories at the end.

pub(crate) mod bank;
mod copies;
pub(crate) mod degrade;
mod drained;
pub(crate) mod effects;
mod families;
pub(crate) mod healed;
pub(crate) mod histories;
pub mod invariants;
pub(crate) mod keyspaces;
pub(crate) mod lease_expiry;
pub(crate) mod leases;
mod lost_disks;
pub(crate) mod membership;
mod moves;
pub(crate) mod oracle;
pub(crate) mod past;
pub(crate) mod placement;
pub(crate) mod promises;
pub(crate) mod read_leases;
pub(crate) mod receipts;
pub(crate) mod redis;
pub(crate) mod rescue;
pub(crate) mod sleep;
pub(crate) mod streams;
pub(crate) mod times;
pub(crate) mod verdict;
