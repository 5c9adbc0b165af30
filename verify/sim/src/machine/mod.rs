//! One machine and its process: clocks, disk, network, and a node that is driven as by the server.

pub(crate) mod clock;
pub(crate) mod disk;
mod drive;
pub(crate) mod durable;
pub(crate) mod host;
mod inputs;
mod joining;
mod lanes;
pub(crate) mod network;
pub(crate) mod process;
pub(crate) mod reads;
pub mod releases;
mod replies;
pub(crate) mod rosters;
mod start;
pub(crate) mod summaries;
