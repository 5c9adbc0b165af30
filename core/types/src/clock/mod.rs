//! Logical clocks: the order of events without trust in any wall clock.
//!
//! Guarantee G-CLOCK: if one event happened before another (Lamport 1978: earlier on the same node, or sent in a
//! message that the other received, or through a chain of both), each of these clocks gives it the smaller value.
//! [`Lamport`] and [`Hlc`] order all events, including concurrent ones; only a [`VersionVector`] shows that two
//! events are concurrent. `docs/concepts/clocks.md` explains them with examples.
//!
//! Values from peers are never trusted: an invalid value is an error and leaves the clock unchanged.

mod hybrid;
mod lamport;
mod version_vector;

pub use hybrid::{
    HLC_DRIFT_MS_MAX, HLC_RETURN_MS, HLC_WALL_MS_MAX, Hlc, HlcError, HlcTextError, HybridClock,
};
pub use lamport::{Lamport, LamportClock, LamportError};
pub use version_vector::{
    Causality, Dot, DottedVersion, VERSION_VECTOR_ACTORS_MAX, VersionVector, VersionVectorError,
};
