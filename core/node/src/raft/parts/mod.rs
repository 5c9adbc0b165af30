//! The features of a group, each with its own state.
//!
//! A part is a struct with private fields. Its methods get the context, the [replica](super::replica) and the table of
//! [requests](super::requests), and never the group. No part names another part: if one needs a fact of another, the
//! caller passes that fact. Requests that continue in another part are returned to the caller.

pub(crate) mod cuts;
pub mod early_acks;
pub(super) mod freeze;
pub(super) mod history_retention;
pub(super) mod holds;
pub(crate) mod idempotency;
pub(super) mod large_entries;
pub(crate) mod leases;
pub mod lost_writes;
pub(super) mod pending_acks;
pub(super) mod programs;
pub(super) mod proposals;
pub(super) mod standby;
pub(super) mod streams;
pub(super) mod strong_reads;
