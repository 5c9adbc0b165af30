//! Ordered streams in a Raft group. `docs/internals/streams.md` has the method and the formats.

mod api;
pub mod batch;
pub mod compact;
pub mod consume;
pub mod limits;

pub use api::*;
