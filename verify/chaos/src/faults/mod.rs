//! Faults on real processes: their kinds, their schedule and their injection.

mod act;
pub mod kind;
mod partitions;
mod schedule;

pub use act::{FaultRecord, Injector};
pub use partitions::pairs;
pub use schedule::{Palette, PlannedFault, Victim, draw};
