//! One Raft group: a consensus engine wrapped so that time and randomness come in from outside.
//!
//! The engine is the `raft` crate. [`RaftGroup`] drives it: the caller passes ticks, peers' messages and proposals,
//! and drains [`GroupOutput`]. Nothing here reads a clock, a disk or a socket. Terms and rules are those of
//! Ongaro's thesis "Consensus: Bridging Theory and Practice".
//!
//! Guarantees, each with a script under `testdata/` or a property under `tests/`:
//! - G-ELECTION: at most one leader per term (thesis 3.6);
//! - G-COMMIT: a committed entry is on the disks of a majority, and in every later leader's log (thesis 3.6);
//! - votes and acknowledgements are sent only after the state that they confirm is durable (thesis 3.8, 10.2.1);
//! - a read index is never below the commit index at the time of the request (thesis 6.4);
//! - a leader that has a lease is the only one, within a stated bound of clocks (`read_lease`);
//! - no peer message panics the process, and none reaches a Protocol Buffers parser of the engine;
//! - these guarantees hold while the members change, and only voters count for a quorum (`members`);
//! - the same inputs with the same seed give the same outputs.

#[cfg(all(feature = "planted", not(debug_assertions)))]
compile_error!("feature `planted` contains deliberate bugs: it needs debug assertions");

mod aside;
mod cache;
mod check;
mod commit_notice;
mod config;
mod convert;
mod group;
mod members;
mod output;
#[cfg(feature = "planted")]
mod planted;
mod propose;
mod read_lease;
mod ready;
mod sleep;
mod spool;
mod status;
mod succession;
mod timeout;

pub use config::{GroupConfig, RecoverError, RecoveredLog};
pub use group::{RaftGroup, ReadError};
pub use output::{GroupOutput, GroupReady};
pub use propose::{ProposalPosition, ProposeError};
pub use read_lease::LeasedRead;
pub use status::{GroupStatus, Progress, ReplicationState};

pub use check::{CONTEXT_BYTES_MAX, INDEX_MAX, StepError, TERM_MAX};
pub use group::READS_WAITING_MAX;
