//! Tests of the state store through its public API: against a model, across crashes, on bad disks, and through
//! snapshots.

mod blocks;
mod crash;
mod faults;
mod model;
mod reclaim;
mod scrub;
mod shrink;
mod snapshot;
mod support;
