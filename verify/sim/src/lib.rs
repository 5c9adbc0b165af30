//! The simulator: many real nodes, with the code that the server runs, on a simulated network, disk and clock,
//! under virtual time. Faults come from a seed. Invariants are checked after every step, and the clients' histories
//! at the end. One seed always gives the same run, byte for byte.
//!
//! `verify/sim/README.md` describes the method, and the real and the simulated parts.

#[cfg(all(feature = "planted", not(debug_assertions)))]
compile_error!("feature `planted` contains deliberate bugs: it needs debug assertions");

#[cfg(feature = "planted")]
pub mod catalogue;
mod checks;
pub mod cli;
mod clients;
mod faults;
pub mod lab;
mod machine;
mod swarm;
mod world;

pub use checks::invariants;
pub use faults::kinds;
pub use swarm::pairs::Pairs;
pub use world::{
    Options, Outcome, StopPoint,
    constrain::{Constraints, Cut},
    counts::Counts,
    failure::{Failure, Promise, Verdict},
    injection::{FaultNumbers, InjectedFault},
    runner::{self, Summary, run_seed, run_seeds},
    shrink,
};

/// Simulated nodes allocate for every message, so the allocator matters for the time of a seed.
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;
