//! The worlds of a swarm (`verify/sim/SWARM.md`). The tables of features and exclusions are in [`scenario::swarm`].

pub(crate) mod eras;
pub(crate) mod outage;
pub(crate) mod overlaps;
pub mod pairs;
pub(crate) mod plan;
