//! Limits that the schemas of the bodies state. The server asserts at compile time that they equal its own.

/// Largest whole number that every JSON parser reads exactly (RFC 8259, section 6).
pub const EXACT_MAX: u64 = (1 << 53) - 1;
/// Maximum number of items in a page.
pub const RANGE_ITEMS_MAX: u32 = 1_000;
/// Maximum number of compares in a transaction, and of operations in each of its branches.
pub const TXN_LIST_MAX: usize = 1_024;
/// Maximum number of shards of a keyspace.
pub const SHARDS_MAX: u32 = 64;
/// Shortest time to live of a lease, in milliseconds.
pub const LEASE_TTL_MS_MIN: u64 = 200;
/// Longest time to live of a lease, in milliseconds.
pub const LEASE_TTL_MS_MAX: u64 = 9_000_000_000 * 1_000;
/// Maximum number of clients in the queue of a lock.
pub const LOCK_QUEUE_COUNT_MAX: u64 = 1_000;
/// Maximum number of operations on a typed value in one request.
pub const OPERATIONS_MAX: usize = 16_384;
