//! Snapshots between nodes: announced by the consensus engine, streamed in chunks beside it.
//!
//! Guarantee G-PROGRESS: once a majority runs and its links work, every keyspace accepts writes again, and every
//! replica reaches the same state, by entries or by snapshots.
//!
//! The sender keeps a window of unacknowledged chunks and repeats them when nothing is heard; the
//! receiver stages chunks in a file, in order, and lets the engine see the announcement only once the
//! file is whole. The announcement names the members at the snapshot's position, and the rows record them too.

pub(crate) mod catch_up;
mod follower;
pub(super) mod install;
mod send;
mod spool;
pub(crate) mod transfer;
