//! The format of backup files: sections of records, each with its checksum, and one checksum over all.
//!
//! Every later release reads the files of this release. Fields and kinds of sections are only ever added; a change
//! that a reader must know of raises [`FORMAT`]. The bytes are in `core/backup/FORMAT.md`.
//!
//! Nothing here reads a file or a socket. [`Sections`] turns bytes into whole, checked sections. [`Contents`]
//! checks the order of the sections and adds up their totals. Neither allocates more than a small multiple of one
//! section, whatever length fields claim.

mod contents;
pub mod inventory;
mod kind;
mod numbers;
mod packing;
mod records;
pub mod redis_records;
mod section;
mod sections;
pub mod state_records;
pub mod stream_records;
#[cfg(test)]
mod tests;

pub use contents::{Contents, KeyspaceContent, ShardContent};
pub use kind::{Kind, Subject, Window};
pub use numbers::{REVISIONS_SKIPPED, number_of_time};
pub use records::{
    Abort, End, IdempotencyRecord, Lease, LeaseTime, LocalCopy, Omission, Origin, Row, Shard, ShardEnd,
    Start, Users,
};
pub use section::{CONTENT_BYTES_MAX, RECORDS_MAX, Section, SectionBuilder, SectionError};
pub use sections::{FORMAT, LocatedSection, PARTIAL_FORMAT, PREAMBLE_BYTES, Sections, preamble, preamble_of};

/// Error for an invalid backup, with its position.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("at byte {offset}{place}: {reason}")]
pub struct Damage {
    /// Start of the invalid section, in bytes from the beginning.
    pub offset: u64,
    /// Keyspace and shard of the section; empty outside of any.
    pub place: String,
    /// Description of the problem.
    pub reason: String,
}
