//! Tests of a group through its public API: scripts, random schedules, changes of the members, hostile messages,
//! recovery, planted bugs.

mod cluster;
mod members;
mod messages;
#[cfg(feature = "planted")]
mod planted;
mod read_leases;
mod recovery;
mod schedules;
mod scripts;
