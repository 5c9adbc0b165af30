//! Cluster versions: which formats the nodes of a cluster may write.
//!
//! A release reads every version up to [`NEWEST`], and writes a format only if the cluster's version allows it. So
//! any node can return to the previous release until the upgrade is finalized, which raises the cluster's version
//! permanently. The version decides which formats are written, never what a stored entry means: applying an entry
//! does not depend on it.
//!
//! A new log entry kind, record field or row that releases of an earlier version reject belongs to the newest
//! version below. Once that version is released, the next one begins here.

/// Log entries, rows and records of commit b7708da. A cluster that has recorded no version is at this one.
pub const FIRST: u32 = 1;

/// Restores of backups, leases that end with their keys, and further operations on typed values.
pub const SECOND: u32 = 2;

/// Contracts with `on_partition = degrade` or `at_least`, and their log entries and rows.
pub const THIRD: u32 = 3;

/// Streams: their log entries, rows and segment files.
pub const FOURTH: u32 = 4;

/// IDs of leases and streams that continue above those of deleted keyspaces, and leaderless messages in parts.
pub const FIFTH: u32 = 5;

/// Format 2 of the state file, which has the packed history.
pub const SIXTH: u32 = 6;

/// The formats and effects of release 0.3.0, which `docs/operating/upgrade.md` lists.
pub const SEVENTH: u32 = 7;

/// Redis programs with their records, deadlines and pages, and the other formats that `docs/operating/upgrade.md` lists.
pub const EIGHTH: u32 = 8;

/// The newest version that this release knows. New clusters begin with it.
pub const NEWEST: u32 = EIGHTH;

/// Time for which all members must run a newer version until the upgrade is finalized automatically, in seconds.
pub const FINALIZE_AFTER_S: u64 = 24 * 60 * 60;
