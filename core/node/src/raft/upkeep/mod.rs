//! The work around the requests: it spans several parts of a group, or several groups of a node.
//!
//! Each file names its subject. The state and the rules of that subject are in the [replica](super::replica) or in a
//! [part](super::parts). These files only pass facts between them.

mod blocks;
mod checkpoints;
mod comparisons;
mod deadline_clock;
mod expiries;
pub(super) mod inputs;
mod lend;
mod lost_writes;
mod no_leader;
mod positions;
mod replicas;
mod roles;
mod snapshots;
mod stamps;
mod transfer;
