//! A node's own part of `quorate top`: samples of its clients' operations, and the largest keys of its replicas.

mod largest;
mod load;
mod tally;

pub(crate) use largest::Scans;
pub(crate) use load::{Load, SLICE, add_estimate, busiest_rows};
