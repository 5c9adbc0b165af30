//! Directory trees as keys and values: `quorate import` and `quorate export`.

mod assemble;
pub mod etcd_snapshot;
pub mod export;
pub mod import;
mod keys;
mod omitted;
mod place;
mod stale;
mod walk;
