//! Backups: exports a shard as the sections of a backup file ([`export`]), and restores such sections ([`target`]).

mod cluster;
mod export;
mod last;
mod majority;
mod rebuilt;
mod redis;
mod routes;
mod source;
mod state;
pub mod stopped;
mod streams;
mod target;

pub(crate) use routes::routes;
