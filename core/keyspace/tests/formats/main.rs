//! The state store under the real state machine: beside a model, with damage and full disks.

mod damage;
#[path = "../keyspace/memory.rs"]
mod memory;
mod model;
#[cfg(feature = "planted")]
mod planted;
mod replica;
mod space;
mod values;
