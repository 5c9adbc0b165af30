//! Ordered streams in a Raft group. `docs/internals/streams.md` has the method and the formats.

mod api;
pub mod batch;
mod codec;
pub mod compact;
pub mod consume;
pub mod limits;
mod machine;
mod validate;

pub use api::*;
pub use codec::{decode, encode, encoded_bytes};
pub use machine::{Located, Machine, Transacted, Writes, answer, locate, needs_all_replicas, wants_tick};
pub use validate::validate_name;
