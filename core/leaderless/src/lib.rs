//! Leaderless replication of typed values: every replica accepts reads and writes, even when it is cut off from all
//! others, and copies merge. The crate is a pure state machine: its inputs are messages, time and disk confirmations,
//! and its outputs are effects.
//!
//! Guarantee G-MERGE, for replicas that eventually reach each other: all replicas come to have seen the same changes,
//! and replicas that have seen the same changes are byte-for-byte equal, with one [`Status::hash`]. An acknowledged
//! change is in that state, unless a change that had seen it replaced or removed it, or all disks behind its
//! acknowledgement are lost. Among concurrent assignments, reads return the assignment with the greatest stamp, and the
//! others are listed ([`SupersededRecord`]). A deletion is final for the changes that it had seen, although it leaves
//! no lasting tombstone.
//!
//! Guarantee G-CAUSES: a client that sees an effect, and passes on its causal context, finds the effect's causes at any
//! replica, or is refused there.
//!
//! How:
//!
//! - **Only data that is on disk leaves a replica**, as a message, a response or a read. A crash that loses the end of
//!   a log therefore loses nothing that a client or peer has seen, and a replica's changes are numbered without gaps: a
//!   *dot* is never used twice. The price is that a replica's own sync precedes its peers' syncs. A replica that lost
//!   its disk starts under a new actor id.
//! - **Changes travel as deltas** of the members that they name (delta-state CRDTs). A change is accepted once all its
//!   dependencies are present, and waits in a bounded buffer if it arrives earlier. A replica keeps its own changes for
//!   unreachable peers in another bounded buffer.
//! - **One version vector for all keys** records the changes that a replica has seen. If the replica has no value and
//!   the vector has the dots of another copy, that copy was deleted. There are no tombstones to keep, and no agreement
//!   is needed to collect them (Gonçalves, Almeida, Baquero and Fonte 2017, "DottedDB: Anti-entropy without Merkle
//!   trees, deletes without tombstones").
//! - **A replica that missed changes which no peer still buffers** compares digests with another replica, and fetches
//!   the values that differ. A lost disk is filled the same way.
//!
//! `core/leaderless/README.md` says what could go wrong with each, and what it costs.
//!
//! Not promised:
//!
//! - that a replica which is fetching values from another serves causal reads, or changes values that arrived ahead of
//!   their causes, before the fetch is complete
//! - that a disk which was restored to an earlier state is safe to continue with (the restore is detected, and peers'
//!   messages are refused)
//! - that merged values stay within [`types::limits::VALUE_BYTES_MAX`], which holds for each replica's own changes
//! - any order of concurrent assignments other than that of the hybrid clocks, where a clock that is far ahead wins

#[cfg(all(feature = "planted", not(debug_assertions)))]
compile_error!("feature `planted` contains deliberate bugs: it needs debug assertions");

mod api;
pub mod beside;
mod causal_buffer;
mod conditions;
mod convergence;
mod exchange;
mod expiry;
mod floors;
mod lag;
mod listing;
mod long;
mod message;
mod outbox;
mod parts;
mod placement;
mod record;
mod remote;
mod replica;
mod requests;
mod rows;
mod state;
mod superseded;
#[cfg(test)]
mod tests;
mod tree;

pub use api::{Config, Input, Limits, MessageError, Output, Status};
pub use conditions::{Conditions, DiskAllowance};
pub use convergence::{Convergence, PeerStatus};
pub use listing::Span;
pub use long::LongValue;
pub use placement::{CopyCounts, Placement};
pub use record::Change;
pub use remote::{decode_reply, encode_reply};
pub use replica::Replica;
pub use requests::{Reply, Request, RequestError};
pub use rows::{ReplicaFailure, Rows};
pub use superseded::{KEPT_BYTES_MAX, LISTED_MAX, Page, SupersededRecord};
