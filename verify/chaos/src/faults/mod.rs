//! Faults on real processes: their kinds, their schedule and their injection.

mod act;
pub mod kind;
mod partitions;
mod schedule;

pub use act::{Hand, Happened};
pub use partitions::pairs;
pub use schedule::{Palette, Planned, Whom, draw};
