//! Tests of the state machine. They share one binary, so that they build once and run side by side.

mod across;
mod clock;
mod counts;
mod entry_limits;
mod history;
mod large_revisions;
mod lease_properties;
mod members;
mod memory;
mod once;
mod passes;
mod programs;
mod properties;
mod provisional;
mod reshard;
mod retention;
mod rewind;
mod scripts;
mod streams;
mod txn_properties;
