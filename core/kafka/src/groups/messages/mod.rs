//! Requests and responses about groups.

mod admin;
mod membership;
mod offsets;

pub use admin::*;
pub use membership::*;
pub use offsets::*;
